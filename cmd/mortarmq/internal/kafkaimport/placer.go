package kafkaimport

import (
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

// placer emits entries that cover every offset of a partition from next on.
type placer struct {
	partition partition
	next      int64
	emit      func(entry) error
}

// place emits b as it is, after the gap before it.
func (p *placer) place(b rawBatch) error {
	if err := p.skipTo(b.first(), b.maxTimeMs()); err != nil {
		return err
	}
	p.next = b.last() + 1
	return p.emit(entry{p.partition, importwire.Entry{Offset: b.first(), TimeMs: b.maxTimeMs()}, b})
}

// split encodes the messages of b from p.next on again, and places the resulting batches.
func (p *placer) split(b rawBatch, s shape) error {
	list, err := b.messages(p.next)
	if err != nil {
		return exit.Refusedf("Kafka: the batch of %v at offset %d is corrupt: %w", p.partition, b.first(), err)
	}
	for len(list) > 0 {
		n := s.runLength(list)
		if err := p.place(s.encode(list[:n], p.next)); err != nil {
			return err
		}
		list = list[n:]
	}
	return nil
}

// skipTo emits the gap up to an offset.
func (p *placer) skipTo(offset, timeMs int64) error {
	if offset > importwire.MaxOffset {
		return exit.Refusedf("%v has offset %d, and the limit is %d; leave the topic out with --exclude",
			p.partition, offset, int64(importwire.MaxOffset))
	}
	for p.next < offset {
		gap := importwire.Entry{Offset: p.next, TimeMs: timeMs, Gap: uint32(min(offset-p.next, importwire.MaxGap))}
		p.next += int64(gap.Gap)
		if err := p.emit(entry{partition: p.partition, Entry: gap}); err != nil {
			return err
		}
	}
	return nil
}

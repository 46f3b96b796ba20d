package kafkaimport

import (
	"context"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// checkSharedHistory compares a message shortly before end on both sides. That detects a source that has lost its
// tail and written other messages at the same offsets, as after an unclean leader election.
func (m *move) checkSharedHistory(ctx context.Context, p partition, start, end int64) error {
	ours, err := m.lateMessage(ctx, p, start, end)
	if ours == nil {
		return err
	}
	source := newReader(m.kafka, m.retry, p, ours.offset, ours.offset+1)
	theirs, err := source.next(ctx)
	if theirs != nil && theirs.attributes&appendTimeFlag != 0 {
		theirs.timeMs = ours.timeMs // a copy that was stored below feature level 6 may have another
	}
	switch {
	case err != nil:
		return err
	case theirs != nil && theirs.difference(ours) == "", source.removedTo > 0:
		return nil
	case theirs == nil:
		set, err := m.kafka.configs(ctx, p.topic)
		if err != nil || set.compacted() {
			return err
		}
	}
	return exit.Refusedf("%v has another message at offset %d in Kafka than in MortarMQ, so the two have diverged; "+
		`"mortarmq import kafka verify" lists the differences. %s`, p, ours.offset, startOver)
}

// lateMessage returns a message of the copy that is close to end, or nil if there is none. The partition may end in a
// long gap, so it searches backwards in growing steps.
func (m *move) lateMessage(ctx context.Context, p partition, start, end int64) (*message, error) {
	const growth, maxScanned = 16, 4096
	for step := int64(1); end > start; step *= growth {
		from := max(start, end-step)
		r := newReader(m.mortar, m.retry, p, from, end)
		var last *message
		for range maxScanned {
			next, err := r.next(ctx)
			if err != nil {
				return nil, err
			}
			if next == nil {
				break
			}
			last = next
		}
		if last != nil {
			return last, nil
		}
		end = from
	}
	return nil, nil
}

package record

import (
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// A stored batch has one delay. A Kafka batch whose messages are due at different times is therefore split into parts,
// each of which holds consecutive messages with the same schedule.

const (
	// partOverheadBytes covers the headers of a part, of its record and of its entry in the journal.
	partOverheadBytes = 128
	// messageGrowthBytes is the most by which a message grows in a part. Its time is relative to another message's,
	// which can lengthen that field and the message's own length. It may also gain a byte in the tags section.
	messageGrowthBytes = binary.MaxVarintLen64 + 1
	// minCompressedPartBytes is the size from which a part is compressed like its batch. Below it, starting a codec
	// costs much and saves little.
	minCompressedPartBytes = 1 << 10
)

// Plan says how the schedules of a batch's messages are stored.
type Plan struct {
	// PartCount is 1 if all messages have the same schedule, which is then Schedule.
	PartCount int
	Schedule  batch.Schedule
	// MaxBytes bounds the size of all parts, if there are several.
	MaxBytes int

	scheduler Scheduler
}

// Plan checks the headers that schedule p's messages. The scratch buffer of p's conversion must be unchanged. The error
// is a *ScheduleError, or wraps protocol.CodeBatchTooLarge.
func (s Scheduler) Plan(p *ProducedBatch) (Plan, error) {
	plan := Plan{scheduler: s, MaxBytes: p.RawLen + p.Count*messageGrowthBytes}
	count := p.Count
	if !p.HeadersVary {
		count = 1
	}
	var m batch.Message
	for i, body := 0, p.Body; i < count; i++ {
		body = body[batch.NextMessage(body, &p.Header, &m):]
		schedule, err := s.scheduleOf(m.Headers)
		if err != nil {
			return Plan{}, &ScheduleError{Index: i, Cause: err}
		}
		if i == 0 || schedule != plan.Schedule {
			plan.Schedule = schedule
			plan.PartCount++
			plan.MaxBytes += partOverheadBytes
		}
		if p.TagsLen > 0 {
			plan.MaxBytes += 1 + len(m.Headers.Get(batch.TagHeader))
		}
	}
	// The parts must fit in one round of the journal, as the largest batch does.
	if plan.PartCount > 1 && plan.MaxBytes > batch.MaxLen {
		return Plan{}, &batch.Error{Code: protocol.CodeBatchTooLarge, Reason: fmt.Sprintf(
			"with its %d due times the batch takes up to %d bytes, and the limit is %d: send smaller batches",
			plan.PartCount, plan.MaxBytes, batch.MaxLen)}
	}
	return plan, nil
}

// Splitter splits batches. It keeps its buffers for the next one. The zero value is ready to use.
type Splitter struct {
	builder batch.Builder
}

// Split encodes the parts of the batch that p was made for, and passes each to visit. They are stored in buf if it
// has a capacity of p.MaxBytes. See batch.Inflate for scratch.
func (s *Splitter) Split(
	p *Plan, value []byte, buf []byte, scratch *[]byte, visit func([]byte, batch.Schedule),
) error {
	h, err := batch.ParseHeader(value)
	if err != nil {
		return err
	}
	body, err := batch.Inflate(value, scratch)
	if err != nil {
		return err
	}
	var m batch.Message
	var current batch.Schedule
	s.builder.Reset()
	for i := range h.Count {
		body = body[batch.NextMessage(body, &h, &m):]
		schedule, err := p.scheduler.scheduleOf(m.Headers.Unfold())
		if err != nil {
			return err
		}
		if i > 0 && schedule != current {
			buf = s.finishPart(buf, h.Codec, current, visit)
		}
		current = schedule
		s.builder.Add(&m) // all parts together are within the limits of one batch
	}
	s.finishPart(buf, h.Codec, current, visit)
	if h.RawLen > largeExpansionBytes {
		s.builder = batch.Builder{} // no budget counts what a Splitter keeps
	}
	return nil
}

// finishPart appends the builder's messages to buf as a batch, and passes that to visit.
func (s *Splitter) finishPart(
	buf []byte, codec batch.Codec, schedule batch.Schedule, visit func([]byte, batch.Schedule),
) []byte {
	if s.builder.Len() < minCompressedPartBytes {
		codec = batch.None
	}
	start := len(buf)
	buf = s.builder.Finish(buf, codec)
	s.builder.Reset()
	visit(buf[start:len(buf):len(buf)], schedule)
	return buf
}

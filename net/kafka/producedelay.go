package kafka

import (
	"errors"
	"log/slog"
	"sync"
	"unsafe"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

var errCompactedTopic = errors.New("a compacted topic takes no delayed messages; produce to another topic")

// scheduleBatch gives b the delays that the headers in p ask for, or returns why it cannot.
func (c *conn) scheduleBatch(b *producedBatch, p *record.ProducedBatch) error {
	scheduler := record.Scheduler{NowMs: uint64(c.View.Clock.Now().UnixMilli())}
	if b.Topic.Settings.Compacted() {
		scheduler.Obstacle = errCompactedTopic
	}
	plan, err := scheduler.Plan(p)
	switch {
	case err != nil:
		b.invalidRecord, _ = errors.AsType[*record.ScheduleError](err)
		// Some clients show only the error code.
		c.s.warnRateLimited(logevent.KafkaRequestRefused, "Kafka batch refused because of its delay headers",
			c.remoteAttr(), slog.String("topic", b.Topic.Name), slog.String("reason", err.Error()))
	case plan.PartCount == 1:
		b.Schedule = plan.Schedule
	default:
		b.split = &splitBatch{plan: plan, compressed: p.Codec != batch.None}
	}
	return err
}

var (
	splitters      = sync.Pool{New: func() any { return new(record.Splitter) }}
	batchPartLists listPool[port.BatchPart]
)

// splitBatch owns the parts of a batch whose messages are due at different times.
//
// The parts can be far larger than a compressed request, so they have a budget. They are made only when the batch goes
// to its shard, and are freed when the shard is done with that batch. Whoever holds that memory therefore waits for no
// more of it.
type splitBatch struct {
	// pendingProduce is the batch's request. The shard reaches it through the splitBatch, which is the batch's sink.
	*pendingProduce
	plan       record.Plan
	compressed bool
	memory     reservation
	buffer     *[]byte
}

// makeParts fills in b.Parts, or returns why the batch is refused. It may wait for memory.
func (s *splitBatch) makeParts(r *pendingProduce, b *producedBatch) (code int16, text string) {
	listBytes := s.plan.PartCount * int(unsafe.Sizeof(port.BatchPart{}))
	memory, err := r.conn.awaitMemory(forSplitBatches, bufferCapacity(s.plan.MaxBytes)+listBytes)
	if err != nil {
		return api.ErrNotEnoughReplicas, "the connection is closing"
	}
	s.pendingProduce, s.memory, s.buffer = r, memory, getBuffer(s.plan.MaxBytes)
	b.Parts, b.Sink = batchPartLists.get(s.plan.PartCount), s
	if err := s.split(b); err != nil {
		s.release(&b.Append)
		b.Batch = nil
		return api.ErrCorruptMessage, err.Error() // the batch has changed in memory since it was verified
	}
	return 0, ""
}

func (s *splitBatch) split(b *producedBatch) error {
	var scratch *[]byte
	if s.compressed {
		slot := s.conn.s.memory.decompression.take(b.wireBytes)
		defer func() { <-slot }()
		scratch = inflateBuffers.Get().(*[]byte)
		defer inflateBuffers.Put(scratch)
	}
	splitter := splitters.Get().(*record.Splitter)
	defer splitters.Put(splitter)
	return splitter.Split(&s.plan, b.Batch, *s.buffer, scratch, func(part []byte, schedule batch.Schedule) {
		b.Parts = append(b.Parts, port.BatchPart{Batch: part, Schedule: schedule})
	})
}

// Appended implements port.AppendSink.
func (s *splitBatch) Appended(a *port.Append) {
	s.release(a)
	s.pendingProduce.Appended(a)
}

func (s *splitBatch) release(a *port.Append) {
	batchPartLists.put(a.Parts)
	putBuffer(s.buffer)
	a.Parts, s.buffer = nil, nil
	s.memory.release()
}

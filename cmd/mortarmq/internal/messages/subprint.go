package messages

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// subscription is a run of sub that prints. Except for count, its state belongs to the one handler.
type subscription struct {
	*member
	out      *printer
	count    atomic.Uint64
	stop     context.CancelFunc // ends RunBatch
	writeErr error
	printed  printedLog
}

func newSubscription(m *member, format formatter) *subscription {
	return &subscription{member: m, out: newPrinter(m.inv.Stdout, format), printed: printedLog{}}
}

// follow prints and acknowledges messages until there is a reason to stop.
func (s *subscription) follow(ctx context.Context) error {
	ctx, s.stop = context.WithCancel(ctx)
	defer s.stop()
	done := make(chan error, 1)
	go func() { done <- s.consumer.RunBatch(ctx, s.handle) }()
	spare := time.NewTimer(spareAfter)
	defer spare.Stop()
	var endErr error
	for {
		select {
		case err := <-done:
			return cmp.Or(s.writeErr, endErr, s.inv.BrokerError(err))
		case <-spare.C:
			if s.count.Load() == 0 {
				s.tellSpare()
			}
		case endErr = <-s.ended():
			s.stop()
		}
	}
}

// handle writes a batch and flushes the output before the batch is acknowledged. Messages beyond --count, or all of
// them after a write error, are given back without using up an attempt.
func (s *subscription) handle(_ context.Context, b *client.Batch) error {
	printed, batch, count := s.printed.partition(b.Partition), printedBatch{acked: b.Acked()}, s.count.Load()
	wanted := s.o.partition < 0 || int(b.Partition) == s.o.partition
	for i := 0; i < len(b.Messages) && s.writeErr == nil; i++ {
		m := &b.Messages[i]
		if s.reached(count) {
			m.Fail(context.Canceled)
			continue
		}
		batch.add(m.Sequence)
		if wanted && printed.add(m.Sequence) {
			count++
			s.writeErr = s.out.print(received{borrowed(b.Partition, m), b.Topic, m.Attempt})
		}
	}
	s.count.Store(count)
	if s.writeErr == nil {
		s.writeErr = s.out.flush()
	}
	if s.writeErr != nil || s.reached(count) {
		s.stop() // which makes context.Canceled cost no attempt
	}
	if s.writeErr != nil {
		return context.Canceled
	}
	printed.unconfirmed.Push(batch)
	if s.end != nil {
		s.end.wake()
	}
	return nil
}

// reached reports whether count messages are all that --count asks for.
func (s *subscription) reached(count uint64) bool { return s.o.count > 0 && count == s.o.count }

// borrowed converts a message of a batch. The result is valid as long as the batch.
func borrowed(partition uint16, m *client.BatchMessage) client.StoredMessage {
	return client.StoredMessage{Partition: partition, Sequence: m.Sequence, Key: m.Key, Value: m.Value,
		Properties: m.Properties(), StoredAt: m.StoredAt(), ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		Redriven: m.Redriven}
}

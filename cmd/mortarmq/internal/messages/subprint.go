package messages

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/container"
)

// subscription is a run of sub that prints. Except for count, its state belongs to the one handler.
type subscription struct {
	*member
	out      *printer
	count    atomic.Uint64
	stop     context.CancelFunc // ends RunBatch
	writeErr error
	// printed has, by partition, the printed messages whose ACKs are unconfirmed. If one is redelivered, it is
	// acknowledged but not printed again. A redelivery after the confirmation is printed: the group was reset.
	printed     map[uint16]*ranges
	unconfirmed container.Deque[printedBatch]
}

// printedBatch is a batch whose ACKs are in flight.
type printedBatch struct {
	acked <-chan error
	from  *ranges
	runs  []seqRange
}

func newSubscription(m *member, format formatter) *subscription {
	return &subscription{member: m, out: newPrinter(m.inv.Stdout, format), printed: map[uint16]*ranges{}}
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
	s.forgetConfirmed()
	if s.printed[b.Partition] == nil {
		s.printed[b.Partition] = &ranges{}
	}
	batch, count := printedBatch{acked: b.Acked(), from: s.printed[b.Partition]}, s.count.Load()
	wanted := s.o.partition < 0 || int(b.Partition) == s.o.partition
	for i := 0; i < len(b.Messages) && s.writeErr == nil; i++ {
		m := &b.Messages[i]
		if s.reached(count) {
			m.Fail(context.Canceled)
			continue
		}
		if batch.add(m.Sequence); wanted && batch.from.add(m.Sequence) {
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
	s.unconfirmed.Push(batch)
	if s.end != nil {
		s.end.wake()
	}
	return nil
}

// reached reports whether count messages are all that --count asks for.
func (s *subscription) reached(count uint64) bool { return s.o.count > 0 && count == s.o.count }

func (b *printedBatch) add(sequence uint64) {
	if n := len(b.runs) - 1; n >= 0 && b.runs[n].last+1 == sequence {
		b.runs[n].last++
	} else {
		b.runs = append(b.runs, seqRange{sequence, sequence})
	}
}

// forgetConfirmed removes from printed what the broker has confirmed.
func (s *subscription) forgetConfirmed() {
	for s.unconfirmed.Len() > 0 && len(s.unconfirmed.Front().acked) > 0 {
		if b := s.unconfirmed.Take(); <-b.acked == nil {
			for _, run := range b.runs {
				b.from.remove(run)
			}
		}
	}
}

// borrowed converts a message of a batch. The result is valid as long as the batch.
func borrowed(partition uint16, m *client.BatchMessage) client.StoredMessage {
	return client.StoredMessage{Partition: partition, Sequence: m.Sequence, Key: m.Key, Value: m.Value,
		Properties: m.Properties(), StoredAt: m.StoredAt(), ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		Redriven: m.Redriven}
}

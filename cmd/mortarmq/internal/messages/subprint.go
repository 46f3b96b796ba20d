package messages

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outlet"
)

// subscription is a run of sub that prints. Except for count, its state belongs to the one handler.
type subscription struct {
	*member
	out      *printer
	acks     *acknowledger
	count    atomic.Uint64
	stop     context.CancelFunc // ends the handler's loop
	writeErr error
	printed  printedLog
	ends     []int64 // of the latest batch; see writtenBatch
	// lockstep is set if a batch is written only when the previous one has been taken.
	lockstep bool
}

func newSubscription(m *member, out *outlet.Outlet, format formatter) *subscription {
	s := &subscription{member: m, out: newPrinter(out, format), printed: printedLog{}}
	s.acks = newAcknowledger(out, m.noteProgress)
	// A worker that reads ahead must find no other jobs in its pipe, or they would be lost with it.
	s.lockstep = out.IsPipe() && m.consumer.Shared()
	return s
}

// follow prints and acknowledges messages until there is a reason to stop, and then waits until the output is taken.
func (s *subscription) follow(ctx context.Context) error {
	if s.lockstep && s.o.queue.batch <= 1 {
		defer s.acks.out.WakeWhenEmpty()()
	}
	// The reader can still take what is in the pipe after an interrupt, so giving it back at once would repeat it.
	waiting, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(s.inv.Timeout, giveUp) })()
	ctx, s.stop = context.WithCancel(ctx)
	defer s.stop()
	acked := make(chan error, 1)
	go func() { acked <- s.acknowledge(waiting) }()
	err := s.write(ctx)
	close(s.acks.queue)
	ackErr := <-acked
	return cmp.Or(s.writeErr, ackErr, err)
}

func (s *subscription) acknowledge(ctx context.Context) error {
	left, err := s.acks.run(ctx, s.stop)
	if !errors.Is(err, context.Canceled) {
		return invocation.OutputError(err)
	}
	if left > 0 {
		s.inv.Note("the reader has not taken %s within %v; the group gets them again",
			cli.Count(left, "message"), s.inv.Timeout)
	}
	return nil
}

// write prints messages until ctx ends.
func (s *subscription) write(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- client.Internal.RunHeldBatches(ctx, s.consumer, s.handle, s.hold) }()
	spare := time.NewTimer(spareAfter)
	defer spare.Stop()
	var endErr error
	for {
		select {
		case err := <-done:
			return cmp.Or(endErr, s.inv.BrokerError(err))
		case <-spare.C:
			if s.count.Load() == 0 {
				s.tellSpare()
			}
		case endErr = <-s.ended():
			s.stop()
		}
	}
}

// handle writes a batch. Messages beyond --count or a write error are never taken from the output, so leaving the group
// gives them back without using up an attempt.
func (s *subscription) handle(_ context.Context, b *client.Batch) error {
	printed, batch, count := s.printed.partition(b.Partition), printedBatch{acked: b.Acked()}, s.count.Load()
	wanted := s.o.partition < 0 || int(b.Partition) == s.o.partition
	s.ends = make([]int64, 0, len(b.Messages))
	for i := 0; i < len(b.Messages) && s.writeErr == nil && !s.reached(count); i++ {
		m := &b.Messages[i]
		batch.add(m.Sequence)
		if wanted && printed.add(m.Sequence) {
			count++
			s.writeErr = s.out.print(received{borrowed(b.Partition, m), b.Topic, m.Attempt})
		}
		s.ends = append(s.ends, s.out.offset)
	}
	s.count.Store(count)
	if s.writeErr == nil {
		s.writeErr = s.out.flush()
	}
	if s.writeErr != nil { // the acknowledger must not wait for bytes that will never be written
		s.ends = s.ends[:countThrough(s.ends, s.acks.out.Written())]
	}
	if s.writeErr != nil || s.reached(count) {
		s.stop()
	}
	printed.unconfirmed.Push(batch)
	return nil
}

// hold passes the batch that handle has written to the acknowledger.
func (s *subscription) hold(ackFirst func(n int)) {
	if len(s.ends) == 0 {
		return
	}
	s.acks.add(writtenBatch{ackFirst, s.ends})
	if s.lockstep {
		s.acks.pending.Wait()
	}
}

// reached reports whether count messages are all that --count asks for.
func (s *subscription) reached(count uint64) bool { return s.o.count > 0 && count == s.o.count }

// borrowed converts a message of a batch. The result is valid as long as the batch.
func borrowed(partition uint16, m *client.BatchMessage) client.StoredMessage {
	return client.StoredMessage{Partition: partition, Sequence: m.Sequence, Key: m.Key, Value: m.Value,
		Properties: m.Properties(), StoredAt: m.StoredAt(), ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		Redriven: m.Redriven}
}

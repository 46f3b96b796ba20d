package messages

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// subscription is a run of sub that prints. It belongs to one goroutine.
type subscription struct {
	*member
	out     *printer
	pending []*client.Message // written to out, not acknowledged
	bytes   int               // of pending
	count   uint64
	// printed has, by partition, the printed messages whose ACKs are unconfirmed. If one is redelivered, it is
	// acknowledged but not printed again. A redelivery after the confirmation is printed: the group was reset.
	printed   map[uint16]*ranges
	confirmed chan []printedRun
	acks      sync.WaitGroup
}

func newSubscription(m *member, format formatter) *subscription {
	return &subscription{member: m, out: newPrinter(m.inv.Stdout, format), printed: map[uint16]*ranges{},
		confirmed: make(chan []printedRun)}
}

// printedRun is a range of consecutive messages in a partition.
type printedRun struct {
	partition uint16
	seqRange
}

// follow prints messages until there is a reason to stop, and then acknowledges what it has printed.
func (s *subscription) follow(ctx context.Context) error {
	ackCtx, noMoreAcks := context.WithCancel(context.WithoutCancel(ctx))
	defer s.acks.Wait() // the ACKs must be sent before the consumer is closed
	defer noMoreAcks()
	messages, batch := s.consumer.Messages(), subBatchMessages
	if s.consumer.Shared() {
		batch = subSharedCredit / 2
	}
	flush := time.NewTimer(subBatchDelay)
	flush.Stop()
	defer flush.Stop()
	spare := time.NewTimer(spareAfter)
	defer spare.Stop()
	for {
		select {
		case m, ok := <-messages:
			if !ok {
				return s.finish(ackCtx, s.inv.BrokerError(s.consumer.Err()))
			}
			if len(s.pending) == 0 {
				flush.Reset(subBatchDelay)
			}
			if err := s.print(m); err != nil {
				return err
			}
			if s.o.count > 0 && s.count == s.o.count {
				return s.finish(ackCtx, nil)
			}
			if len(s.pending) >= batch || s.bytes >= subBatchBytes {
				if err := s.acknowledge(ackCtx); err != nil {
					return err
				}
			}
		case <-flush.C:
			if err := s.acknowledge(ackCtx); err != nil {
				return err
			}
		case runs := <-s.confirmed:
			for _, r := range runs {
				s.printed[r.partition].remove(r.seqRange)
			}
		case <-spare.C:
			if s.count == 0 {
				s.tellSpare()
			}
		case err := <-s.ended():
			return s.finish(ackCtx, err)
		case <-ctx.Done():
			return s.finish(ackCtx, nil)
		}
	}
}

// finish acknowledges what was printed. err is the reason for stopping.
func (s *subscription) finish(ctx context.Context, err error) error {
	if ackErr := s.acknowledge(ctx); err == nil {
		err = ackErr
	}
	return err
}

func (s *subscription) print(m *client.Message) error {
	s.pending = append(s.pending, m)
	s.bytes += len(m.Key) + len(m.Value)
	seen := s.printed[m.Partition]
	if seen == nil {
		seen = &ranges{}
		s.printed[m.Partition] = seen
	}
	if s.o.partition >= 0 && int(m.Partition) != s.o.partition || !seen.add(m.Sequence) {
		return nil
	}
	s.count++
	return s.out.print(received{stored(m), m.Topic, m.Attempt})
}

// acknowledge flushes the output, and only then acknowledges the messages in it.
func (s *subscription) acknowledge(ctx context.Context) error {
	if err := s.out.flush(); err != nil {
		return err
	}
	if len(s.pending) > 0 {
		s.ack(ctx)
	}
	if s.end != nil {
		s.end.wake()
	}
	return nil
}

// ack acknowledges the pending messages. Responses arrive in order, so the last one confirms all.
func (s *subscription) ack(ctx context.Context) {
	last := s.pending[len(s.pending)-1]
	var runs []printedRun
	for i, m := range s.pending {
		s.pending[i] = nil
		if m != last && m.Ack() != nil {
			continue // the delivery has ended; printed will recognize the redelivery
		}
		if n := len(runs) - 1; n >= 0 && runs[n].partition == m.Partition && runs[n].last+1 == m.Sequence {
			runs[n].last++
		} else {
			runs = append(runs, printedRun{m.Partition, seqRange{m.Sequence, m.Sequence}})
		}
	}
	s.pending, s.bytes = s.pending[:0], 0
	s.acks.Go(func() {
		if last.AckSync(ctx) != nil {
			return
		}
		select {
		case s.confirmed <- runs:
		case <-ctx.Done():
		}
	})
}

package main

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
	// printed has, by partition, what was written and may come again because the broker has not confirmed its ACK: it is
	// acknowledged then, not printed. What comes again later is wanted: the group was moved back.
	printed   map[uint16]*ranges
	confirmed chan []printedRun
	acks      sync.WaitGroup
}

func newSubscription(m *member, format formatter) *subscription {
	return &subscription{member: m, out: newPrinter(m.stdout, format), printed: map[uint16]*ranges{},
		confirmed: make(chan []printedRun)}
}

// printedRun is messages of a partition that follow each other.
type printedRun struct {
	partition uint16
	seqRange
}

// follow prints messages until there is a reason to stop; what it has printed is then acknowledged.
func (s *subscription) follow(ctx context.Context) error {
	ackCtx, noMoreAcks := context.WithCancel(context.WithoutCancel(ctx))
	defer s.acks.Wait() // until they are sent, that is: Close sends nothing that comes after it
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
				return s.finish(ackCtx, s.brokerError(s.consumer.Err()))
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

// finish acknowledges what was printed; err is why it ends.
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

// acknowledge writes out what was printed and then, only then, acknowledges it.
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

// ack acknowledges what is pending. The answers come in order, so the last one's confirms all.
func (s *subscription) ack(ctx context.Context) {
	last := s.pending[len(s.pending)-1]
	var runs []printedRun
	for i, m := range s.pending {
		s.pending[i] = nil
		if m != last && m.Ack() != nil {
			continue // a delivery that is over comes again, and printed knows it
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

// maxRanges bounds the memory of what was printed of a partition. Only redeliveries and other members make gaps.
const maxRanges = 4096

// ranges is a set of sequences, kept as sorted runs.
type ranges struct{ runs []seqRange }

type seqRange struct{ first, last uint64 }

// add puts seq into the set and reports whether it is new. Beyond maxRanges the lowest run is forgotten.
func (r *ranges) add(seq uint64) bool {
	i := len(r.runs)
	for i > 0 && r.runs[i-1].first > seq {
		i--
	}
	// runs[i-1] is the last one that starts at or before seq
	if i > 0 && seq <= r.runs[i-1].last {
		return false
	}
	joinsLower := i > 0 && r.runs[i-1].last+1 == seq
	joinsUpper := i < len(r.runs) && seq+1 == r.runs[i].first
	switch {
	case joinsLower && joinsUpper:
		r.runs[i-1].last = r.runs[i].last
		r.runs = append(r.runs[:i], r.runs[i+1:]...)
	case joinsLower:
		r.runs[i-1].last = seq
	case joinsUpper:
		r.runs[i].first = seq
	default:
		r.runs = append(r.runs, seqRange{})
		copy(r.runs[i+1:], r.runs[i:])
		r.runs[i] = seqRange{seq, seq}
		if len(r.runs) > maxRanges {
			r.runs = append(r.runs[:0], r.runs[1:]...)
		}
	}
	return true
}

// remove takes gone out of the set.
func (r *ranges) remove(gone seqRange) {
	rest := make([]seqRange, 0, len(r.runs)+1)
	for _, run := range r.runs {
		if run.first < gone.first {
			rest = append(rest, seqRange{run.first, min(run.last, gone.first-1)})
		}
		if run.last > gone.last {
			rest = append(rest, seqRange{max(run.first, gone.last+1), run.last})
		}
	}
	r.runs = rest
}

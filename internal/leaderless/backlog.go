// Package leaderless tracks what is left to read for a consumer that continues without a leader. Nothing can be
// committed then, so the client keeps the progress. The package does no I/O and has no clock: the Go client and the
// simulator both drive it.
package leaderless

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// MaxDelayed is how many runs of delayed messages a Backlog remembers. Further ones wait for the next leader.
const MaxDelayed = 1 << 16

// Backlog hands out each unsettled message at most once, and a delayed one only when it is due. Partitions take turns.
type Backlog struct {
	// ready holds lists of ranges. Each list is of one partition, in order, and not empty.
	ready   container.Deque[[]protocol.UnsettledRange]
	delayed container.Heap[delayedRun]
}

type delayedRun struct {
	protocol.UnsettledRange
	dueMs uint64
}

func (r delayedRun) Before(o delayedRun) bool {
	return r.dueMs < o.dueMs || (r.dueMs == o.dueMs && r.First < o.First)
}
func (delayedRun) Moved(int) {}

// New takes over ranges, which are ordered as in protocol.UnsettledResult.
func New(ranges []protocol.UnsettledRange) *Backlog {
	b := new(Backlog)
	for len(ranges) > 0 {
		n := 1
		for n < len(ranges) && ranges[n].Partition == ranges[0].Partition {
			n++
		}
		b.ready.Push(ranges[:n])
		ranges = ranges[n:]
	}
	return b
}

// Next returns the range to fetch, or false if there is none at the moment. nowMs estimates the broker's clock.
func (b *Backlog) Next(nowMs uint64) (protocol.UnsettledRange, bool) {
	for len(b.delayed) > 0 && b.delayed[0].dueMs <= nowMs && b.ready.Len() < MaxDelayed {
		b.ready.Push([]protocol.UnsettledRange{b.delayed.Pop().UnsettledRange})
	}
	if b.ready.Len() == 0 {
		return protocol.UnsettledRange{}, false
	}
	return (*b.ready.Front())[0], true
}

// Take takes the response to a FETCH from the start of the range that Next returned, and returns the messages to
// deliver. It reuses the memory of messages, which begin at result.Start and may have gaps between them. Only the
// broker's own time in result decides what is due.
func (b *Backlog) Take(result *protocol.FetchResult, messages []batch.Stored) []batch.Stored {
	list := b.ready.Pop()
	r, due := &list[0], messages[:0]
	r.First = max(r.First, result.Start) // retention has removed the rest
	var waiting delayedRun
	for _, m := range messages {
		if m.Sequence > r.Last {
			r.First = m.Sequence // the range may end in a gap
			break
		}
		r.First = m.Sequence + 1
		dueMs := uint64(m.StoredAtMs) + uint64(m.DelayMs) + 1 // the stored time is rounded down
		switch {
		case m.DelayMs == 0 || dueMs <= result.NowMs || mutant.Is("detached-ignores-delay"):
			due = append(due, m)
		case waiting.dueMs == dueMs && waiting.Last+1 == m.Sequence:
			waiting.Last++
		default:
			b.delay(waiting)
			waiting = delayedRun{protocol.UnsettledRange{Partition: r.Partition, First: m.Sequence, Last: m.Sequence}, dueMs}
		}
	}
	b.delay(waiting)
	if r.First > min(r.Last, result.Last) {
		list = list[1:]
	}
	if len(list) > 0 {
		b.ready.Push(list)
	}
	return due
}

func (b *Backlog) delay(r delayedRun) {
	if r.dueMs != 0 && len(b.delayed) < MaxDelayed {
		b.delayed.Push(r)
	}
}

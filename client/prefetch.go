package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// prefetchMemory bounds the messages that a member has fetched from a follower and the leader has yet to deliver.
	// The responses in flight may exceed it.
	prefetchMemory = 16 << 20
	// prefetchRuns is how many responses of a partition are held or in flight.
	prefetchRuns = 4
	// The limits of a FETCH. The largest response fits a pooled buffer of 1 MiB with its frame.
	minPrefetchBytes = 64 << 10
	maxPrefetchBytes = maxFetchBytes - protocol.RecordsHeaderLen
)

// prefetcher holds the backlogs that the leader refers to a follower, from their fetch to their lease. It lives as long
// as one connection to the leader. The leader refers only to data that was reported as fetched, so after any failure
// here it simply sends the data itself.
type prefetcher struct {
	wake   chan struct{} // there may be more to fetch
	cancel context.CancelFunc
	done   sync.WaitGroup
	owned  atomic.Bool // the application keeps the messages, so batches are best copied as they arrive

	mu        *sync.Mutex // the member's; guards the rest
	sub       *subscription
	referrals []*referral
	turn      int
	memory    int
	taken     []piece // reused
}

// referral is the backlog of one partition.
type referral struct {
	part  *assigned
	id    uint32
	epoch uint64
	runs  container.Deque[prefetchedRun]
	final bool // nothing more is fetched, and the leader has been notified

	// These belong to the followerFetcher's goroutine.
	next     uint64 // follows the reported messages
	ask      uint64 // where the next FETCH starts; ahead of next while a response is being verified
	pending  int    // fetches that are not reported yet
	maxBytes int    // halved whenever a response decodes to too much
}

// prefetchedRun is what is left of the messages of one PREFETCHED.
type prefetchedRun struct {
	pieces []piece
	first  uint64
	count  int
	cost   int // of each message
	memory int
}

// piece is a batch or, if run is nil, a single message.
type piece struct {
	run    *batch.Run
	single batch.Stored
}

func (p *piece) count() int {
	if p.run == nil {
		return 1
	}
	return p.run.Count()
}

// onReferral begins or ends the referral of a partition.
func (p *prefetcher) onReferral(m *protocol.MsgRef, part *assigned) {
	p.drop(func(r *referral) bool { return r.part == part })
	if m.Kind == protocol.RefBegin {
		p.referrals = append(p.referrals, &referral{part: part, id: m.Referral, epoch: m.OwnershipEpoch,
			next: m.Sequence, ask: m.Sequence, maxBytes: maxPrefetchBytes})
	}
	p.signal()
}

func (p *prefetcher) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *prefetcher) drop(ended func(*referral) bool) {
	p.referrals = slices.DeleteFunc(p.referrals, func(r *referral) bool {
		if !ended(r) {
			return false
		}
		for r.runs.Len() > 0 {
			p.memory -= r.runs.Take().memory
		}
		r.final = true
		return true
	})
}

// take removes the messages that the leader has leased, and returns them with the cost of each. The slice is reused.
func (p *prefetcher) take(m *protocol.MsgRef) (pieces []piece, cost int, err error) {
	i := slices.IndexFunc(p.referrals, func(r *referral) bool {
		return r.part.id == m.Partition && r.id == m.Referral && r.runs.Len() > 0 &&
			r.runs.Front().first == m.Sequence && r.runs.Front().count >= int(m.Count)
	})
	if i < 0 {
		return nil, 0, fmt.Errorf("client: MSG_REF names %d messages from sequence %d of partition %d, which were not "+
			"prefetched", m.Count, m.Sequence, m.Partition)
	}
	run := p.referrals[i].runs.Front()
	p.taken, cost = p.taken[:0], run.cost
	for left := int(m.Count); left > 0; {
		next := run.pieces[0]
		if next.count() > left {
			next.run = next.run.SplitFront(left)
		} else {
			run.pieces = run.pieces[1:]
		}
		p.taken, left = append(p.taken, next), left-next.count()
	}
	run.first, run.count = run.first+uint64(m.Count), run.count-int(m.Count)
	if run.count == 0 {
		p.memory -= p.referrals[i].runs.Take().memory
		p.signal()
	}
	return p.taken, cost, nil
}

// next returns a referral to fetch for and how much, or nil. It takes the lock.
func (p *prefetcher) next(busy func(*assigned) bool) (r *referral, maxBytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drop(func(r *referral) bool { return r.part.fenced >= r.epoch || r.final && r.runs.Len() == 0 })
	for range p.referrals {
		p.turn++
		switch r := p.referrals[p.turn%len(p.referrals)]; {
		case r.final || r.runs.Len()+r.pending >= prefetchRuns || busy(r.part):
		case p.memory < prefetchMemory:
			r.pending++
			return r, max(min(prefetchMemory/prefetchRuns/len(p.referrals), r.maxBytes), minPrefetchBytes)
		case r.runs.Len()+r.pending == 0:
			p.tell(r, 0, 0) // other partitions hold the memory, and this one must not wait for them
		}
	}
	return nil, 0
}

// report offers the leader the result of a fetch. An empty or final one ends the referral. It takes the lock.
func (p *prefetcher) report(r *referral, run prefetchedRun, final bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.pending--
	if r.final || run.first != r.next { // it has ended meanwhile, or the response before was cut short
		return
	}
	if run.count > 0 {
		r.runs.Push(run)
		p.memory += run.memory
		p.tell(r, run.count, run.cost)
	}
	r.next += uint64(run.count)
	if r.next != r.ask {
		r.ask, r.maxBytes = r.next, r.maxBytes/2
	}
	if run.count == 0 || final {
		p.tell(r, 0, 0)
	}
}

// tell sends PREFETCHED.
func (p *prefetcher) tell(r *referral, count, cost int) {
	r.final = count == 0
	m := protocol.Prefetched{
		SubscriptionID: p.sub.id, TopicID: uint32(p.sub.acks.topicID), Partition: r.part.id, Referral: r.id,
		Count: uint16(count), MessageBytes: uint32(cost),
	}
	p.sub.send(m.AppendFrame)
}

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
	wake          chan struct{} // there may be more to fetch
	cancel        context.CancelFunc
	done          sync.WaitGroup
	copyOnArrival atomic.Bool // the application keeps the messages, so their buffers cannot be borrowed

	mu            *sync.Mutex // the member's; guards the rest
	sub           *subscription
	referrals     []*referral
	roundRobin    int
	bufferedBytes int
	takeBuffer    []prefetchedRecord // reused by takeLeased
}

// referral is the backlog of one partition that the leader has told the member to fetch from a follower.
type referral struct {
	part  *assignedPartition
	id    uint32
	epoch uint64
	runs  container.Deque[prefetchedRun]
	ended bool // nothing more is fetched, and the leader has been notified

	// These belong to the followerFetcher's goroutine.
	nextToReport   uint64 // the sequence after the messages that were reported to the leader
	nextToFetch    uint64 // ahead of nextToReport while a response is being verified
	pendingFetches int    // fetches that are not reported yet
	maxBytes       int    // the size limit of a FETCH; halved when a response cannot be used whole
}

// prefetchedRun is what is left of the messages of one PREFETCHED.
type prefetchedRun struct {
	records     []prefetchedRecord
	first       uint64
	count       int
	messageCost int // the credit cost of each message
	memory      int
}

// prefetchedRecord is a batch or, if run is nil, a single message.
type prefetchedRecord struct {
	run    *batch.Run
	single batch.Stored
}

func (p *prefetchedRecord) count() int {
	if p.run == nil {
		return 1
	}
	return p.run.Count()
}

// onReferral begins or ends the referral of a partition.
func (p *prefetcher) onReferral(m *protocol.MsgRef, part *assignedPartition) {
	p.dropReferrals(func(r *referral) bool { return r.part == part })
	if m.Kind == protocol.RefBegin {
		p.referrals = append(p.referrals, &referral{part: part, id: m.Referral, epoch: m.OwnershipEpoch,
			nextToReport: m.Sequence, nextToFetch: m.Sequence, maxBytes: maxPrefetchBytes})
	}
	p.signal()
}

func (p *prefetcher) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *prefetcher) dropReferrals(ended func(*referral) bool) {
	p.referrals = slices.DeleteFunc(p.referrals, func(r *referral) bool {
		if !ended(r) {
			return false
		}
		for r.runs.Len() > 0 {
			p.bufferedBytes -= r.runs.Take().memory
		}
		r.ended = true
		return true
	})
}

// takeLeased removes the messages that the leader has leased, and returns them with the cost of each. The slice is
// reused.
func (p *prefetcher) takeLeased(m *protocol.MsgRef) (pieces []prefetchedRecord, cost int, err error) {
	i := slices.IndexFunc(p.referrals, func(r *referral) bool {
		return r.part.id == m.Partition && r.id == m.Referral && r.runs.Len() > 0 &&
			r.runs.Front().first == m.Sequence && r.runs.Front().count >= int(m.Count)
	})
	if i < 0 {
		return nil, 0, fmt.Errorf("client: MSG_REF names %d messages from sequence %d of partition %d, which were not "+
			"prefetched", m.Count, m.Sequence, m.Partition)
	}
	run := p.referrals[i].runs.Front()
	p.takeBuffer, cost = p.takeBuffer[:0], run.messageCost
	for left := int(m.Count); left > 0; {
		next := run.records[0]
		if next.count() > left {
			next.run = next.run.SplitFront(left)
		} else {
			run.records = run.records[1:]
		}
		p.takeBuffer, left = append(p.takeBuffer, next), left-next.count()
	}
	run.first, run.count = run.first+uint64(m.Count), run.count-int(m.Count)
	if run.count == 0 {
		p.bufferedBytes -= p.referrals[i].runs.Take().memory
		p.signal()
	}
	return p.takeBuffer, cost, nil
}

// nextFetch returns a referral to fetch for and how much, or nil. It takes the lock.
func (p *prefetcher) nextFetch(busy func(*assignedPartition) bool) (r *referral, maxBytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropReferrals(func(r *referral) bool { return r.part.revokedEpoch >= r.epoch || (r.ended && r.runs.Len() == 0) })
	for range p.referrals {
		p.roundRobin++
		switch r := p.referrals[p.roundRobin%len(p.referrals)]; {
		case r.ended || r.runs.Len()+r.pendingFetches >= prefetchRuns || busy(r.part):
		case p.bufferedBytes < prefetchMemory:
			r.pendingFetches++
			return r, max(min(prefetchMemory/prefetchRuns/len(p.referrals), r.maxBytes), minPrefetchBytes)
		case r.runs.Len()+r.pendingFetches == 0:
			p.sendPrefetched(r, 0, 0) // other partitions hold the memory, and this one must not wait for them
		}
	}
	return nil, 0
}

// reportFetch offers the leader the result of a fetch. An empty or final one ends the referral. It takes the lock.
func (p *prefetcher) reportFetch(r *referral, run prefetchedRun, final bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.pendingFetches--
	if r.ended || run.first != r.nextToReport { // it has ended meanwhile, or the response before was cut short
		return
	}
	if run.count > 0 {
		r.runs.Push(run)
		p.bufferedBytes += run.memory
		p.sendPrefetched(r, run.count, run.messageCost)
	}
	r.nextToReport += uint64(run.count)
	if r.nextToReport != r.nextToFetch {
		r.nextToFetch, r.maxBytes = r.nextToReport, r.maxBytes/2
	}
	if run.count == 0 || final {
		p.sendPrefetched(r, 0, 0)
	}
}

// sendPrefetched reports count fetched messages to the leader. A count of 0 ends the referral.
func (p *prefetcher) sendPrefetched(r *referral, count, cost int) {
	r.ended = count == 0
	m := protocol.Prefetched{
		SubscriptionID: p.sub.id, TopicID: uint32(p.sub.acks.topicID), Partition: r.part.id, Referral: r.id,
		Count: uint16(count), MessageBytes: uint32(cost),
	}
	p.sub.send(m.AppendFrame)
}

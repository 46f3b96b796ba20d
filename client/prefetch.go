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
	// maxPrefetchBufferBytes bounds the memory of the messages that a member has fetched from a follower, but that the
	// leader has not leased to it yet. The responses in flight may exceed the bound.
	maxPrefetchBufferBytes = 16 << 20
	// maxResponsesPerReferral is how many FETCH responses for one partition may be buffered or in flight.
	maxResponsesPerReferral = 4
	// These are the bounds for the size limit of a FETCH. The largest response, including its frame header, fits in a
	// pooled buffer of 1 MiB.
	minPrefetchRequestBytes = 64 << 10
	maxPrefetchRequestBytes = maxFetchBytes - protocol.RecordsHeaderLen
)

// prefetcher buffers the messages that a member fetches from a follower. A busy leader can refer the member to a
// follower for a partition's backlog. The member fetches the messages there and reports them to the leader, which then
// leases them by reference (MSG_REF) instead of sending their data.
//
// The leader uses references only for messages that were reported as fetched. So after any failure here, it simply
// sends the data itself. A prefetcher lives as long as one connection to the leader.
type prefetcher struct {
	wake             chan struct{} // signals that there may be more to fetch
	cancel           context.CancelFunc
	fetcherGoroutine sync.WaitGroup
	copyOnArrival    atomic.Bool // the application keeps the messages, so their buffers cannot be borrowed

	mu                   *sync.Mutex // the member's lock, which guards the fields below
	sub                  *subscription
	referrals            []*backlogReferral
	nextReferralIndex    int
	bufferedBytes        int
	leasedRecordsScratch []prefetchedRecord // reused by takeLeased
}

// backlogReferral is the backlog of one partition that the leader has told the member to fetch from a follower.
type backlogReferral struct {
	part             *assignedPartition
	id               uint32
	ownershipEpoch   uint64
	prefetchedRanges container.Deque[prefetchedRange]
	ended            bool // nothing more is fetched, and the leader has been notified

	// These belong to the followerFetcher's goroutine.
	nextToReport      uint64 // the sequence after the messages that were reported to the leader
	nextToFetch       uint64 // ahead of nextToReport while a response is being verified
	pendingFetchCount int    // fetches that are not reported yet
	maxBytes          int    // the size limit of a FETCH; halved when a response cannot be used whole
}

// prefetchedRange holds the messages of one PREFETCHED report that the leader has not leased yet.
type prefetchedRange struct {
	records               []prefetchedRecord
	firstSequence         uint64
	count                 int
	creditBytesPerMessage int // the credit cost of each message
	memoryBytes           int
}

// prefetchedRecord is either a stored batch or, if storedBatch is nil, a single message.
type prefetchedRecord struct {
	storedBatch *batch.Run
	single      batch.Stored
}

func (p *prefetchedRecord) count() int {
	if p.storedBatch == nil {
		return 1
	}
	return p.storedBatch.Count()
}

// onReferral handles the leader's instruction to start or stop fetching a partition's backlog from a follower.
func (p *prefetcher) onReferral(m *protocol.MsgRef, part *assignedPartition) {
	p.dropReferrals(func(r *backlogReferral) bool { return r.part == part })
	if m.Kind == protocol.RefBegin {
		p.referrals = append(p.referrals, &backlogReferral{part: part, id: m.Referral, ownershipEpoch: m.OwnershipEpoch,
			nextToReport: m.Sequence, nextToFetch: m.Sequence, maxBytes: maxPrefetchRequestBytes})
	}
	p.wakeFetcher()
}

func (p *prefetcher) wakeFetcher() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *prefetcher) dropReferrals(ended func(*backlogReferral) bool) {
	p.referrals = slices.DeleteFunc(p.referrals, func(r *backlogReferral) bool {
		if !ended(r) {
			return false
		}
		for r.prefetchedRanges.Len() > 0 {
			p.bufferedBytes -= r.prefetchedRanges.Take().memoryBytes
		}
		r.ended = true
		return true
	})
}

// takeLeased removes the messages that the leader has leased, and returns them with the credit in bytes that each one
// costs. The slice is reused.
func (p *prefetcher) takeLeased(m *protocol.MsgRef) (pieces []prefetchedRecord, cost int, err error) {
	i := slices.IndexFunc(p.referrals, func(r *backlogReferral) bool {
		return r.part.id == m.Partition && r.id == m.Referral && r.prefetchedRanges.Len() > 0 &&
			r.prefetchedRanges.Front().firstSequence == m.Sequence && r.prefetchedRanges.Front().count >= int(m.Count)
	})
	if i < 0 {
		return nil, 0, fmt.Errorf("client: MSG_REF names %d messages from sequence %d of partition %d, which were not "+
			"prefetched", m.Count, m.Sequence, m.Partition)
	}
	run := p.referrals[i].prefetchedRanges.Front()
	p.leasedRecordsScratch, cost = p.leasedRecordsScratch[:0], run.creditBytesPerMessage
	for left := int(m.Count); left > 0; {
		next := run.records[0]
		if next.count() > left {
			next.storedBatch = next.storedBatch.SplitFront(left)
		} else {
			run.records = run.records[1:]
		}
		p.leasedRecordsScratch, left = append(p.leasedRecordsScratch, next), left-next.count()
	}
	run.firstSequence, run.count = run.firstSequence+uint64(m.Count), run.count-int(m.Count)
	if run.count == 0 {
		p.bufferedBytes -= p.referrals[i].prefetchedRanges.Take().memoryBytes
		p.wakeFetcher()
	}
	return p.leasedRecordsScratch, cost, nil
}

// nextFetch returns the partition backlog to fetch from next, and the size limit of that FETCH. It returns nil if there
// is none. It skips the partitions for which busy returns true. It takes the lock.
func (p *prefetcher) nextFetch(busy func(*assignedPartition) bool) (r *backlogReferral, maxBytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropReferrals(func(r *backlogReferral) bool {
		return r.part.revokedEpoch >= r.ownershipEpoch || (r.ended && r.prefetchedRanges.Len() == 0)
	})
	for range p.referrals {
		p.nextReferralIndex++
		switch r := p.referrals[p.nextReferralIndex%len(p.referrals)]; {
		case r.ended || r.prefetchedRanges.Len()+r.pendingFetchCount >= maxResponsesPerReferral || busy(r.part):
		case p.bufferedBytes < maxPrefetchBufferBytes:
			r.pendingFetchCount++
			return r, max(
				min(maxPrefetchBufferBytes/maxResponsesPerReferral/len(p.referrals), r.maxBytes),
				minPrefetchRequestBytes,
			)
		case r.prefetchedRanges.Len()+r.pendingFetchCount == 0:
			// Other partitions have used up the memory. Let the leader send this partition's backlog itself, so that
			// the partition does not wait for them.
			p.sendPrefetched(r, 0, 0)
		}
	}
	return nil, 0
}

// reportFetch buffers the result of a fetch and reports it to the leader. If the result is empty or the argument final
// is true, it tells the leader to send the rest of the backlog itself. It takes the lock.
func (p *prefetcher) reportFetch(r *backlogReferral, run prefetchedRange, final bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.pendingFetchCount--
	// Discard the result if prefetching has ended for this partition. Also discard it if it would leave a gap, because
	// the previous response was used only in part.
	if r.ended || run.firstSequence != r.nextToReport {
		return
	}
	if run.count > 0 {
		r.prefetchedRanges.Push(run)
		p.bufferedBytes += run.memoryBytes
		p.sendPrefetched(r, run.count, run.creditBytesPerMessage)
	}
	r.nextToReport += uint64(run.count)
	if r.nextToReport != r.nextToFetch {
		r.nextToFetch, r.maxBytes = r.nextToReport, r.maxBytes/2
	}
	if run.count == 0 || final {
		p.sendPrefetched(r, 0, 0)
	}
}

// sendPrefetched reports count fetched messages to the leader. A count of 0 tells the leader to send the rest of the
// backlog itself.
func (p *prefetcher) sendPrefetched(r *backlogReferral, count, cost int) {
	r.ended = count == 0
	m := protocol.Prefetched{
		SubscriptionID: p.sub.id, TopicID: uint32(p.sub.acks.topicID), Partition: r.part.id, Referral: r.id,
		Count: uint16(count), MessageBytes: uint32(cost),
	}
	p.sub.send(m.AppendFrame)
}

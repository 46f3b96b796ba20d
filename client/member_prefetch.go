package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// prefetchMemory bounds the messages that a member has fetched from a follower and the leader has yet to deliver.
	// One response may exceed it.
	prefetchMemory = 16 << 20
	// prefetchRuns is how many responses of a partition are held, and minPrefetchBytes the smallest that is asked for.
	prefetchRuns     = 4
	minPrefetchBytes = 64 << 10
)

// prefetcher reads from a follower the backlogs that the leader refers there. It lives as long as one connection to the
// leader. The leader refers only to data that was reported as fetched, so after any failure here it simply sends the
// data itself.
type prefetcher struct {
	mb     *member
	leader string
	wake   chan struct{}
	cancel context.CancelFunc
	done   sync.WaitGroup

	// Guarded by the member's lock.
	referrals []*referral
	turn      int
	memory    int

	// These belong to the goroutine.
	follower *readLink
	unwatch  func() bool
	usedAt   time.Time
	failedAt time.Time
}

// referral is the backlog of one partition.
type referral struct {
	part  *assigned
	id    uint32
	epoch uint64
	next  uint64 // to fetch
	runs  container.Deque[prefetchedRun]
	final bool // nothing more is fetched, and the leader has been told
}

// prefetchedRun is what is left of the messages of one PREFETCHED.
type prefetchedRun struct {
	messages     []batch.Stored
	cost, memory int
}

// onMessageRef handles a MSG_REF.
func (mb *member) onMessageRef(payload []byte) error {
	var m protocol.MsgRef
	if err := m.Decode(payload); err != nil {
		return err
	}
	if mb.prefetch == nil {
		mb.prefetch = newPrefetcher(mb)
	}
	p := mb.prefetch
	if m.Kind == protocol.RefDeliver {
		return p.deliver(&m)
	}
	p.drop(func(r *referral) bool { return r.part.id == m.Partition })
	if m.Kind == protocol.RefBegin {
		r := &referral{part: mb.part(m.Partition), id: m.Referral, epoch: m.OwnershipEpoch, next: m.Sequence}
		p.referrals = append(p.referrals, r)
	}
	p.signal()
	return nil
}

func newPrefetcher(mb *member) *prefetcher {
	ctx, cancel := context.WithCancel(mb.client.ctx)
	p := &prefetcher{mb: mb, leader: mb.conn.Addr, wake: make(chan struct{}, 1), cancel: cancel}
	p.done.Go(func() { p.run(ctx) })
	return p
}

// stopPrefetching follows the end of a connection. It must be called without the lock.
func (mb *member) stopPrefetching() {
	if p := mb.prefetch; p != nil {
		p.cancel()
		p.done.Wait()
		mb.mu.Lock()
		defer mb.mu.Unlock()
		mb.prefetch = nil
	}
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

// deliver hands out prefetched messages that the leader has leased.
func (p *prefetcher) deliver(m *protocol.MsgRef) error {
	i := slices.IndexFunc(p.referrals, func(r *referral) bool {
		return r.part.id == m.Partition && r.id == m.Referral && r.runs.Len() > 0
	})
	var run *prefetchedRun
	if i >= 0 {
		run = p.referrals[i].runs.Front()
	}
	if run == nil || run.messages[0].Sequence != m.Sequence || len(run.messages) < int(m.Count) {
		return fmt.Errorf("client: MSG_REF names %d messages from sequence %d of partition %d, which were not "+
			"prefetched", m.Count, m.Sequence, m.Partition)
	}
	d := delivery{partition: m.Partition, attempt: 1, id: m.DeliveryID, ownershipEpoch: m.OwnershipEpoch}
	for n := range m.Count {
		run.messages[n].Size = run.cost // as the leader has charged it
		if err := p.mb.deliver(&d, &run.messages[n]); err != nil {
			return err
		}
		d.id++
	}
	if run.messages = run.messages[m.Count:]; len(run.messages) == 0 {
		p.memory -= p.referrals[i].runs.Take().memory
		p.signal()
	}
	return nil
}

// run fetches for one referral after the other until ctx ends.
func (p *prefetcher) run(ctx context.Context) {
	defer p.hangUp()
	idle := time.NewTicker(p.mb.client.cfg.Tick)
	defer idle.Stop()
	for ctx.Err() == nil {
		if r, maxBytes := p.next(); r != nil {
			p.report(r, p.fetch(ctx, r, maxBytes))
			continue
		}
		if time.Since(p.usedAt) > link.IdleTimeout {
			p.hangUp()
		}
		select {
		case <-p.wake:
		case <-idle.C:
		case <-ctx.Done():
		}
	}
}

// next returns the referral to fetch for and how much, or nil.
func (p *prefetcher) next() (r *referral, maxBytes int) {
	p.mb.mu.Lock()
	defer p.mb.mu.Unlock()
	p.drop(func(r *referral) bool { return r.part.fenced >= r.epoch || r.final && r.runs.Len() == 0 })
	for range p.referrals {
		p.turn++
		switch r := p.referrals[p.turn%len(p.referrals)]; {
		case r.final || r.runs.Len() >= prefetchRuns:
		case p.memory < prefetchMemory:
			return r, min(max(prefetchMemory/prefetchRuns/len(p.referrals), minPrefetchBytes), maxFetchBytes)
		case r.runs.Len() == 0:
			p.tell(r, 0, 0) // other partitions hold the memory, and this one must not wait for them
		}
	}
	return nil, 0
}

// fetch returns the next messages of a referral, or none.
func (p *prefetcher) fetch(ctx context.Context, r *referral, maxBytes int) (f fetched) {
	if time.Since(p.failedAt) < followerRest {
		return fetched{}
	}
	err := p.connect(ctx)
	if err == nil {
		f, err = p.follower.fetch(r.part.id, r.next, maxBytes)
	}
	if p.usedAt = time.Now(); err == nil {
		return f
	}
	p.hangUp()
	p.failedAt = p.usedAt
	if ctx.Err() == nil {
		p.mb.log.Info("no follower serves the backlog; reading it from the leader",
			"error", err)
	}
	return fetched{}
}

// connect opens a connection to a follower if there is none. The session's own is busy, so it asks the leader on
// another.
func (p *prefetcher) connect(ctx context.Context) error {
	if p.follower != nil {
		return nil
	}
	c := p.mb.client
	at, err := c.openReadLink(ctx, p.leader, p.mb.topic.Name)
	if err != nil {
		return err
	}
	if !at.holds(&p.mb.topic, &p.mb.binding) {
		at.Close()
		return errOtherTopic
	}
	if at.role != protocol.NodeFollowing { // a load balancer may have picked one
		defer at.Close()
		if at, err = c.openFollower(ctx, at); err != nil {
			return err
		}
	}
	at.Silence = followerTimeout
	p.follower, p.unwatch = at, context.AfterFunc(ctx, at.Close)
	return nil
}

func (p *prefetcher) hangUp() {
	if p.follower != nil {
		p.unwatch()
		p.follower.Close()
		p.follower = nil
	}
}

// report offers the leader what was fetched, up to the first delayed message: only the leader decides when that is due.
func (p *prefetcher) report(r *referral, f fetched) {
	n, bytes := 0, 0
	for ; n < len(f.messages) && !needsLeader(&f.messages[n]) && f.messages[0].Sequence == r.next; n++ {
		bytes += f.messages[n].Size
	}
	p.mb.mu.Lock()
	defer p.mb.mu.Unlock()
	if r.final { // it has ended meanwhile
		return
	}
	if n > 0 {
		cost := (bytes + n - 1) / n
		r.runs.Push(prefetchedRun{f.messages[:n], cost, f.memory})
		r.next += uint64(n)
		p.memory += f.memory
		p.tell(r, n, cost)
	}
	if n == 0 || n < len(f.messages) {
		p.tell(r, 0, 0)
	}
}

// tell sends PREFETCHED.
func (p *prefetcher) tell(r *referral, count, cost int) {
	r.final = count == 0
	m := protocol.Prefetched{
		SubscriptionID: p.mb.sub.id, TopicID: uint32(p.mb.topic.ID), Partition: r.part.id, Referral: r.id,
		Count: uint16(count), MessageBytes: uint32(cost),
	}
	p.mb.sub.send(m.AppendFrame)
}

// needsLeader reports whether only the leader can tell if the group gets a message now.
func needsLeader(m *batch.Stored) bool { return m.DelayMs > 0 || m.Redriven }

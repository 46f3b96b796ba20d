package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// scoutEvery is the least time between two looks for another leader.
	scoutEvery = time.Second
	// quietLimit is how long a node may owe answers without a word before the others are asked: a leader answers within its
	// quorum timeout of 2 s, if only with a refusal.
	quietLimit = 2500 * time.Millisecond
	// scoutMemory is the longest gap between two looks that continue one search. It spans the heartbeats of an idle consumer.
	scoutMemory = 5 * time.Second
)

// symptom is the reason to doubt that a node still leads.
type symptom uint8

const (
	silent   symptom = iota // it owes responses; it may only be slow
	noQuorum                // it refused a session's request for lack of a quorum
)

// scout looks for another leader while the one in use has no quorum, or says nothing. Leaving it on suspicion would be
// wrong: if the other nodes are gone, consumers still get from it what is committed, and could not come back.
type scout struct {
	busy  atomic.Bool
	last  atomic.Int64 // Unix nanoseconds
	links sync.Map     // *link: the connections of sessions

	// Owned by the goroutine that set busy.
	way   *search
	ended time.Time // of the last look
}

// refused is called by a session whose broker has refused a request with code.
func (c *Client) refused(l *link, code protocol.ErrorCode) {
	if withoutQuorum(code) {
		c.doubt(l, noQuorum)
	}
}

// owes is called by a session every now and then while its broker owes it answers.
func (c *Client) owes(l *link) {
	if l.quiet() > quietLimit {
		c.doubt(l, silent)
	}
}

// doubt has the other nodes asked whether one of them leads by now; l's node is left when it is so. It does not block.
func (c *Client) doubt(l *link, why symptom) {
	now := time.Now().UnixNano()
	if now-c.scout.last.Load() < int64(scoutEvery) || !c.scout.busy.CompareAndSwap(false, true) {
		return
	}
	c.scout.last.Store(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.wg.Go(func() {
		defer c.scout.busy.Store(false)
		if leader := c.otherLeader(l, why); leader != "" {
			c.nodes.promote(leader)
			c.abandon(l, fmt.Errorf("the node at %s is no longer the leader; reconnecting to %s", l.addr, leader))
		}
	})
}

// abandon closes all connections to l's node. Each session would find out by itself, but they may be many, and one has to ask again for
// each; some have nothing to ask for a long time.
func (c *Client) abandon(l *link, why error) {
	l.leave(why)
	node := l.nc.RemoteAddr().String()
	c.scout.links.Range(func(other, _ any) bool {
		if other := other.(*link); other.nc.RemoteAddr().String() == node {
			other.leave(why)
		}
		return true
	})
	c.dropControl() // an old leader still answers Lookup
}

// doubtFrom is doubt again and again, from some time on until it is stopped: while a request is unanswered that no session
// looks after.
func (c *Client) doubtFrom(wait time.Duration, l *link) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		for {
			select {
			case <-timer.C:
				c.doubt(l, silent)
				timer.Reset(scoutEvery)
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped) }
}

// otherLeader returns the address of a leader that is not l's node, or "" if it finds none.
func (c *Client) otherLeader(l *link, why symptom) string {
	if why == noQuorum && l.check.confirms(c.ctx) {
		return ""
	}
	if time.Since(c.scout.ended) > scoutMemory {
		c.scout.way = c.newSearch()
	}
	way := c.scout.way
	defer func() {
		way.round()
		c.scout.ended = time.Now()
	}()
	// A lone address may be a load balancer, so a new connection to it may reach another node.
	if !slices.Equal(c.nodes.given(), []string{l.addr}) {
		way.tried = append(way.tried, l.addr)
	}
	for addr := way.next(); addr != "" && c.ctx.Err() == nil; addr = way.next() {
		remote, err := c.ask(addr, way.timeout())
		// A leader at l's own network address is another node only if l's node still does not lead.
		if err == nil && (remote != l.nc.RemoteAddr().String() || why == noQuorum && !l.check.confirms(c.ctx)) {
			way.succeeded()
			return addr
		}
		way.failed(addr, false, err)
	}
	return ""
}

// ask finds out whether a node leads: it then says of a topic that it doesn't exist. One that has lost its majority, and may have been
// replaced, does not know that. remote is the node's address as the network knows it.
func (c *Client) ask(addr string, timeout time.Duration) (remote string, err error) {
	l, err := c.openLink(c.ctx, addr, timeout)
	if err != nil {
		return "", err
	}
	defer l.close()
	stop := context.AfterFunc(c.ctx, l.close)
	defer stop()
	l.silence = timeout
	return l.nc.RemoteAddr().String(), l.leads()
}

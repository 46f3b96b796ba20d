package broker

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/peer"
)

const (
	// peerCheckRetry is the pause after a check that failed or could not run.
	peerCheckRetry = 2 * time.Second
	// peerCheckTimeout bounds one check.
	peerCheckTimeout = 10 * time.Second
)

// peerCheck repeatedly tests something about each other node, and reports the problems that persist.
type peerCheck struct {
	// applies reports whether a node is in a state to be tested.
	applies func(peer.Neighbor) bool
	// test returns a problem for the health text, or "", and its cause for the log. An error without a problem leaves
	// the previous result in place.
	test func(context.Context, replica.NodeID) (problem string, err error)
	// interval is the pause after a success, and grace how long a problem must last to be reported.
	interval, grace time.Duration
	// log is called once for each reported problem.
	log func(problem string, err error)

	mu       sync.Mutex
	reported map[replica.NodeID]string
}

// start checks the nodes until ctx ends. neighbors returns them in a fixed order.
func (c *peerCheck) start(ctx context.Context, neighbors func() []peer.Neighbor) {
	for i := range neighbors() {
		go c.watch(ctx, func() peer.Neighbor { return neighbors()[i] })
	}
}

func (c *peerCheck) watch(ctx context.Context, neighbor func() peer.Neighbor) {
	var failingSince time.Time
	for pause := peerCheckRetry; ctxtime.Sleep(ctx, pause) == nil; {
		n := neighbor()
		if pause = peerCheckRetry; !c.applies(n) {
			failingSince = time.Time{}
			c.clear(n.ID)
			continue
		}
		bounded, cancel := context.WithTimeout(ctx, peerCheckTimeout)
		problem, err := c.test(bounded, n.ID)
		cancel()
		switch {
		case ctx.Err() != nil, problem == "" && err != nil:
		case problem == "":
			failingSince, pause = time.Time{}, c.interval
			c.clear(n.ID)
		case failingSince.IsZero():
			failingSince = time.Now()
		case time.Since(failingSince) >= c.grace:
			if c.report(n.ID, problem) {
				c.log(problem, err)
			}
		}
	}
}

// report records a node's problem, and returns whether it is new.
func (c *peerCheck) report(id replica.NodeID, problem string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reported == nil {
		c.reported = map[replica.NodeID]string{}
	}
	previous := c.reported[id]
	c.reported[id] = problem
	return problem != previous
}

func (c *peerCheck) clear(id replica.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.reported, id)
}

// problems returns the reported problems, sorted. A nil check has none.
func (c *peerCheck) problems() []string {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Values(c.reported))
}

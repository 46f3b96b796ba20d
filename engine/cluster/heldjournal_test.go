package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/ring"
)

// journalHold keeps the rounds of some of a node's journals from reaching the disk. Its other files work.
type journalHold struct {
	mu       sync.Mutex
	journals []int
	devices  []*heldDevice
	// heldWrites counts the writes that were held, and blockingWrites those that would have blocked their thread.
	heldWrites, blockingWrites int
}

// hold replaces the list of held journals.
func (h *journalHold) hold(journals ...int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.journals = journals
	for _, d := range h.devices {
		d.Wake()
	}
}

func (h *journalHold) holds(op *ring.Op) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.journals) == 0 || op.Kind != ring.WriteSync || !bytes.HasPrefix(op.Buf, []byte("MRND")) {
		return false
	}
	path, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", op.FD))
	journal, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
	return err == nil && slices.Contains(h.journals, journal)
}

func (h *journalHold) countWrite(blocks bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.heldWrites++
	if blocks {
		h.blockingWrites++
	}
}

func (h *journalHold) writeCounts() (held, blocking int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.heldWrites, h.blockingWrites
}

func (h *journalHold) openDevice() (engine.Device, error) {
	r, err := ring.New(ring.Options{})
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	d := &heldDevice{Ring: r, hold: h}
	h.devices = append(h.devices, d)
	return d, nil
}

type heldDevice struct {
	*ring.Ring
	hold *journalHold
	ops  []*ring.Op
}

func (d *heldDevice) Submit(op *ring.Op) {
	if d.hold.holds(op) {
		d.hold.countWrite(op.Inline || op.MayBlock)
		d.ops = append(d.ops, op)
		return
	}
	d.Ring.Submit(op)
}

func (d *heldDevice) Execute(op *ring.Op) {
	if d.hold.holds(op) {
		d.hold.countWrite(true)
	}
	for d.hold.holds(op) {
		time.Sleep(time.Millisecond)
	}
	d.Ring.Execute(op)
}

func (d *heldDevice) Poll() int {
	for len(d.ops) > 0 && !d.hold.holds(d.ops[0]) {
		d.Ring.Submit(d.ops[0])
		d.ops = d.ops[1:]
	}
	return d.Ring.Poll()
}

// brakedClock runs normally until it is braked. It then keeps advancing, so that short timers expire, but never by
// brakedClockLimit. No write becomes old enough for a change of leader, however slow the machine is.
type brakedClock struct {
	began time.Time

	mu        sync.Mutex
	changedAt time.Time
	base      time.Duration // the reading at changedAt
	braked    bool
}

const brakedClockLimit = 450 * time.Millisecond

func (c *brakedClock) readingAt(at time.Time) time.Duration {
	elapsed := at.Sub(c.changedAt)
	if c.braked {
		elapsed = time.Duration(float64(brakedClockLimit) * float64(elapsed) / float64(elapsed+30*time.Second))
	}
	return c.base + elapsed
}

func (c *brakedClock) setBraked(braked bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.base, c.changedAt, c.braked = c.readingAt(now), now, braked
}

func (c *brakedClock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readingAt(time.Now())
}

func (c *brakedClock) WallMs() uint64 { return uint64(c.began.Add(c.Now()).UnixMilli()) }

// heldTrio is a cluster whose journals can be held, with a topic "t" of two partitions.
type heldTrio struct {
	*trio
	clock    *brakedClock
	holds    map[replica.NodeID]*journalHold
	leaderID replica.NodeID
	engine   *engine.Engine // the leader's
	topic    uint16
}

// newHeldTrio returns a cluster in which all nodes have caught up, and whose clock is braked.
func newHeldTrio(t *testing.T, shards int, tune ...func(*engine.Options)) *heldTrio {
	t.Parallel()
	now := time.Now()
	c := &heldTrio{
		clock: &brakedClock{began: now, changedAt: now}, holds: map[replica.NodeID]*journalHold{1: {}, 2: {}, 3: {}},
	}
	c.trio = newTrio(t, func(o *NodeOptions) {
		withSeparateLanes(o)
		o.Lease, o.Engine.Clock, o.Engine.OpenDevice = steadyLease, c.clock, c.holds[o.Self].openDevice
		o.Engine.Shards, o.Engine.MemoryBytes, o.Engine.TailBytes = shards, engine.MinMemoryBytes, engine.MinTailBytes
		for _, f := range tune {
			f(&o.Engine)
		}
	})
	t.Cleanup(c.release)
	c.topic = c.declare("t", 2).TopicID
	c.eventually("the cluster is healthy and finalized", func() bool {
		c.leaderID = c.leader()
		c.engine = c.nodes[c.leaderID].Engine()
		return c.engine != nil && c.engine.View().Writable && c.nodes[c.leaderID].Status().Quorum == replica.Healthy &&
			c.engine.Control().Coordinator.Registry().FeatureLevel() == c.engine.Control().Options.HighestFeatureLevel()
	})
	c.clock.setBraked(true)
	return c
}

// release lets all writes continue, and the clock run.
func (c *heldTrio) release() {
	for _, h := range c.holds {
		h.hold()
	}
	c.clock.setBraked(false)
}

// wantLeaderHeld checks that the leader has not changed, and that its writes wait without blocking a thread.
func (c *heldTrio) wantLeaderHeld() {
	c.t.Helper()
	c.eventually("a write of the leader is held", func() bool {
		held, _ := c.holds[c.leaderID].writeCounts()
		return held > 0
	})
	if _, blocking := c.holds[c.leaderID].writeCounts(); blocking > 0 {
		c.t.Errorf("%d writes of the leader may block their thread", blocking)
	}
	if c.nodes[c.leaderID].servingEngine.Load() != c.engine {
		c.t.Error("the leader has changed")
	}
}

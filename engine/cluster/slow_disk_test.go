package cluster

import (
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

func TestJudgePaces_FindsTheSlowNode(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name  string
		paces []time.Duration
		was   []bool
		want  []bool
	}{
		{"all alike", []time.Duration{ms, ms, 2 * ms}, []bool{false, false, false}, []bool{false, false, false}},
		{"one of the followers", []time.Duration{ms, 20 * ms, 2 * ms}, []bool{false, false, false}, []bool{false, false, false}},
		{"one of the followers by far", []time.Duration{ms, 21 * ms, 2 * ms}, []bool{false, false, false}, []bool{false, true, false}},
		{"the leader itself", []time.Duration{50 * ms, ms, ms}, []bool{false, false, false}, []bool{true, false, false}},
		{"still slow", []time.Duration{ms, 5 * ms, ms}, []bool{false, true, false}, []bool{false, true, false}},
		{"fast again", []time.Duration{ms, 4 * ms, ms}, []bool{false, true, false}, []bool{false, false, false}},
		{"all are fast enough", []time.Duration{ms / 10, ms, 2 * ms}, []bool{false, false, false}, []bool{false, false, false}},
		{"a distant third", []time.Duration{ms / 10, 30 * ms, 30 * ms}, []bool{false, false, false}, []bool{false, false, false}},
		{"one is not known", []time.Duration{ms, 0, 50 * ms}, []bool{false, false, false}, []bool{false, false, false}},
	} {
		if got := findSlowNodes(c.paces, c.was); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

// A follower's disk is slow: the others carry the quorum, and the leader says whose disk it is.
func TestNode_ASlowDiskIsNamed(t *testing.T) {
	t.Parallel()
	said := &enginetest.LogLines{}
	f := map[int]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	c := newTrio(t, func(o *NodeOptions) {
		o.Lease = steadyLease
		o.Engine.OpenDevice = f[int(o.Self)].DeviceOpener(t)
		o.Engine.Logger = slog.New(slog.NewTextHandler(said, &slog.HandlerOptions{Level: slog.LevelInfo}))
	})
	topic := c.declare("orders", 1)
	n := 0
	publish := func() {
		n++
		c.commit(protocol.Pub{TopicID: topic.TopicID, ProducerID: 9, ProducerSeq: uint64(n), Value: []byte("m")})
	}
	began := time.Now()
	for range 2 * minSamples {
		publish()
	}
	took := time.Since(began) / (2 * minSamples) // a publish, with the write of one of the others
	slow, _ := followers(c.leader())
	name := `slow_node=` + c.nodes[slow].nameOf(slow)
	var mu sync.Mutex
	f[int(slow)].Set(func(op *ring.Op) error {
		if enginetest.IsSmallRound(op) {
			mu.Lock()
			d := 30 * took
			mu.Unlock()
			time.Sleep(min(d, time.Second))
		}
		return nil
	})
	c.eventually("the slow disk is named", func() bool {
		at := time.Now()
		for range 20 {
			publish()
		}
		mu.Lock()
		took = min(took, time.Since(at)/20)
		mu.Unlock()
		return said.Has("much more slowly than its peers", name)
	})
	leader := c.nodes[c.leader()].Engine()
	if list := leader.Control().Shards[0].Stats().Replicas; len(list) != 3 || list[0].Pace == 0 || list[0].LagBytes != 0 {
		t.Errorf("the leader tells of %+v", list)
	}
	f[int(slow)].Set(nil)
	c.eventually("it is as fast as the others again", func() bool {
		publish()
		return said.Has("as fast as its peers again", name)
	})
}

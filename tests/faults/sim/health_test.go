package sim

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// healthy approximates the node's /healthz.
func (h *host) healthy() bool {
	if h.node == nil {
		return false
	}
	st := h.node.Status()
	follows := st.Role != "leader" && st.LeaderAddr != "" && st.Standing == replica.Voter && !st.Behind
	return !st.Frozen && (st.Serving || follows)
}

// recoversOnce checks at every step of the next seconds that a node that has become healthy stays so. All running nodes
// must end up healthy, and at least one must have been unhealthy.
func (w *world) recoversOnce(t *testing.T, after string) {
	t.Helper()
	failed, recovered := map[*host]bool{}, map[*host]time.Duration{}
	w.run(w.now+4*time.Second, func() bool {
		for _, h := range w.hosts {
			switch healthy := h.healthy(); {
			case !healthy && recovered[h] != 0:
				t.Errorf("after %s, node %d is healthy for only %v", after, h.id, w.now-recovered[h])
				delete(recovered, h)
			case !healthy:
				failed[h] = true
			case failed[h] && recovered[h] == 0:
				recovered[h] = w.now
			}
		}
		return false
	})
	for _, h := range w.hosts {
		if h.node != nil && !h.healthy() {
			t.Errorf("after %s, node %d stays unhealthy: %+v", after, h.id, h.node.Status())
		}
	}
	if w.failed != "" || len(recovered) == 0 {
		t.Fatalf("after %s, %d nodes recovered: %s", after, len(recovered), w.report())
	}
}

func TestHealth_DoesNotFlap(t *testing.T) {
	for seed := range uint64(6) {
		// As on a real machine, the clock is far from zero when the nodes start.
		w := &world{
			seed: seed, logs: 1 + int(seed%2), now: time.Hour,
			rng: rand.New(rand.NewPCG(seed, 1)), seen: map[string]int{},
		}
		s := started(t, w)
		w.recoversOnce(t, "the first start")
		if !s.declare() {
			t.Fatal(w.report())
		}
		if seed >= 3 {
			s.load(t)
		}
		follower := func() *host { return w.hosts[w.leader().id%3] }

		h := w.leader()
		h.kill()
		w.recoversOnce(t, "an election")
		h.start()
		w.recoversOnce(t, "a restart")

		s.transferLeadership(follower())
		w.recoversOnce(t, "a transfer")

		h = follower()
		h.standStill()
		w.run(w.now+2*time.Second, nil)
		h.goOn()
		w.recoversOnce(t, "a pause")
	}
}

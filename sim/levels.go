package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Some runs start with nodes of the first release, and so at feature level 1. Rolling restarts move them between versions until an operator
// asks to finalize.

// upgrade is the state of such a run.
type upgrade struct {
	// reversible: the cluster is at level 1 and nobody has asked to finalize, so nodes may be rolled back.
	reversible bool
	// fromBase: the run began at level 1.
	fromBase bool
}

// beginAtBaseLevel runs before the nodes start.
func (s *scenario) beginAtBaseLevel() {
	w := s.w
	s.upgrade = upgrade{reversible: true, fromBase: true}
	for _, h := range w.hosts {
		h.old = w.chance(0.3)
	}
	w.hosts[w.rng.IntN(len(w.hosts))].old = true
	if w.chance(0.7) {
		w.after(w.between(time.Second, 5*time.Second), s.upgradeAndFinalize)
	}
}

// upgradeAndFinalize keeps asking to finalize while the nodes are upgraded, so that requests also arrive too early.
func (s *scenario) upgradeAndFinalize() {
	w := s.w
	s.upgrade.reversible = false
	for _, h := range w.hosts {
		w.after(w.between(0, 2*time.Second), func() {
			if h.old && !s.quiet {
				h.stop()
				h.old = false
				w.count(versionChanged)
				w.after(w.between(50*time.Millisecond, 300*time.Millisecond), h.start)
			}
		})
	}
	var ask func()
	ask = func() {
		s.insist((&protocol.Declare{Flags: protocol.DeclareFlagFinalize}).AppendFrame(nil), func(b []byte) {
			var res protocol.FinalizeResult
			if res.Decode(b) == nil && res.Level > 1 {
				w.count(upgradeFinalized)
			} else {
				w.after(300*time.Millisecond, ask) // the leader was an old node
			}
		})
	}
	ask()
}

// checkLevelPersisted runs when a leader has finalized a level: by then the first release must refuse every node's data.
func (w *world) checkLevelPersisted() {
	const versionOffset = 4
	for _, h := range w.hosts {
		if h.victim {
			continue
		}
		if state := h.disk.ReadFile("/data/" + wal.ReplicaStateName); h.old || len(state) <= versionOffset || state[versionOffset] < 2 {
			w.fail("a feature level was finalized that node %d has not persisted", h.id)
		}
	}
}

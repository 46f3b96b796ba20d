package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Some runs start with nodes of the first release or of the previous one, and so at that feature level. Rolling
// restarts move them between versions until an operator asks to finalize.

const (
	previousLevel = uint16(feature.Newest - 1)

	previousLevelKept = "run stays at the previous feature level"
	previousLevelLeft = "upgrade from the previous level finalized"
)

// upgrade is the state of such a run.
type upgrade struct {
	// reversible: nobody has asked to finalize, so nodes may be rolled back.
	reversible bool
	// fromBase: the run began at level 1.
	fromBase bool
	// pending: no leader has confirmed the newest level yet.
	pending bool
}

// beginAtOlderLevel runs before the nodes start.
func (s *scenario) beginAtOlderLevel(base bool) {
	w := s.w
	s.upgrade = upgrade{reversible: true, fromBase: base, pending: true}
	certain := w.hosts[w.rng.IntN(len(w.hosts))]
	for _, h := range w.hosts {
		older := w.chance(0.3) || h == certain
		h.old, h.previous = older && base, older && !base
	}
	if w.chance(0.7) {
		w.after(w.between(time.Second, 5*time.Second), s.upgradeAndFinalize)
	} else if !base {
		w.count(previousLevelKept)
	}
}

// install gives a stopped node the run's older release, or the current one.
func (s *scenario) install(h *host, older bool) {
	if older != (h.old || h.previous) {
		h.old, h.previous = older && s.upgrade.fromBase, older && !s.upgrade.fromBase
		s.w.count(versionChanged)
	}
}

// upgradeAndFinalize keeps asking to finalize while the nodes are upgraded, so that requests also arrive too early.
func (s *scenario) upgradeAndFinalize() {
	w := s.w
	s.upgrade.reversible = false
	for _, h := range w.hosts {
		w.after(w.between(0, 2*time.Second), func() {
			if (h.old || h.previous) && !s.quiet {
				h.stop()
				s.install(h, false)
				w.after(w.between(50*time.Millisecond, 300*time.Millisecond), h.start)
			}
		})
	}
	var ask func()
	ask = func() {
		s.insist((&protocol.Declare{Flags: protocol.DeclareFlagFinalize}).AppendFrame(nil), func(b []byte) {
			var res protocol.FinalizeResult
			if res.Decode(b) == nil && res.Level > previousLevel {
				s.upgrade.pending = false
				w.count(upgradeFinalized)
				if !s.upgrade.fromBase {
					w.count(previousLevelLeft)
				}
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

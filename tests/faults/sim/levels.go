package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// Some runs start with nodes of the previous release, and so at its feature level. Rolling restarts move them between
// versions until an operator asks to finalize.

const (
	previousLevel = uint16(feature.Newest - 1)

	previousLevelKept = "run stays at the previous feature level"
)

// upgrade is the state of such a run.
type upgrade struct {
	// reversible: nobody has asked to finalize, so nodes may be rolled back.
	reversible bool
	// pending: no leader has confirmed the newest level yet.
	pending bool
}

// beginAtPreviousLevel runs before the nodes start.
func (s *scenario) beginAtPreviousLevel() {
	w := s.w
	s.upgrade = upgrade{reversible: true, pending: true}
	certain := w.hosts[w.rng.IntN(len(w.hosts))]
	for _, h := range w.hosts {
		h.previous = w.chance(0.3) || h == certain
	}
	if w.chance(0.7) {
		w.after(w.between(time.Second, 5*time.Second), s.upgradeAndFinalize)
	} else {
		w.count(previousLevelKept)
	}
}

// install gives a stopped node the previous release, or the current one.
func (s *scenario) install(h *host, previous bool) {
	if previous != h.previous {
		h.previous = previous
		s.w.count(versionChanged)
	}
}

// upgradeAndFinalize keeps asking to finalize while the nodes are upgraded, so that requests also arrive too early.
func (s *scenario) upgradeAndFinalize() {
	w := s.w
	s.upgrade.reversible = false
	for _, h := range w.hosts {
		w.after(w.between(0, 2*time.Second), func() {
			if h.previous && !s.quiet {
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
			} else {
				w.after(300*time.Millisecond, ask) // the leader was an old node
			}
		})
	}
	ask()
}

// checkLevelBarrier checks that no leader serves before feature.Oldest is committed. Call it only while all journals
// work, because a leader that cannot commit serves reads.
func (s *scenario) checkLevelBarrier() {
	if h := s.serving(); h != nil && h.node.View().Registry.FeatureLevel() < uint16(feature.Oldest) {
		s.w.fail("node %d serves below the oldest feature level", h.id)
	}
}

// checkLevelPersisted runs when a leader has finalized a level. By then every node must have persisted it, or a
// majority if it is feature.Oldest. A leader that continues alone is the only node of its cluster.
func (w *world) checkLevelPersisted(leader *host, level uint16) {
	members := w.hosts
	if leader.alone {
		members = []*host{leader}
	}
	mayLack := 0
	if level == uint16(feature.Oldest) {
		mayLack = len(members) / 2
	}
	for _, h := range members {
		if h.victim || h.persistedLevel() >= level {
			continue
		}
		if mayLack--; mayLack < 0 {
			w.fail("feature level %d was finalized, which node %d has not persisted", level, h.id)
		}
	}
}

// persistedLevel returns the feature level in a node's state file.
func (h *host) persistedLevel() (level uint16) {
	const path = "/data/" + wal.ReplicaStateName
	_ = inspect.Bytes(path, h.disk.ReadFile(path), func(f inspect.Finding) error { // an unreadable file has no level
		if slot, ok := f.(*inspect.ReplicaFound); ok {
			level = max(level, slot.State.Level)
		}
		return nil
	})
	return level
}

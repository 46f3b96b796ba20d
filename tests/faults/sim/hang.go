package sim

import (
	"path"
	"strconv"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	hangingJournal  = "hanging journal"
	oneOfManyHangs  = "one of a leader's journals hangs"
	deviceHangs     = "whole device hangs"
	followerHangs   = "follower's journal hangs"
	majorityHangs   = "journals of two nodes hang"
	failedAfterHang = "hanging write fails"
	cutDuringHang   = "power cut while a journal hangs"
	aloneDuringHang = "node tried alone while a journal hangs"

	shortestHang = 200 * time.Millisecond
	longestHang  = 1800 * time.Millisecond
	// earlyInHang is a time within which a leader does not resign over a hanging write.
	earlyInHang = 450 * time.Millisecond
	// maxSnapshotPause is the longest time between two snapshot requests during a hang.
	maxSnapshotPause = 80 * time.Millisecond
)

var hangSituations = []string{
	oneOfManyHangs, deviceHangs, followerHangs, majorityHangs, cutDuringHang, aloneDuringHang, servedDuringHang,
	failedAfterHang,
}

// journalHang is a period in which writes to a node's journals do not complete. Usually its other files still work.
// Meanwhile the node is asked for many snapshots, which gives those files the chance to get ahead of the journals.
type journalHang struct {
	s *scenario
	h *host
	// life is the process that the hang has hit.
	life   int
	length time.Duration
	ended  bool
	// writeErr, if set, is what the blocked journal writes return in the end.
	writeErr error
}

// newHang starts a hang that affects no file yet. The node must be running.
func (s *scenario) newHang(h *host) *journalHang {
	g := &journalHang{s: s, h: h, life: h.life, length: s.w.between(shortestHang, longestHang)}
	s.w.after(g.length, func() { g.ended = true })
	s.soon(0, maxSnapshotPause, g.requestSnapshots)
	return g
}

func (g *journalHang) isActive() bool { return !g.ended && g.h.life == g.life }

// block holds the operations that f matches until the hang ends.
func (g *journalHang) block(f simdisk.Fault) {
	f.Hit = g.s.hit(hangingJournal)
	g.h.hangFor(g.length, f)
}

func journalDir(log int) string { return path.Join(shardDir(log), "journal", strconv.Itoa(log)) }

func (g *journalHang) blockJournal(log int) {
	g.s.w.note("journal %d of node %d hangs for %v", log, g.h.id, g.length)
	g.block(simdisk.Fault{Kind: ring.WriteSync, Path: path.Join(journalDir(log), "journal-*"), Err: g.writeErr})
}

func (g *journalHang) blockAllJournals() {
	for log := range g.s.w.logs {
		g.blockJournal(log)
	}
}

// blockAtRandom blocks one journal, or sometimes all of them or the whole device.
func (g *journalHang) blockAtRandom() {
	w := g.s.w
	switch w.rng.IntN(6) {
	case 0:
		w.note("the device of node %d hangs for %v", g.h.id, g.length)
		w.count(deviceHangs)
		g.block(simdisk.Fault{})
	case 1:
		g.blockAllJournals()
	default:
		if w.logs > 1 && g.h == g.s.serving() {
			w.count(oneOfManyHangs)
		}
		g.blockJournal(w.rng.IntN(w.logs))
	}
}

// requestSnapshots keeps asking for snapshots of random kinds and shards until the hang ends.
func (g *journalHang) requestSnapshots() {
	if !g.isActive() {
		return
	}
	w := g.s.w
	g.s.soon(0, maxSnapshotPause, g.requestSnapshots)
	e := g.h.node.Engine()
	if e == nil {
		return
	}
	switch shard := w.rng.IntN(e.Shards()); w.rng.IntN(5) {
	case 0:
		e.RequestSnapshot(0, wal.SnapshotMetadata)
	case 1, 2:
		e.RequestSnapshot(shard, wal.SnapshotCursors)
	default:
		e.RequestSnapshot(shard, wal.SnapshotDedup) // with a checkpoint, after which trimmed segments are removed
	}
	g.h.wake()
}

// maybeInterrupt schedules a power cut during the hang, or a branch in which the node continues alone, or neither.
func (g *journalHang) maybeInterrupt() {
	s, w, within := g.s, g.s.w, g.length
	if w.chance(0.7) {
		within = min(within, earlyInHang)
	}
	s.soon(0, within, func() {
		if !g.isActive() {
			return
		}
		switch w.rng.IntN(4) {
		case 0, 1:
			w.count(cutDuringHang)
			s.powerCut(g.h)
		case 2:
			w.count(aloneDuringHang)
			s.continueAlone(g.h, noJournalLost)
		}
	})
}

// endInFailure makes the journal writes that are blocked from now on fail, so that committed rounds never become
// durable on this node. It is then stopped in order, which must save nothing that depends on them.
func (g *journalHang) endInFailure() {
	g.s.w.note("the hanging writes of node %d will fail", g.h.id)
	g.writeErr = syscall.EIO
	g.s.soon(g.length, g.length+time.Second, func() {
		if g.h.life == g.life && g.h.failed() {
			g.s.w.count(failedAfterHang)
			g.s.orderlyStop(g.h)
		}
	})
}

// hangJournal is the random fault. It usually hits the leader instead of h.
func (s *scenario) hangJournal(h *host) bool {
	leader := s.serving()
	if leader != nil && s.w.chance(0.7) {
		h = leader
	}
	if h.node == nil {
		return false
	}
	if h != leader {
		s.w.count(followerHangs)
	}
	hang := s.newHang(h)
	if s.allUp() && s.w.chance(0.25) {
		hang.endInFailure()
	} else {
		hang.maybeInterrupt()
	}
	hang.blockAtRandom()
	return false
}

// withRemovals selects the workloads that compact, trim and purge. It leaves out most of those that cut the power, and
// the floods, which would fill a hanging journal.
func withRemovals(w *world, m *mix) {
	withParcels(w, m)
	m.aging, m.resize = true, w.chance(0.25)
	m.transactions, m.kafka, m.flood = false, false, false
}

// hangRepeatedly begins with a hang on the leader, which clients must not notice. Random hangs follow.
func (s *scenario) hangRepeatedly() {
	s.startCanary(func(c *canary) {
		hang := s.newHang(c.leader)
		hang.blockAtRandom()
		hang.maybeInterrupt()
		c.expectService(min(hang.length, earlyInHang))
	})
	s.w.after(time.Second, func() {
		s.often(2*time.Second, func() {
			s.hangJournal(s.w.hosts[s.w.rng.IntN(len(s.w.hosts))])
		})
	})
}

// hangMajority blocks the journals of two nodes, so that clients must see no new message.
func (s *scenario) hangMajority() {
	s.startCanary(func(c *canary) {
		spared := s.w.hosts[s.w.rng.IntN(len(s.w.hosts))]
		for _, h := range s.w.hosts {
			if h != spared && h.node != nil {
				hang := s.newHang(h)
				hang.blockAllJournals()
				hang.maybeInterrupt()
			}
		}
		s.w.count(majorityHangs)
		c.auditVisibility(longestHang)
	})
}

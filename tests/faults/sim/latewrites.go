package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// In one of lateWriteRuns runs the direct writes of a killed node stay in the kernel, and may land after the node has
// started again. The usual checks apply.
const lateWriteRuns, lateWriteSeed = 23, 19

const (
	writeOutlivedProcess = "write left in flight by a killed node"
	startedBeforeWrite   = "start before a killed node's write has landed"

	// lateWriteDelay is how long after the kill the writes land, unless a start waits for them.
	lateWriteDelay = 1500 * time.Millisecond
)

// lateWriteTargets are the files that a kill is aimed at. The journal is listed twice to favor it.
var lateWriteTargets = []string{"*.mmj", "*.mmj", "*.mmr", "mark", "replica.mmrs"}

func (w *world) delaysWrites() bool { return w.seed%lateWriteRuns == lateWriteSeed }

// diskAfterKill returns the disk that a killed process leaves.
func (h *host) diskAfterKill() *simdisk.Disk {
	if !h.w.delaysWrites() {
		return h.disk.Clone()
	}
	disk := h.disk.Kill()
	if disk.LateWrites() > 0 {
		h.w.count(writeOutlivedProcess)
		h.w.after(lateWriteDelay, func() { h.disk.LandLateWrites() })
	}
	return disk
}

// lookAtLateWrites notes whether a node that starts has writes to wait for.
func (h *host) lookAtLateWrites() {
	if h.disk.LateWrites() > 0 {
		h.w.count(startedBeforeWrite)
	}
}

// killDuringWrites kills a node during its next write to some kind of file, and repeats while there are faults. Chance
// alone would rarely hit a write. The node starts before the write lands, and again afterwards, when recovery would
// find what the write has destroyed.
func (s *scenario) killDuringWrites() {
	if s.quiet {
		return
	}
	w := s.w
	s.soon(time.Second, 3*time.Second, s.killDuringWrites)
	h := w.hosts[w.rng.IntN(len(w.hosts))]
	life := h.life
	kill := func() {
		if h.life != life || h.node == nil || s.quiet {
			return
		}
		h.kill()
		w.after(w.between(10*time.Millisecond, lateWriteDelay/3), h.start)
		w.after(lateWriteDelay+w.between(0, time.Second), func() {
			if !s.quiet {
				s.killed(h)
			}
		})
	}
	h.disk.Inject(simdisk.Fault{
		Kind: ring.WriteSync, Path: lateWriteTargets[w.rng.IntN(len(lateWriteTargets))], Count: 1,
		Delay: time.Millisecond, Hit: func() { w.after(0, kill) },
	})
}

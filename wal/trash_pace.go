package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/throttle"
)

const (
	// The pause after a step is removalPauseFactor times as long as the step took, but at most maxRemovalPause. It is
	// at least minRemovalPause for each minStepBytes, because some file systems discard after the step has ended.
	removalPauseFactor = 3
	minRemovalPause    = 5 * time.Millisecond
	maxRemovalPause    = 250 * time.Millisecond
	// maxCommitWait is how long after one commit a step waits for the next. A step that begins as a commit ends delays
	// none that is in flight, and may end before another begins.
	maxCommitWait = 2 * time.Millisecond
	// removedPerPublishedByte is how many bytes must be freed for each committed one, so that the trash shrinks at any
	// publish rate. A byte may occupy both a run file and a segment.
	removedPerPublishedByte = 3
)

// removalPace decides when the trash takes its next step, and how much that frees.
type removalPace struct {
	device *throttle.Device
	// minStepBytes is what one step frees, unless publishers are faster.
	minStepBytes int64
	// committedBytes is the store's total at the last observe. owedBytes must be freed to stay ahead of publishers.
	committedBytes, owedBytes int64
	// freedBytes is the result of the step that began at startedAt, until observe has seen when it ended.
	freedBytes            int64
	startedAt, pauseUntil time.Duration
	// lastCommitAt is when the store's last round committed.
	lastCommitAt time.Duration
}

// observe takes the time, the bytes that the store has ever been given, and those in its trash.
func (p *removalPace) observe(now time.Duration, committedBytes, trashBytes int64) {
	owed := p.owedBytes + removedPerPublishedByte*(committedBytes-p.committedBytes) - p.freedBytes
	// A step that publishers have forced earns no pause, or pauses would pile up in the device's budget.
	if p.freedBytes > 0 && p.owedBytes < p.minStepBytes && p.device.Commits.IsRecent(now) {
		least := minRemovalPause * time.Duration(p.freedBytes) / time.Duration(p.minStepBytes)
		pause := min(max(removalPauseFactor*(now-p.startedAt), least), maxRemovalPause)
		p.pauseUntil = p.device.Removal.SpendTime(now, pause)
	}
	p.committedBytes, p.owedBytes, p.freedBytes = committedBytes, min(max(owed, 0), trashBytes), 0
}

func (p *removalPace) onCommit(now time.Duration) { p.lastCommitAt = now }

func (p *removalPace) begin(now time.Duration) { p.startedAt = now }

func (p *removalPace) end(freedBytes int64) { p.freedBytes = freedBytes }

func (p *removalPace) stepBytes() int64 { return max(p.owedBytes, p.minStepBytes) }

func (p *removalPace) nextStepAt() time.Duration {
	switch {
	case p.owedBytes >= p.minStepBytes:
		return 0
	case p.lastCommitAt >= p.pauseUntil:
		return p.pauseUntil
	}
	return max(p.pauseUntil, p.lastCommitAt+maxCommitWait)
}

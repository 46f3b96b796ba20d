package loopwatch

import (
	"slices"
	"time"
)

const (
	// CheckEvery is the time between two calls of Watcher.Check.
	CheckEvery = 500 * time.Millisecond
	// StallAfter is how long a loop may go without progress.
	StallAfter = 10 * time.Second
	// MaxWait is the same for a loop that waits for another one. It catches loops that wait for each other.
	MaxWait = time.Minute
)

// Watcher decides which loops are stalled. It counts checks instead of time, so the time for which the whole process
// was suspended is held against no loop. It belongs to one goroutine, and its zero value is ready.
type Watcher struct {
	watched []*watched
}

type watched struct {
	Loop
	beats, awaitedBeats uint64
	silence             time.Duration
	stalled             bool
}

// Check looks at the loops that are running now, and returns those that have stalled or recovered since the last call.
// A stalled loop is watched until it recovers, even if it is no longer listed because its owner is waiting to close it.
func (w *Watcher) Check(running []Loop) (stalled, recovered []Loop) {
	w.update(running)
	for _, l := range w.watched {
		if l.takeProgress() {
			if l.stalled {
				recovered = append(recovered, l.Loop)
			}
			l.silence, l.stalled = 0, false
			continue
		}
		l.silence += CheckEvery
		if !l.stalled && l.silence >= l.limit() {
			l.stalled = true
			stalled = append(stalled, l.Loop)
		}
		if l.Wake != nil {
			l.Wake()
		}
	}
	return stalled, recovered
}

// takeProgress reports whether the loop has made progress since the last call, or waits for one that has.
func (l *watched) takeProgress() bool {
	beats, awaitedBeats := l.Pulse.Beats(), uint64(0)
	for _, p := range l.Awaits {
		awaitedBeats += p.Beats()
	}
	progressed := beats != l.beats || (l.Pulse.waiting.Load() && awaitedBeats != l.awaitedBeats)
	l.beats, l.awaitedBeats = beats, awaitedBeats
	return progressed
}

func (l *watched) limit() time.Duration {
	if l.Pulse.waiting.Load() {
		return MaxWait
	}
	return StallAfter
}

// update adds the new loops and forgets those that have ended.
func (w *Watcher) update(running []Loop) {
	listed := make(map[*Pulse]bool, len(running))
	for _, l := range running {
		listed[l.Pulse] = true
	}
	w.watched = slices.DeleteFunc(w.watched, func(l *watched) bool { return !listed[l.Pulse] && !l.stalled })
	for _, l := range w.watched {
		delete(listed, l.Pulse)
	}
	for _, l := range running {
		if listed[l.Pulse] {
			// The first check finds a change, so that silence begins with it.
			w.watched = append(w.watched, &watched{Loop: l, beats: l.Pulse.Beats() - 1})
		}
	}
}

// Stalled returns the names of the loops that are stalled now.
func (w *Watcher) Stalled() (names []string) {
	for _, l := range w.watched {
		if l.stalled {
			names = append(names, l.Name)
		}
	}
	return names
}

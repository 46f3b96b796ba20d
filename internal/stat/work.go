package stat

import (
	"strings"
	"sync/atomic"
	"time"
)

// Work is a kind of background work on a shard's files.
type Work uint8

const (
	NoWork          Work = iota // an operation that is not counted, such as a read
	WorkWriteback               // copying committed records to segments
	WorkSweep                   // flushing segments and directories, and saving the indexes of active segments
	WorkCheckpoint              // writing checkpoints and snapshots
	WorkSegmentRoll             // creating a segment, and saving the index of the one before it
	WorkRemoval                 // removing files and freeing their space
	WorkLimit                   // the length of an array that is indexed by Work
)

// Works lists the kinds of work.
var Works = [...]Work{WorkWriteback, WorkSweep, WorkCheckpoint, WorkSegmentRoll, WorkRemoval}

// String returns the name that metrics, logs and the HTTP API use.
func (w Work) String() string {
	return [WorkLimit]string{"", "writeback", "sweep", "checkpoint", "segment_roll", "removal"}[w]
}

// WorkSet is a set of kinds of work.
type WorkSet uint8

// With returns the set with w added.
func (s WorkSet) With(w Work) WorkSet { return s | 1<<w }

// Has reports whether w is in the set.
func (s WorkSet) Has(w Work) bool { return s&(1<<w) != 0 }

// String returns the names of the kinds, separated by commas.
func (s WorkSet) String() string {
	var names []string
	for _, w := range Works {
		if s.Has(w) {
			names = append(names, w.String())
		}
	}
	return strings.Join(names, ",")
}

// BackgroundWork sums up the background work of one shard. Its store writes it, and any goroutine may read it.
type BackgroundWork struct {
	counts [WorkLimit]atomic.Uint64
	times  [WorkLimit]atomic.Int64

	// activity, if set, is told of every change of inFlight.
	activity *WorkActivity
	// inFlight has had operations at the disk since observedAt. Only the store uses them.
	inFlight   WorkSet
	observedAt time.Duration
}

// Add counts one writeback pass, sweep, checkpoint, new segment or removed file.
func (b *BackgroundWork) Add(w Work) { b.counts[w].Add(1) }

// Observe notes which kinds of work have operations at the disk from now until the next call.
func (b *BackgroundWork) Observe(now time.Duration, inFlight WorkSet) {
	for _, w := range Works {
		// A new engine has a new clock, which may be behind that of the last call.
		if b.inFlight.Has(w) && now > b.observedAt {
			b.times[w].Add(int64(now - b.observedAt))
		}
	}
	if b.activity != nil && inFlight != b.inFlight {
		b.activity.update(now, b.inFlight, inFlight)
	}
	b.inFlight, b.observedAt = inFlight, now
}

// Load returns how often a kind of work was done, and for how long it had at least one operation at the disk.
func (b *BackgroundWork) Load(w Work) (count uint64, atDisk time.Duration) {
	return b.counts[w].Load(), time.Duration(b.times[w].Load())
}

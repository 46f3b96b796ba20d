package sim

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// world is the simulated time, and everything that happens in it.
type world struct {
	// topicIDs limits the nodes' topic ids; 0 means all.
	topicIDs uint16
	flood    flood
	seed     uint64
	logs     int // of each node
	rng      *rand.Rand
	now      time.Duration
	events   container.Heap[event]
	order    uint64
	hosts    []*host
	net      *network
	trace    []string
	failed   string
	clocks   clockHistory
	// secondClock is the host whose clock is wrong beside another's, or nil.
	secondClock *host

	delays     bool  // some messages have one, see delayOf
	longLimits bool  // see archive.go
	agesOnly   bool  // retention has no size limit, so only age excuses a removal
	timers     bool  // see timers.go
	files      bool  // see sendfile.go
	tiny       bool  // the nodes have the tiny limits of a run with timers, whatever the delays
	faultsOver bool  // the faults have ended
	reserve    int64 // if set, it replaces spaceReserve
	scrubs     bool  // the nodes scrub every few seconds
	// With changesLeases a node may get another lease at every start. With checksWritable every step is followed by
	// checkOneWritable.
	changesLeases, checksWritable bool
	// moments is a checksum of when anything happened.
	moments uint64
	// seen counts the faults and situations that occurred.
	seen map[string]int
	// durability is nil in a run that compares nothing with the disks; see durability.go.
	durability *durabilityCheck
	disks      diskReader
	// heard is what the disks had when a node sent what a client gets at this moment; nil: that isn't compared.
	heard durable
	// trimmedBefore has the highest bound of the trims that any leader has proposed; see fileorder.go.
	trimmedBefore map[wal.StreamID]uint64
	// triggers are called when a node logs an event.
	triggers map[logevent.ID]func(*host)
	log      io.Writer // Options.Log
}

// on sets the trigger of an event. It runs inside the node, so it may only schedule what is to happen.
func (w *world) on(id logevent.ID, trigger func(*host)) {
	if w.triggers == nil {
		w.triggers = map[logevent.ID]func(*host){}
	}
	w.triggers[id] = trigger
}

// event is something that happens at a time.
type event struct {
	at    time.Duration
	order uint64
	do    func()
}

// Before implements container.HeapItem.
func (e event) Before(o event) bool { return e.at < o.at || (e.at == o.at && e.order < o.order) }

// Moved implements container.HeapItem. Events leave only from the top, so they need no index.
func (event) Moved(int) {}

// after has do called once that time has passed.
func (w *world) after(d time.Duration, do func()) {
	w.order++
	w.events.Push(event{w.now + max(d, 0), w.order, do})
}

// maxTrace bounds the lines that are kept for a failure.
const maxTrace = 20000

// note adds a line to the trace.
func (w *world) note(format string, args ...any) {
	if len(w.trace) < maxTrace {
		w.trace = append(w.trace, fmt.Sprintf("%12v ", w.now)+fmt.Sprintf(format, args...))
	}
}

// count notes that a fault or a situation occurred.
func (w *world) count(what string) { w.seen[what]++ }

// fail ends the run: an invariant is broken.
func (w *world) fail(format string, args ...any) {
	if w.failed == "" {
		w.failed = fmt.Sprintf(format, args...)
		w.note("FAILED: %s", w.failed)
	}
}

// maxTurns bounds what a node does at one moment: beyond it, it spins.
const maxTurns = 20000

// maxSteps is how many steps a second takes at most; with more, something spins.
const maxSteps = 200000

// run lets time pass until the given moment, or until stop returns true.
func (w *world) run(until time.Duration, stop func() bool) {
	steps, mark := 0, w.now
	for w.failed == "" && (stop == nil || !stop()) {
		if steps++; steps >= maxSteps {
			if w.now-mark < time.Second {
				w.fail("%d steps took only %v", steps, w.now-mark)
			}
			steps, mark = 0, w.now
		}
		next := until
		for _, h := range w.hosts {
			h.wakes = h.due()
			next = min(next, h.wakes)
		}
		if len(w.events) > 0 {
			next = min(next, w.events[0].at)
		}
		w.now = max(w.now, next)
		w.moment()
		for len(w.events) > 0 && w.events[0].at <= w.now && w.failed == "" {
			w.events.Pop().do()
		}
		for _, h := range w.hosts {
			if min(h.wakes, h.next) <= w.now {
				h.step()
			}
		}
		if w.checksWritable {
			w.checkOneWritable()
		}
		if w.now >= until {
			return
		}
	}
}

// idle stretches a client's polling interval after the faults, when most polls only cost time.
func (w *world) idle(d time.Duration) time.Duration {
	if w.faultsOver {
		return 3 * d
	}
	return d
}

// chance draws whether something with that probability happens.
func (w *world) chance(p float64) bool { return w.rng.Float64() < p }

// between draws a time.
func (w *world) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(w.rng.Int64N(int64(hi-lo)+1))
}

func (w *world) report() string {
	return fmt.Sprintf("seed %d: %s\n%s", w.seed, w.failed, strings.Join(w.trace, "\n"))
}

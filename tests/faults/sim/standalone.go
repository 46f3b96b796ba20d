package sim

import (
	"cmp"
	"log/slog"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/engine"
)

// A standalone broker has its own rules for time. Its run is a series of clock events. Each says what the broker's time
// must be afterwards, and standaloneLoad checks the messages against that.

const (
	// One seed in standaloneRuns also runs a standalone broker.
	standaloneRuns, standaloneSeed = 10, 6
	clockEventsEach                = 6

	// A standalone broker follows forward steps that total at most correctionLimit within correctionWindow.
	correctionLimit, correctionWindow = 24 * time.Hour, time.Hour

	standaloneCorrected = "standalone: clock corrected"
	standaloneAccepted  = "standalone: operator accepts a step"
	standalonePaused    = "standalone: virtual machine paused"
	standaloneSuspended = "standalone: host suspended"
	standaloneWrongStep = "standalone: wrong step taken back"
	standaloneJumped    = "standalone: clock jumps by a year"
	standaloneRebooted  = "standalone: reboot"
	standaloneBootMoved = "standalone: boot clock moved"
)

var standaloneSituations = []string{
	standaloneCorrected, standaloneAccepted, standalonePaused, standaloneSuspended, standaloneWrongStep,
	standaloneJumped, standaloneRebooted, standaloneBootMoved,
}

// standaloneRun draws the clock events.
type standaloneRun struct {
	w *world
	h *host
	// dir is a real directory, because the layout file is not written through the simulated disk.
	dir  string
	load *standaloneLoad
	// corrections are the steps that the broker had to follow.
	corrections []correction
}

// correction is a forward step, and when it happened by the boot clock.
type correction struct{ size, bootTime time.Duration }

func runStandalone(w *world) {
	dir, err := os.MkdirTemp("", "mortarmq-sim-")
	if err != nil {
		w.fail("%v", err)
		return
	}
	defer os.RemoveAll(dir)
	h := newHost(w, 1, w.log)
	w.hosts, w.tiny = []*host{h}, w.chance(0.3)
	r := &standaloneRun{w: w, h: h, dir: dir, load: &standaloneLoad{w: w, h: h}}
	h.clock.offset = -w.drawLength(longestFreeze)
	r.load.wantError = h.clock.offset
	r.restart(0)
	r.load.begin()
	r.correct()
	events := []func(){r.pause, r.pause, r.suspend, r.stepWrongly, r.jump, r.reboot, r.moveBootClock}
	for i := 0; i < clockEventsEach && w.failed == ""; i++ {
		events[w.rng.IntN(len(events))]()
	}
	if w.defersWriteback() {
		// Retention sees only the messages that are in their files.
		w.run(w.now+longestIdleDeferral, nil)
	}
	w.freezeAll(year, true)
	r.load.checkDrained()
}

// restart kills the broker, and starts it after a stop.
func (r *standaloneRun) restart(stop time.Duration) {
	h := r.h
	r.w.now += stop
	r.w.note("the broker starts after %v", stop)
	h.life++
	h.disk = h.diskAfterKill()
	h.heap.Reclaim()
	o := h.engineOptions(r.dir)
	o.Logger = slog.New(cmp.Or(h.log, slog.DiscardHandler))
	e, err := engine.Open(o)
	if err != nil {
		r.w.fail("the broker cannot start: %v", err)
	}
	h.standalone = e
	h.wake()
}

// setClock gives the host's clock an error, and checks that the broker's time then has the wanted one. The broker may
// be down at that moment.
func (r *standaloneRun) setClock(offset, want time.Duration) {
	r.w.note("the wall clock is off by %v, and the broker's time must be off by %v", offset, want)
	r.h.clock.offset, r.load.wantError = offset, want
	if r.w.chance(0.2) {
		r.restart(0)
	}
	r.load.probe()
}

// allowance returns the largest forward step that the broker must follow.
func (r *standaloneRun) allowance() time.Duration {
	left := correctionLimit
	for _, c := range r.corrections {
		if r.h.BootTime()-c.bootTime < correctionWindow {
			left -= c.size
		}
	}
	return left
}

// correct publishes under a clock that is behind, and then corrects it. The operator accepts a step that is too large.
func (r *standaloneRun) correct() {
	r.load.probe()
	step := -r.h.clock.offset
	if step <= r.allowance() {
		r.w.count(standaloneCorrected)
		r.corrections = append(r.corrections, correction{step, r.h.BootTime()})
		r.setClock(0, 0)
		return
	}
	// A smaller step may be followed after all, once an earlier one has left the window.
	if step > correctionLimit+clockError {
		r.setClock(0, -step)
	}
	r.w.count(standaloneAccepted)
	r.h.clock.offset, r.corrections = 0, nil
	if _, err := r.h.standalone.AcceptClock(false); err != nil {
		r.w.fail("the clock was not accepted: %v", err)
	}
	r.load.wantError = 0
	r.load.probe()
}

func (r *standaloneRun) pause() {
	r.w.count(standalonePaused)
	r.w.freezeAll(r.w.drawLength(longestFreeze), false)
	r.load.wantError = r.h.clock.offset
	r.correct()
}

func (r *standaloneRun) suspend() {
	r.w.count(standaloneSuspended)
	r.w.freezeAll(r.w.drawLength(longestFreeze), true)
	r.load.probe()
}

// stepWrongly takes a step that the broker cannot tell from a correction, and takes it back.
func (r *standaloneRun) stepWrongly() {
	if step := r.w.drawLength(correctionLimit); step <= r.allowance() {
		r.w.count(standaloneWrongStep)
		r.setClock(step, step)
		r.h.clock.offset = 0
		r.w.run(r.w.now+2*time.Second, nil) // only a tick notices a backward step
		r.setClock(0, 0)
	}
}

func (r *standaloneRun) jump() {
	r.w.count(standaloneJumped)
	r.setClock([]time.Duration{year, year, -year}[r.w.rng.IntN(3)], 0)
	r.setClock(0, 0)
}

func (r *standaloneRun) reboot() {
	r.w.count(standaloneRebooted)
	r.h.clock.boots++
	r.restart(r.w.drawLength(longestFreeze))
	r.renewCorrections()
	r.load.probe()
}

// moveBootClock restarts the broker under a boot clock that is ahead, with the same boot id.
func (r *standaloneRun) moveBootClock() {
	r.w.count(standaloneBootMoved)
	r.h.clock.bootLag -= time.Minute + r.w.drawLength(year)
	r.restart(0)
	r.renewCorrections()
	r.load.probe()
}

// renewCorrections allows for a broker that cannot know how long ago the corrections were.
func (r *standaloneRun) renewCorrections() {
	for i := range r.corrections {
		r.corrections[i].bootTime = r.h.BootTime()
	}
}

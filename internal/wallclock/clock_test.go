package wallclock

import (
	"math/rand/v2"
	"reflect"
	"testing"
	"time"
)

const (
	day   = 24 * time.Hour
	year  = 365 * day
	epoch = 1_800_000_000 * time.Second
)

// world is true time, and hosts whose clocks differ from it.
type world struct {
	*testing.T
	now   time.Duration
	hosts []*host
	delay time.Duration // of each report
}

type host struct {
	w      *world
	id     uint16
	bootAt time.Duration
	bootID string
	shift  time.Duration
	clock  *Clock // nil while the broker is stopped
	stored *Record
	status Status

	newClock func(Source, string, *Record) *Clock
}

func newWorld(t *testing.T, hosts int) *world {
	w := &world{T: t, now: time.Hour}
	for i := range hosts {
		h := &host{w: w, id: uint16(i + 1), bootAt: time.Duration(i) * time.Minute, bootID: "boot", newClock: New}
		w.hosts = append(w.hosts, h)
		h.start()
	}
	return w
}

func (h *host) read() (monotonic, wall time.Duration) {
	return h.w.now - h.bootAt, epoch + h.w.now + h.shift
}

func (h *host) start() {
	h.clock = h.newClock(h.read, h.bootID, h.stored)
	h.status = h.clock.Tick()
}

func (h *host) stop() {
	b, err := h.clock.Record().Encode()
	if err == nil {
		h.stored, err = DecodeRecord(b)
	}
	if err != nil {
		h.w.Fatal(err)
	}
	h.clock = nil
	for _, other := range h.w.running() {
		other.clock.Disconnected(h.id)
	}
}

// reboot restarts the host after a stop, with its clock wrong by shift.
func (h *host) reboot(stop, shift time.Duration) {
	h.stop()
	h.w.now += stop
	h.bootAt, h.bootID, h.shift = h.w.now, h.bootID+"'", shift
	h.start()
}

func (w *world) running() (hosts []*host) {
	for _, h := range w.hosts {
		if h.clock != nil {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

func (w *world) send(from, to *host) {
	r := from.clock.Report(to.id)
	w.now += w.delay
	if to.clock.Receive(from.id, r) {
		w.send(to, from)
	}
}

// pass runs the brokers for a while.
func (w *world) pass(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.now += Interval
		for _, a := range w.running() {
			for _, b := range w.running() {
				if a != b {
					w.send(a, b)
				}
			}
		}
		for _, h := range w.running() {
			h.status = h.clock.Tick()
		}
	}
}

// wantTime checks by how much the broker's time is ahead of true time.
func (h *host) wantTime(ahead time.Duration) {
	h.w.Helper()
	if got := time.Duration(h.clock.Now().UnixNano()) - epoch - h.w.now; (got - ahead).Abs() > h.w.delay {
		h.w.Fatalf("node %d is %v ahead of true time, want %v", h.id, got, ahead)
	}
}

func (h *host) lag(kept time.Duration) time.Duration {
	return time.Duration(h.clock.Ms()-h.clock.AgingMs(kept)) * time.Millisecond
}

func (h *host) wantLag(kept, lag time.Duration) {
	h.w.Helper()
	if got := h.lag(kept); (got - lag).Abs() > Tolerance {
		h.w.Fatalf("on node %d, data that is kept for %v ages by a time that lags %v, want %v", h.id, kept, got, lag)
	}
}

func TestLoneNode_IgnoresAStepThatIsCorrected(t *testing.T) {
	for _, shift := range []time.Duration{year, -year, 2 * time.Second} {
		w := newWorld(t, 1)
		h := w.hosts[0]
		h.shift = shift
		h.wantTime(0) // before any tick
		w.pass(Grace - time.Minute)
		h.wantTime(0)
		if h.status.Skew != shift || h.status.AdoptIn == 0 || h.status.Wrong {
			t.Errorf("the status after a step of %v is %+v", shift, h.status)
		}
		if got := h.clock.Confirmed(); got.Sub(h.clock.Now()) != shift {
			t.Errorf("tokens are checked at %v, want the host's time", got)
		}
		h.shift = 0
		w.pass(Grace)
		h.wantTime(0)
		h.wantLag(day, 0)
	}
}

func TestLoneNode_FollowsSmallSteps(t *testing.T) {
	w := newWorld(t, 1)
	h := w.hosts[0]
	for range 5 {
		h.shift += Tolerance
		h.wantTime(h.shift)
		w.pass(Interval)
	}
}

func TestLoneNode_AdoptsALastingStepWithoutAgingData(t *testing.T) {
	w := newWorld(t, 1)
	h := w.hosts[0]
	h.shift = 30 * day
	w.pass(Grace / 2)
	h.shift = 31 * day // begins the wait again
	w.pass(Grace - time.Minute)
	h.wantTime(0)
	w.pass(2 * time.Minute)
	h.wantTime(31 * day)
	h.wantLag(2*time.Hour, 31*day)

	h.reboot(time.Minute, h.shift)
	w.pass(time.Hour)
	h.wantLag(2*time.Hour, 31*day)
	w.pass(time.Hour)
	h.wantLag(2*time.Hour, 0)
	h.wantLag(day, 31*day)
}

func TestLoneNode_ACorrectionDuringAReadAgesNothing(t *testing.T) {
	w := newWorld(t, 1)
	h := w.hosts[0]
	h.reboot(0, year)
	h.clock.source = func() (monotonic, wall time.Duration) {
		monotonic, wall = h.read()
		h.shift, h.clock.source = 0, h.read
		h.clock.Tick()
		return monotonic, wall
	}
	if got, want := h.clock.AgingMs(day), millis(epoch+w.now); got != want {
		t.Errorf("data ages by the time %d, want %d", got, want)
	}
}

func TestLoneNode_RestartWithinOneBootKeepsTheTime(t *testing.T) {
	w := newWorld(t, 1)
	h := w.hosts[0]
	h.stop()
	w.now += 3 * day
	h.shift = year
	h.start()
	h.wantTime(0)
	h.wantLag(day, 0) // the stop is known to be real
}

func TestLoneNode_AfterAReboot(t *testing.T) {
	for name, tc := range map[string]struct{ stop, shift, ahead, lag time.Duration }{
		"a short stop counts":                 {stop: MaxTrustedStop},
		"a long stop does not":                {stop: 3 * day, lag: 3 * day},
		"nor does a clock that is ahead":      {shift: 30 * day, ahead: 30 * day, lag: 30 * day},
		"a clock before the stop is not used": {stop: time.Minute, shift: -year, ahead: -time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1)
			h := w.hosts[0]
			h.reboot(tc.stop, tc.shift)
			w.pass(time.Minute)
			h.wantTime(tc.ahead)
			h.wantLag(7*day, tc.lag)

			h.shift = 0 // a correction is adopted at once
			w.pass(Interval)
			h.wantTime(0)
			if tc.shift != 0 {
				h.wantLag(7*day, 0)
			}
		})
	}
}

func TestCluster_OutvotesOneWrongClock(t *testing.T) {
	for _, shift := range []time.Duration{30 * day, -9 * time.Hour, 5 * time.Second} {
		for _, reboots := range []bool{false, true} {
			w := newWorld(t, 3)
			w.delay = 20 * time.Millisecond
			w.pass(time.Second)
			wrong := w.hosts[1]
			wrong.shift = shift
			if reboots {
				wrong.reboot(day, shift)
			}
			w.pass(2 * Grace)
			for _, h := range w.hosts {
				h.wantTime(0)
				h.wantLag(day, 0)
				if want := h == wrong && shift.Abs() > MaxLeaderSkew; h.status.Wrong != want || h.status.Paused {
					t.Errorf("with a shift of %v, node %d has the status %+v", shift, h.id, h.status)
				}
			}
			if p := w.hosts[0].status.Peers; !p[0].Differs || p[1].Differs || p[1].RoundTrip < 2*w.delay {
				t.Errorf("the first node sees its peers as %+v", p)
			}
		}
	}
}

func TestCluster_KnowsTheTimeAfterOneExchange(t *testing.T) {
	w := newWorld(t, 3)
	w.pass(time.Second)
	wrong := w.hosts[0]
	wrong.reboot(0, year)
	w.send(wrong, w.hosts[1])
	wrong.wantTime(0)
	wrong.wantLag(day, 0)
}

func TestCluster_PausesAgingWhileTheOnlyTwoDisagree(t *testing.T) {
	w := newWorld(t, 3)
	w.pass(time.Second)
	a, b := w.hosts[0], w.hosts[1]
	w.hosts[2].stop()
	b.reboot(0, -9*time.Hour)
	w.pass(2 * Grace)
	for _, h := range []*host{a, b} {
		h.wantTime(0)
		h.wantLag(time.Minute, 2*Grace)
		if !h.status.Paused || h.status.Wrong != (h == b) {
			t.Errorf("node %d has the status %+v", h.id, h.status)
		}
	}
	b.shift = 0
	w.pass(time.Second)
	a.wantLag(time.Minute, 0)
	b.wantLag(time.Minute, 0)
}

func TestCluster_TwoRebootedNodesChooseTheEarliestPlausibleClock(t *testing.T) {
	for name, tc := range map[string]struct{ shift, ahead time.Duration }{
		"ahead":                    {year, 0},
		"before the stop":          {-2 * day, 0},
		"behind, but not provably": {-9 * time.Hour, -9 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 3)
			w.pass(time.Second)
			a, b, c := w.hosts[0], w.hosts[1], w.hosts[2]
			c.stop()
			a.reboot(0, 0)
			b.reboot(day, tc.shift)
			a.bootID += "'"
			a.start()
			w.pass(time.Minute)
			for _, h := range []*host{a, b} {
				h.wantTime(tc.ahead)
				h.clock.MarkInUse()
			}
			c.start()
			w.pass(time.Second)
			a.wantTime(0)
			if lag := a.lag(day); lag < -tc.ahead {
				t.Errorf("messages that were stamped %v early age by a time that lags only %v", -tc.ahead, lag)
			}
		})
	}
}

func TestCluster_ANodeWithoutPeersDoesNotFollowADriftingClock(t *testing.T) {
	w := newWorld(t, 2)
	w.pass(time.Second)
	h := w.hosts[0]
	w.hosts[1].stop()
	for range 10 {
		h.shift += Tolerance / 2
		w.pass(Interval)
	}
	h.wantTime(0)
}

func TestCluster_TwoToleratedStepsDoNotAddUp(t *testing.T) {
	const step = Tolerance * 9 / 10
	w := newWorld(t, 3)
	w.pass(time.Second)
	h := w.hosts[0]
	h.shift = step
	w.pass(time.Second)
	h.wantTime(step)
	h.shift += step
	h.wantTime(step)
	w.pass(time.Second)
	h.wantTime(0)
}

func TestCluster_ANodeThatBootedBehindIgnoresALaterJump(t *testing.T) {
	w := newWorld(t, 3)
	w.pass(time.Second)
	h := w.hosts[0]
	h.reboot(0, -day)
	w.pass(time.Second)
	w.hosts[1].stop()
	w.hosts[2].stop()
	h.shift = year
	w.pass(time.Second)
	h.wantTime(0)
}

func TestCluster_AStepOfAllClocksAgesNothing(t *testing.T) {
	w := newWorld(t, 3)
	w.pass(time.Second)
	for _, h := range w.hosts {
		h.shift = year
	}
	w.pass(time.Second)
	for _, h := range w.hosts {
		h.reboot(time.Second, year)
		w.pass(time.Second)
		h.wantTime(year)
		h.wantLag(day, year)
	}
}

func TestCluster_UnsynchronizedClocksUseTheirMedian(t *testing.T) {
	w := newWorld(t, 3)
	w.hosts[0].shift, w.hosts[1].shift, w.hosts[2].shift = 10*time.Second, -20*time.Second, 3*time.Second
	w.pass(time.Minute)
	for _, h := range w.hosts {
		h.wantTime(3 * time.Second)
		h.wantLag(time.Second, 0)
	}
}

func TestCluster_ADelayedReportIsNotASkew(t *testing.T) {
	w := newWorld(t, 2)
	w.pass(time.Second)
	a, b := w.hosts[0], w.hosts[1]
	for _, delay := range []time.Duration{1900 * time.Millisecond, time.Minute} {
		r := b.clock.Report(a.id)
		w.now += delay
		a.clock.Receive(b.id, r)
		for _, p := range a.clock.Tick().Peers {
			if p.Differs || p.RoundTrip != 0 {
				t.Errorf("after a delay of %v, the peer is seen as %+v", delay, p)
			}
		}
		w.pass(time.Second)
	}
}

func TestCluster_ADelayedReportConfirmsNoWrongClock(t *testing.T) {
	w := newWorld(t, 2)
	w.pass(time.Second)
	a, b := w.hosts[0], w.hosts[1]
	a.shift = 2500 * time.Millisecond
	r := a.clock.Report(b.id)
	w.now += 1900 * time.Millisecond
	b.clock.Receive(a.id, r)
	a.clock.Receive(b.id, b.clock.Report(a.id))
	a.wantTime(0)
}

// A paused node responds to all the reports that have waited for it. Those round trips are long, but are not a slow
// network's.
func TestCluster_ABurstOfDelayedReportsConfirmsNoWrongClock(t *testing.T) {
	w := newWorld(t, 3)
	a, b := w.hosts[0], w.hosts[1]
	w.pass(time.Second)
	w.hosts[2].stop()
	a.clock.Disconnected(b.id)
	b.clock.Disconnected(a.id)
	a.shift = 4 * time.Second
	var waiting []Report
	for range 8 {
		waiting = append(waiting, a.clock.Report(b.id))
		w.now += Interval
	}
	for _, r := range waiting {
		b.clock.Receive(a.id, r)
		a.clock.Receive(b.id, b.clock.Report(a.id))
		a.wantTime(0)
	}
	for _, p := range a.clock.Tick().Peers {
		if p.RoundTrip != 0 {
			t.Errorf("the pause is reported as a round trip of %v", p.RoundTrip)
		}
	}
}

func TestCluster_OneWrongHostNeverMovesTheTime(t *testing.T) {
	for seed := range uint64(50) {
		rng, w := rand.New(rand.NewPCG(seed, 0)), newWorld(t, 3)
		w.delay = time.Duration(rng.IntN(50)) * time.Millisecond
		w.pass(time.Second)
		wrong := w.hosts[rng.IntN(3)]
		for range 100 {
			h := w.hosts[rng.IntN(3)]
			switch shift := (time.Duration(rng.Int64N(int64(year))) + 3*time.Second) * time.Duration(rng.IntN(3)-1); {
			case rng.IntN(3) == 0:
				wrong.shift = shift
			case h.clock == nil:
				h.start()
			case len(w.running()) == 3 && rng.IntN(2) == 0:
				h.stop()
			default:
				h.reboot(time.Duration(rng.Int64N(int64(time.Minute))), h.shift)
			}
			w.pass(time.Second)
			for _, h := range w.running() {
				if ahead := time.Duration(h.clock.Now().UnixNano()) - epoch - w.now; ahead.Abs() > Tolerance {
					t.Fatalf("seed %d: node %d is %v ahead", seed, h.id, ahead)
				}
			}
		}
	}
}

func TestSteps_AreBoundedAndCancel(t *testing.T) {
	var s Steps
	for i := range time.Duration(3 * maxSteps) {
		s = s.With(i*time.Second, time.Hour)
	}
	now := 3 * maxSteps * time.Second
	if got := s.Within(now, day); len(s.list) != maxSteps || got != 3*maxSteps*time.Hour {
		t.Errorf("%d steps sum to %v", len(s.list), got)
	}
	if got := s.With(now, -90*time.Minute).Within(now, 2500*time.Millisecond); got != 30*time.Minute {
		t.Errorf("%v are left of the newest steps, want 30m", got)
	}
	if len(s.With(now, -year).list) > 0 || s.Within(now, day) != 3*maxSteps*time.Hour {
		t.Error("a backward step left something, or changed the original")
	}
}

func TestRecord_RefusesEveryFlippedBit(t *testing.T) {
	const frozen = `{"format":1,"clock":{"time_ns":5,"monotonic_ns":3,"boot_id":"b","confirmed_at_ns":2,` +
		`"steps":[{"ago_ns":1,"size_ns":7}]},"checksum":"44470be2db43fd5d"}`
	want, err := DecodeRecord([]byte(frozen))
	if err != nil || want.Time != 5 || *want.ConfirmedAt != 2 || want.Steps[0] != (RecordedStep{1, 7}) {
		t.Fatalf("decoded %+v, %v", want, err)
	}
	for bit := range 8 * len(frozen) {
		b := []byte(frozen)
		b[bit/8] ^= 1 << (bit % 8)
		// JSON ignores the case of the envelope's keys.
		if got, err := DecodeRecord(b); err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%s was decoded as %+v", b, got)
		}
	}
}

func TestSystem_ContinuesAcrossProcesses(t *testing.T) {
	source, bootID := System()
	before := time.Now()
	first := New(source, bootID, nil)
	source, bootID = System()
	second := New(source, bootID, first.Record())
	if now := second.Now(); bootID == "" || now.Before(before.Round(0)) || now.After(time.Now().Round(0)) {
		t.Errorf("with the boot id %q, the time is %v; the test began at %v", bootID, now, before)
	}
	if allocs := testing.AllocsPerRun(100, func() { second.Ms(); second.AgingMs(day) }); allocs != 0 {
		t.Errorf("reading the time allocates %v times", allocs)
	}
}

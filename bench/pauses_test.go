package bench

import (
	"context"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// scriptedSleep is what delays one sleep of the probe.
type scriptedSleep struct{ paused, queued time.Duration }

// scriptedClock is a probeClock that plays a list of sleeps.
type scriptedClock struct {
	sleeps []scriptedSleep
	waited time.Duration
}

func (c *scriptedClock) sleep(d time.Duration) time.Duration {
	next := c.sleeps[0]
	c.sleeps, c.waited = c.sleeps[1:], c.waited+next.queued
	return d + next.paused + next.queued
}

func (c *scriptedClock) queued() (time.Duration, error) { return c.waited, nil }

// probed returns what the probe records of a second of punctual sleeps and then the given ones.
func probed(t *testing.T, sleeps ...scriptedSleep) *Pauses {
	t.Helper()
	clock := &scriptedClock{sleeps: append(make([]scriptedSleep, time.Second/probeSleep), sleeps...)}
	p, err := recordPauses(clock, func() bool { return len(clock.sleeps) == 0 })
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// stalledTurn returns a turn of 1,000 deliveries in a second. They take 500 µs, and also wait for the end of a stall.
func stalledTurn(system string, round int, stall time.Duration, p *Pauses) Sample {
	h := newHist()
	for i := range 1000 {
		record(h, int64(500*time.Microsecond+max(0, stall-time.Duration(i)*time.Millisecond)))
	}
	return Sample{Workload: Versus, Variant: deliveryRow(1000), System: system, Size: kib, Round: round,
		Latency: poolableQuantiles(h), Pauses: p}
}

func TestPauses_ExplainOnlyAStallThatTheProbeShared(t *testing.T) {
	const stall = 200 * time.Millisecond
	for name, tt := range map[string]struct {
		pauses *Pauses
		want   string
	}{
		"the probe's clock jumps":       {probed(t, scriptedSleep{paused: stall}), "pauses 16.6%"},
		"the broker alone stops":        {probed(t), ""},
		"the broker occupies every CPU": {probed(t, scriptedSleep{queued: stall}), ""},
		"short pauses take as much time": {
			probed(t, slices.Repeat([]scriptedSleep{{paused: stall / 20}}, 20)...), "noisy 16.1%"},
		"a short pause is rare": {probed(t, scriptedSleep{paused: stall / 40}), ""},
		"nothing watched":       {nil, ""},
	} {
		for _, system := range []string{floorName, mortardName, franzSystem, kafkaSystem, rocketSystem} {
			line := latencyLines(groups([]Sample{stalledTurn(system, 1, stall, tt.pauses)}))[0]
			if got := line.remark(); got != tt.want {
				t.Errorf("%s, %s: the remark is %q, want %q", name, system, got, tt.want)
			}
			if got := line.At(99); math.Abs(got-190_500) > 1000 {
				t.Errorf("%s, %s: p99 is %.0f µs, which is not the raw figure", name, system, got)
			}
		}
	}
}

func TestSteal_MarksALineAsNoisy(t *testing.T) {
	for name, tt := range map[string]struct {
		turns []CPUSplit
		want  string
	}{
		"a quiet host":            {[]CPUSplit{{BrokerUser: 20, Idle: 20, Stolen: 0.1}}, ""},
		"one turn is disturbed":   {[]CPUSplit{{BrokerUser: 19, Stolen: 1}, {BrokerUser: 20}}, "noisy 2.5%"},
		"idle CPUs do not dilute": {[]CPUSplit{{BrokerUser: 19, Idle: 1260, Stolen: 1}}, "noisy 5.0%"},
		"a tick in a short turn":  {[]CPUSplit{{BrokerUser: 0.2, Idle: 2, Stolen: 0.01}}, ""},
	} {
		var samples []Sample
		for i, cpu := range tt.turns {
			s := stalledTurn(kafkaSystem, i+1, 200*time.Millisecond, probed(t))
			s.CPU = &cpu
			samples = append(samples, s)
		}
		if got := latencyLines(groups(samples))[0].remark(); got != tt.want {
			t.Errorf("%s: the remark is %q, want %q", name, got, tt.want)
		}
	}
}

func TestPauses_IdealP99MatchesASimulatedServer(t *testing.T) {
	const step = 10 // µs between messages
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		p, waits := Pauses{Seconds: 1}, make([]float64, 0, 1e6/step)
		for range random.IntN(30) {
			length := float64(step * (100 + random.IntN(2000)))
			p.Lengths = append(p.Lengths, length)
			for wait := length; wait > 0; wait -= step {
				waits = append(waits, wait)
			}
		}
		waits = waits[:cap(waits)] // the other messages do not wait
		slices.Sort(waits)
		if got, want := p.idealP99(), waits[len(waits)*99/100]; math.Abs(got-want) > 2*step {
			t.Errorf("seed %d: got %.0f µs, want %.0f", seed, got, want)
		}
	}
}

func TestComparison_ClaimsNoLeadOverAPausedTail(t *testing.T) {
	const stall = 200 * time.Millisecond
	paused := probed(t, scriptedSleep{paused: stall})
	noisy := probed(t, slices.Repeat([]scriptedSleep{{paused: stall / 20}}, 20)...)
	for want, theirs := range map[string]*Pauses{better: probed(t), pausesText: paused, noisyText: noisy} {
		var samples []Sample
		for round := 1; round <= leastPairs; round++ {
			samples = append(samples, stalledTurn(mortardName, round, 0, probed(t)),
				stalledTurn(kafkaSystem, round, stall, theirs))
		}
		wantAll(t, ratiosOnly(againstKafka.table(groups(samples))).Markdown(), "p99 ms | 0.00 (0.00-0.00) | "+want)
	}
}

func needSchedstat(t *testing.T) {
	t.Helper()
	if _, err := os.Stat(schedstatPath); err != nil {
		t.Skip("the kernel has no scheduler statistics:", err)
	}
}

func TestPauseProbe_RecordsAStopOfItsProcess(t *testing.T) {
	needSchedstat(t)
	const length = 200 * time.Millisecond
	// The probe misses a stop that falls between two sleeps.
	for range 20 {
		probe, err := startProbe(t.Context(), probeKind)
		if err != nil {
			t.Fatal(err)
		}
		stall(probe.cmd.Process.Pid, 25*probeSleep, length)()
		var p Pauses
		err = probe.stop(&p)
		if err != nil {
			t.Fatal(err)
		}
		if p.explain(float64(length.Microseconds())) {
			return
		}
	}
	t.Error("the probe recorded none of 20 stops")
}

// stallingClient stops a broker for a while, once the timed part of a job has completed a message.
type stallingClient struct {
	load.Client
	pid    int
	length time.Duration
}

func (c stallingClient) Run(ctx context.Context, job load.Job, progress *atomic.Uint64) (load.Result, error) {
	meter := job.Meter
	job.Meter = func(timed func() error) error {
		return meter(func() error {
			before, result := progress.Load(), make(chan error, 1)
			go func() { result <- timed() }()
			for progress.Load() == before && len(result) == 0 {
				time.Sleep(time.Millisecond)
			}
			stall(c.pid, 0, c.length)()
			return <-result
		})
	}
	return c.Client.Run(ctx, job, progress)
}

func TestVersus_ABrokerStallIsNotAttributedToTheMachine(t *testing.T) {
	needSchedstat(t)
	const length = 1500 * time.Millisecond
	cfg := briefVersus(t, deliveryRow(1000))
	cfg.Versus.Systems, cfg.Versus.WarmupLimit, cfg.Versus.Duration = []string{mortardName}, 0, length
	a, st := newTestArena(t, cfg), cfg.steps()[0]
	st.trial = func(ctx context.Context, e *entrant, s *Sample) error {
		stalling := *e
		stalling.client = stallingClient{e.client, e.host.pids()[0], length}
		return onNewTopic(ctx, &stalling, s)
	}
	a.runRow(t.Context(), st, false)
	lines := latencyLines(groups(a.samples))
	if len(lines) != 2 {
		t.Fatalf("got %d latencies and %v", len(lines), a.errs)
	}
	for _, l := range lines {
		if l.At(99) < 0.5*float64(length.Microseconds()) || l.pauses.Seconds == 0 || l.paused() {
			t.Errorf("%s: p99 is %.0f µs, with the remark %q and %+v", l.Until, l.At(99), l.remark(), l.pauses)
		}
	}
}

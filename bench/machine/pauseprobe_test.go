package machine

import (
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"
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

func TestPauseProbe_RecordsAStopOfItsProcess(t *testing.T) {
	if _, err := os.Stat(schedstatPath); err != nil {
		t.Skip("the kernel has no scheduler statistics:", err)
	}
	const length = 200 * time.Millisecond
	// The probe misses a stop that falls between two sleeps.
	for range 20 {
		probe, err := startProbe(t.Context(), PauseProbeRole, "")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * probeSleep)
		probe.cmd.Process.Signal(syscall.SIGSTOP)
		time.Sleep(length)
		probe.cmd.Process.Signal(syscall.SIGCONT)
		var p Pauses
		err = probe.stop(&p)
		if err != nil {
			t.Fatal(err)
		}
		if p.Explain(float64(length.Microseconds())) {
			return
		}
	}
	t.Error("the probe recorded none of 20 stops")
}

func TestRecordPauses_LeavesOutWaitsForACPU(t *testing.T) {
	const long = 200 * time.Millisecond
	clock := &scriptedClock{sleeps: []scriptedSleep{{}, {paused: long}, {queued: long}, {paused: longPause / 2}}}
	p, err := recordPauses(clock, func() bool { return len(clock.sleeps) == 0 })
	watched := 4*probeSleep + 2*long + longPause/2
	if err != nil || !slices.Equal(p.Lengths, []float64{200_000}) || math.Abs(p.Seconds-watched.Seconds()) > 1e-9 {
		t.Errorf("got %+v and %v", p, err)
	}
}

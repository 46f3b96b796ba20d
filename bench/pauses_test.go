package bench

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// probed returns what the probe records of a second of punctual sleeps, and then a sleep with each pause.
func probed(pauses ...time.Duration) *Pauses {
	const sleep = 2 * time.Millisecond
	p := &Pauses{Seconds: 1}
	for _, pause := range pauses {
		p.Seconds += (sleep + pause).Seconds()
		p.Lengths = append(p.Lengths, float64(pause.Microseconds()))
	}
	return p
}

// stalledTurn returns a turn of 1,000 deliveries in a second. They take 500 µs, and also wait for the end of a stall.
func stalledTurn(system string, round int, stall time.Duration, p *Pauses) Sample {
	h := load.NewHistogram()
	for i := range 1000 {
		load.Record(h, 500*time.Microsecond+max(0, stall-time.Duration(i)*time.Millisecond))
	}
	return Sample{Row: DeliveryRow(1000), System: system, Size: 1024, Round: round,
		Latency: PoolableQuantiles(h), Pauses: p}
}

func TestPauses_ExplainOnlyAStallThatTheProbeShared(t *testing.T) {
	const stall = 200 * time.Millisecond
	for name, tt := range map[string]struct {
		pauses *Pauses
		want   string
	}{
		"the probe's clock jumps": {probed(stall), "pauses 16.6%"},
		"the broker alone stops":  {probed(), ""},
		"short pauses take as much time": {
			probed(slices.Repeat([]time.Duration{stall / 20}, 20)...), "noisy 16.1%"},
		"a short pause is rare": {probed(stall / 40), ""},
		"nothing watched":       {nil, ""},
	} {
		for _, system := range []string{Floor, Mortard, Franz, Kafka, RocketMQ} {
			line := latencyLines(Groups([]Sample{stalledTurn(system, 1, stall, tt.pauses)}))[0]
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
			s := stalledTurn(Kafka, i+1, 200*time.Millisecond, probed())
			s.CPU = &cpu
			samples = append(samples, s)
		}
		if got := latencyLines(Groups(samples))[0].remark(); got != tt.want {
			t.Errorf("%s: the remark is %q, want %q", name, got, tt.want)
		}
	}
}

func TestComparison_ClaimsNoLeadOverAPausedTail(t *testing.T) {
	const stall = 200 * time.Millisecond
	paused := probed(stall)
	noisy := probed(slices.Repeat([]time.Duration{stall / 20}, 20)...)
	for want, theirs := range map[string]*Pauses{better: probed(), PausesText: paused, noisyText: noisy} {
		var samples []Sample
		for round := 1; round <= LeastPairs; round++ {
			samples = append(samples, stalledTurn(Mortard, round, 0, probed()),
				stalledTurn(Kafka, round, stall, theirs))
		}
		wantAll(t, ratiosOnly(againstKafka.table(Groups(samples))).Markdown(), "p99 ms | 0.00 (0.00-0.00) | "+want)
	}
}

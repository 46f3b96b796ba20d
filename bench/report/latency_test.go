package report

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// probed returns what the probe records of a second of punctual sleeps, and then a sleep with each pause.
func probed(pauses ...time.Duration) *machine.Pauses {
	const sleep = 2 * time.Millisecond
	p := &machine.Pauses{Seconds: 1}
	for _, pause := range pauses {
		p.Seconds += (sleep + pause).Seconds()
		p.Lengths = append(p.Lengths, float64(pause.Microseconds()))
	}
	return p
}

// stalledTurn returns a turn of 1,000 deliveries in a second. They take 500 µs, and also wait for the end of a stall.
func stalledTurn(system string, round int, stall time.Duration, p *machine.Pauses) results.Sample {
	h := load.NewHistogram()
	for i := range 1000 {
		load.Record(h, 500*time.Microsecond+max(0, stall-time.Duration(i)*time.Millisecond))
	}
	return results.Sample{Row: rows.DeliveryRow(1000), System: system, Size: 1024, Round: round,
		Latency: results.PoolableQuantiles(h), Pauses: p}
}

func TestPauses_ExplainOnlyAStallThatTheProbeShared(t *testing.T) {
	const stall = 200 * time.Millisecond
	for name, tt := range map[string]struct {
		pauses *machine.Pauses
		want   string
	}{
		"the probe's clock jumps": {probed(stall), "pauses 16.6%"},
		"the broker alone stops":  {probed(), ""},
		"short pauses take as much time": {
			probed(slices.Repeat([]time.Duration{stall / 20}, 20)...), "noisy 16.1%"},
		"a short pause is rare": {probed(stall / 40), ""},
		"nothing watched":       {nil, ""},
	} {
		for _, system := range []string{systems.Floor, systems.Mortard, systems.Franz, systems.Kafka, systems.RocketMQ} {
			line := latencyLines(results.Groups([]results.Sample{stalledTurn(system, 1, stall, tt.pauses)}))[0]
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
		turns []results.CPUSplit
		want  string
	}{
		"a quiet host":            {[]results.CPUSplit{{BrokerUser: 20, Idle: 20, Stolen: 0.1}}, ""},
		"one turn is disturbed":   {[]results.CPUSplit{{BrokerUser: 19, Stolen: 1}, {BrokerUser: 20}}, "noisy 2.5%"},
		"idle CPUs do not dilute": {[]results.CPUSplit{{BrokerUser: 19, Idle: 1260, Stolen: 1}}, "noisy 5.0%"},
		"a tick in a short turn":  {[]results.CPUSplit{{BrokerUser: 0.2, Idle: 2, Stolen: 0.01}}, ""},
	} {
		var samples []results.Sample
		for i, cpu := range tt.turns {
			s := stalledTurn(systems.Kafka, i+1, 200*time.Millisecond, probed())
			s.CPU = &cpu
			samples = append(samples, s)
		}
		if got := latencyLines(results.Groups(samples))[0].remark(); got != tt.want {
			t.Errorf("%s: the remark is %q, want %q", name, got, tt.want)
		}
	}
}

func TestComparison_ClaimsNoLeadOverAPausedTail(t *testing.T) {
	const stall = 200 * time.Millisecond
	paused := probed(stall)
	noisy := probed(slices.Repeat([]time.Duration{stall / 20}, 20)...)
	for want, theirs := range map[string]*machine.Pauses{better: probed(), results.PausesText: paused, noisyText: noisy} {
		var samples []results.Sample
		for round := 1; round <= rows.LeastPairs; round++ {
			samples = append(samples, stalledTurn(systems.Mortard, round, 0, probed()),
				stalledTurn(systems.Kafka, round, stall, theirs))
		}
		wantAll(t, ratiosOnly(againstKafka.table(results.Groups(samples))).Markdown(), "p99 ms | 0.00 (0.00-0.00) | "+want)
	}
}

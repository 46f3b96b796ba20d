package report

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// longRun returns turns of 20,000 messages in tail-1000. In the first, a tenth of the messages take 100 times as long.
func longRun(rounds int) (samples []results.Sample) {
	for system, usual := range map[string]time.Duration{systems.Franz: time.Millisecond,
		systems.KafkaFlush: 2 * time.Millisecond, systems.Kafka: time.Millisecond / 2} {
		for round := 1; round <= rounds; round++ {
			h, responses := load.NewHistogram(), load.NewHistogram()
			for i := range 20_000 {
				load.Record(responses, usual/2)
				if round == 1 && i%10 == 0 {
					load.Record(h, 100*usual)
				} else {
					load.Record(h, usual)
				}
			}
			s := results.Sample{Row: "tail-1000", System: system, Size: 1024, Round: round,
				PublishLatency: results.PoolableQuantiles(responses),
				Latency:        results.PoolableQuantiles(h), Pauses: probed(), BusyDisk: system == systems.Kafka && round == 2}
			if system == systems.KafkaFlush && round == 1 {
				s.Pauses = probed(200 * time.Millisecond)
			}
			samples = append(samples, s)
		}
	}
	return samples
}

const tailPage = "<!-- begin tail -->\n<!-- end tail -->\n" +
	"<!-- begin tail-publish -->\n<!-- end tail-publish -->\n<!-- begin kafka -->\nthe short run\n<!-- end kafka -->\n"

func TestUpdatePage_PoolsTheTurnsOfTheLongRun(t *testing.T) {
	page := updated(t, "perf.md", tailPage, longRun(rows.TailTurns))
	t.Log(page)
	// The median of the turns' p99s would be 1 ms.
	wantAll(t, section(page, "tail"), "| MortarMQ, franz-go | 1.00 | 100 | 100 | 100 | 100 |  |",
		"| 200 | pauses 3.8% |", "| busy disk |", pausesNote, "5 turns and 100,000 messages", "Commit `abc`",
		"| p50 ms | 0.50 (0.50-0.50) | better |", "| p50 ms | 2.00 (2.00-2.00) | worse |")
	wantAll(t, section(page, "tail-publish"), "| MortarMQ, franz-go | 0.50 | 0.50 | 0.50 | 0.50 | 0.50 |")
	wantAll(t, section(page, "kafka"), "the short run")
}

func TestUpdatePage_MarksABrokerThatWasNotWarm(t *testing.T) {
	samples := longRun(rows.TailTurns)
	for i := range samples {
		samples[i].Unsteady = samples[i].System == systems.Kafka
	}
	page := updated(t, "perf.md", tailPage, samples)
	wantAll(t, section(page, "tail"), "| 50.0 | not warm, busy disk |", coldNote)
}

func TestUpdatePage_RefusesAShortenedLongRun(t *testing.T) {
	path := tempPage(t, "perf.md", tailPage)
	err := UpdatePage(path, &results.Environment{}, longRun(rows.TailTurns-1))
	if err == nil || !strings.Contains(err.Error(), "4 turns and 80,000 messages") || readText(t, path) != tailPage {
		t.Errorf("got %v and the page %q", err, readText(t, path))
	}
}

func TestLatencyLines_ResultsWithoutHistogramsKeepTheirMedians(t *testing.T) {
	samples := delivered(1000, systems.Mortard, 2, 0)
	samples[0].Latency = delivered(1000, systems.Mortard, 90, 0)[0].Latency
	if l := latencyLines(results.Groups(samples))[0]; l.At(99) != 2000 || l.Max != 180_000 || l.remark() != "" {
		t.Errorf("got %+v", l)
	}
}

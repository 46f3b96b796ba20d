package report

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestUpdatePage_SaysWhichQueuesFlush(t *testing.T) {
	const row = "queues-work-64"
	cold := rates(row, systems.KafkaShareFlush, 4, 5, 6)
	cold[0].Unsteady = true
	samples := slices.Concat(rates(row, systems.Mortard, 10, 20, 90), rates(row, systems.NSQFlush, 1, 2, 3), cold)
	page := updated(t, "perf.md", pageWith("queues"), samples)
	wantAll(t, page, "| MortarMQ | yes | - | - | - | - | 20,000 |",
		"| Kafka, flushing | yes | - | - | - | - | 5,000 (not warm) |",
		"| NSQ, flushing after | no | - | - | - | - | 2,000 |")
	if strings.Contains(page, "NATS") {
		t.Errorf("a system that did not run has a line:\n%s", page)
	}
	err := UpdatePage(tempPage(t, "perf.md", pageWith("queues")), &results.Environment{}, samples[1:])
	if err == nil || !strings.Contains(err.Error(), "has 2 turns") {
		t.Errorf("a short run got %v", err)
	}
}

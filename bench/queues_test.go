package bench

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func checkQueues(t *testing.T, names ...string) {
	cfg := briefConfig(t, rows.InSet(rows.QueuesSet)...)
	cfg.Systems, cfg.Required, cfg.WarmupLimit = names, names, 0
	samples := checkRun(t, cfg)
	if want := len(cfg.Rows) * len(names); len(samples) != want {
		t.Fatalf("got %d samples, want %d", len(samples), want)
	}
	for _, s := range samples {
		if s.MsgsPerSec <= 0 || (s.Latency == nil) != strings.HasPrefix(s.Row, "queues-work-") {
			t.Errorf("%s in %s: %v messages a second, latency %v", s.System, s.Row, s.MsgsPerSec, s.Latency)
		}
	}
}

func TestQueues_HaveTheirFigures(t *testing.T) { checkQueues(t, systems.Mortard, systems.Share) }

func TestQueues_RealPeers(t *testing.T) {
	if os.Getenv("MORTARMQ_PEER_TESTS") == "" {
		t.Skip("starts Kafka, NATS, NSQ and RocketMQ; MORTARMQ_PEER_TESTS=1 runs it")
	}
	checkQueues(t, rows.QueueSystems...)
}

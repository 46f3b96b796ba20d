package bench

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/pprof/profile"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestRun_GoClientWorkloadsOnARealBroker(t *testing.T) {
	binary, err := harness.BuildMortard(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Mortard, cfg.Dir, cfg.Out, cfg.lockPath = binary, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "lock")
	cfg.Workloads = []string{"text", "fan-out", "backlog", "quiet-topic"}
	cfg.Rounds, cfg.Duration, cfg.Warmup, cfg.CatchupMessages = 1, 20*time.Millisecond, 0, 1000
	cfg.JournalFileBytes, cfg.JournalMultiple = 4<<20, 0.1
	samples, err := Run(t.Context(), &cfg, io.Discard)
	if err != nil || len(samples) != 8 {
		t.Fatalf("%d samples, want 8: %v", len(samples), err)
	}
	for _, s := range samples {
		unit := map[string]uint64{"text": 1, "fan-out": fanOutGroups, "backlog": 1000, "quiet-topic": 20}[s.Workload]
		if s.Messages == 0 || s.Messages%unit != 0 {
			t.Errorf("%s counted %d messages, want a multiple of %d", s.Name(), s.Messages, unit)
		}
	}
	if plain, zstd := samples[0].PerMessage[journalBytesName], samples[1].PerMessage[journalBytesName]; plain < kib || zstd >= plain {
		t.Errorf("%.0f journal bytes per message uncompressed and %.0f with zstd", plain, zstd)
	}
}

func TestRunner_TargetsSelectBinaryAndSettings(t *testing.T) {
	cfg := &Config{Mortard: "new", Release: "old", Workloads: []string{"backlog"}}
	var got []string
	for _, c := range cfg.cases() {
		r := &runner{cfg: cfg, target: c.target}
		got = append(got, fmt.Sprintf("%s %s %v", c.system, r.binary(), r.config()["sendfile"]))
	}
	if want := strings.Repeat("mortard new <nil>, release old <nil>, ", 2) + "mortard new <nil>, mortard new false"; strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestGoals_TheReleaseIsNotAPeer(t *testing.T) {
	sample := func(workload, system string, rate float64) Sample {
		return Sample{Workload: workload, System: system, Durable: true, Size: 100, Round: 1, MsgsPerSec: rate}
	}
	table := measuredGoals(groups([]Sample{sample("batch", mortardName, 1000), sample("batch", releaseName, 500),
		sample("batch", "redis-always", 100), sample("publish", "redis-always", 250)}), dataPathGoals())
	for _, want := range []string{"100B / release | 2.00 | >= 3 | missed", "best durable peer | 4.00 | >= 3 | met"} {
		if !strings.Contains(table, want) {
			t.Errorf("%q is missing in:\n%s", want, table)
		}
	}
}

func TestSerialPercent_CountsTheCoordinatorsLoop(t *testing.T) {
	var p profile.Profile
	for name, n := range map[string]int64{"engine/coord.(*Coordinator).Run": 1, "engine/coord.(*Coordinator).runTurn": 2, "engine.(*shard).turn": 7} {
		p.Sample = append(p.Sample, &profile.Sample{Value: []int64{n}, Location: []*profile.Location{{Line: []profile.Line{{Function: &profile.Function{Name: name}}}}}})
	}
	if got := serialPercent(&p); got != 30 {
		t.Errorf("got %v%%, want 30%%", got)
	}
}

// measuredGoals has those of the goals that were measured.
func measuredGoals(list []*group, goals []goal) (table string) {
	for _, g := range goals {
		if v, ok := g.spread(list); ok {
			table += strings.Join(g.row(v), " | ") + "\n"
		}
	}
	return table
}

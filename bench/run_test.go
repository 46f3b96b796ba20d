package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestMain(m *testing.M) {
	ServeAsChild()
	m.Run()
}

func TestRun_AMissingSystemIsReportedBeforeAnythingIsMeasured(t *testing.T) {
	cfg := briefConfig(t, rows.LargeRow)
	cfg.Base, cfg.Systems, cfg.Required = "", []string{systems.Mortard, systems.Base}, []string{systems.Base}
	samples, err := Run(t.Context(), cfg, io.Discard)
	if len(samples) > 0 || err == nil || !strings.Contains(err.Error(), "release: no --base was given") {
		t.Errorf("got %d samples and %v", len(samples), err)
	}
}

func TestRun_TakesProfilesInATurnOfTheirOwn(t *testing.T) {
	cfg := briefConfig(t, rows.SingleRow)
	cfg.Systems, cfg.WarmupLimit, cfg.Profile = []string{systems.Mortard}, 0, true
	if samples := checkRun(t, cfg); len(samples) != 1 {
		t.Errorf("got %d samples, want only that of the turn without profiles", len(samples))
	}
	for _, name := range []string{"profiles.md", "single-1k-mortard-cpu.pprof", "single-1k-mortard-client-cpu.pprof"} {
		if info, err := os.Stat(filepath.Join(cfg.Out, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s is missing or empty: %v", name, err)
		}
	}
}

func TestConfig_ReportsEveryProblem(t *testing.T) {
	c := DefaultConfig()
	c.Rounds, c.Rows, c.Peers, c.BacklogBytes = -1, []string{"nonsense"}, []string{"pulsar"}, 1
	wantInText(t, fmt.Sprint(c.Validate()), "rounds is -1", `unknown row "nonsense"`, `unknown peer "pulsar"`,
		"backlog-bytes is 1", "no mortard binary")
	c = DefaultConfig()
	c.Mortard = "mortard"
	if err := c.Validate(); err != nil {
		t.Errorf("the defaults are refused: %v", err)
	}
}

func TestRun_LeavesNothingBehindWhenInterrupted(t *testing.T) {
	cfg := briefConfig(t, rows.LargeRow, rows.SingleRow)
	cfg.WarmupLimit, cfg.Base = 0, ""
	ctx, interrupt := context.WithCancel(t.Context())
	cfg.Checkpoint = func([]results.Sample) { interrupt() }
	before := children()
	samples, err := Run(ctx, cfg, t.Output())
	left, _ := filepath.Glob(filepath.Join(cfg.Dir, "*"))
	if !errors.Is(err, context.Canceled) || len(samples) != 2 || len(left) > 0 || children() > before {
		t.Errorf("got %d samples, %v, the files %v and %d processes", len(samples), err, left, children()-before)
	}
}

func TestWatchFreeSpace_EndsTheRunBeforeTheDiskIsFull(t *testing.T) {
	var checks atomic.Int64
	ctx, stop := watchFreeSpace(t.Context(), "/data", func(string) (int64, error) {
		return reserveBytes + 2 - checks.Add(1), nil
	})
	defer stop()
	<-ctx.Done()
	wantInText(t, context.Cause(ctx).Error(), "nearly full: /data had 511 MiB left", "DIR=")
}

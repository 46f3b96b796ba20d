// Command mortarbench measures mortard against the floor, an earlier build and other brokers. See package bench.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/mortarmq/mortarmq/bench"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/report"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

func main() {
	bench.ServeAsChild()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	switch err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); {
	case err == nil:
	case ctx.Err() != nil:
		fmt.Fprintln(os.Stderr, "mortarbench: interrupted; the brokers are stopped and their data is removed")
		os.Exit(1)
	default:
		fmt.Fprintln(os.Stderr, "mortarbench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	cfg, err := parse(args, stdout)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := check(*cfg); err != nil {
		return err
	}
	builds, err := os.MkdirTemp("", "mortarmq-builds-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(builds)
	if err := buildBrokers(ctx, cfg, builds, stderr); err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.Out, 0o755); err != nil {
		return err
	}
	if cfg.Dir == "" {
		cfg.Dir = os.TempDir()
		if machine.InMemory(cfg.Dir) {
			cfg.Dir = cfg.Out
		}
	}
	if len(cfg.Peers) > 0 {
		fmt.Fprintln(stderr, "preparing; the first run downloads the other brokers")
	}
	env := bench.ReadEnvironment(cfg)
	fmt.Fprintf(stderr, "%d CPUs (%s), data in %s: %s\n", env.CPUs, env.CPU, cfg.Dir, env.FileSystem)
	if machine.InMemory(cfg.Dir) && !cfg.InMemory {
		warning := "warning: " + cfg.Dir + " is in memory (tmpfs), so nothing is flushed: choose a disk with DIR="
		fmt.Fprintln(stderr, warning)
		defer fmt.Fprintln(stderr, warning) // again below the tables
	}
	for _, reason := range env.Skipped {
		fmt.Fprintln(stderr, "not measured:", reason)
	}
	if expected := cfg.SteadyTime(); expected > 0 {
		fmt.Fprintf(stderr, "the steady rows take about %.0f min\n", math.Ceil(expected.Minutes()))
	}
	return measure(ctx, cfg, env, stdout, stderr)
}

// check reports wrong settings before anything is built or created.
func check(cfg bench.Config) error {
	if info, err := os.Stat(cmp.Or(cfg.Dir, ".")); err != nil || !info.IsDir() {
		return fmt.Errorf("--dir: %s is not a directory: create it on the disk to measure", cfg.Dir)
	}
	cfg.Mortard = cmp.Or(cfg.Mortard, "to be built")
	return cfg.Validate()
}

func measure(ctx context.Context, cfg *bench.Config, env *results.Environment, stdout, stderr io.Writer) error {
	log, err := os.Create(filepath.Join(cfg.Out, "progress.log"))
	if err != nil {
		return err
	}
	defer log.Close()                                        // the results do not depend on it
	slog.SetDefault(slog.New(slog.NewTextHandler(log, nil))) // the Go client's warnings
	fmt.Fprintln(stderr, "measuring; progress is in", log.Name())
	status := &statusLine{w: io.Discard}
	if width := terminalWidth(stderr); width > 0 {
		status = &statusLine{w: stderr, width: width - 1}
	}
	// The files survive a run that is killed. The last call of writeReport returns any lasting error.
	cfg.Checkpoint = func(samples []results.Sample) { _ = writeReport(cfg, env, samples, io.Discard) }
	samples, runErr := bench.Run(ctx, cfg, io.MultiWriter(log, status))
	status.clear()
	if len(samples) == 0 {
		return cmp.Or(runErr, errors.New("nothing was measured; see "+log.Name()))
	}
	// What was measured before an error is worth keeping.
	return errors.Join(runErr, writeReport(cfg, env, samples, stdout))
}

// writeReport writes the results' files and prints a summary.
func writeReport(cfg *bench.Config, env *results.Environment, samples []results.Sample, stdout io.Writer) error {
	html := filepath.Join(cfg.Out, benchreport.PageFile)
	err := errors.Join(
		report.WriteCharts(cfg.Out, samples),
		writeFile(filepath.Join(cfg.Out, "results.jsonl"),
			func(w io.Writer) error { return results.WriteJSONLines(w, env, samples) }),
		writeFile(html, func(w io.Writer) error { return report.WriteHTML(w, env, samples) }),
		writeFile(filepath.Join(cfg.Out, "table.txt"), func(w io.Writer) error {
			fmt.Fprintf(w, "%v\n\n", env)
			return report.WriteTable(w, samples)
		}))
	fmt.Fprintln(stdout)
	err = errors.Join(err, report.WriteSummary(stdout, samples))
	if profiles, _ := filepath.Glob(filepath.Join(cfg.Out, "*-cpu.pprof")); len(profiles) > 0 {
		fmt.Fprintf(stdout, "\nCPU profiles (%s has the other kinds)\n", filepath.Join(cfg.Out, "profiles.md"))
		for _, file := range profiles {
			fmt.Fprintln(stdout, "  go tool pprof -http=:", file)
		}
	}
	fmt.Fprintf(stdout, "\nReport: %s\n", html)
	return err
}

func writeFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

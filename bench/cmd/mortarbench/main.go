// Command mortarbench measures mortard against the limits of the machine it runs on and against other brokers; see package
// bench for the method.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == bench.EchoArg {
		kind := ""
		if len(os.Args) > 2 {
			kind = os.Args[2]
		}
		if err := bench.RunEchoServer(kind); err != nil {
			fmt.Fprintln(os.Stderr, "mortarbench:", err)
			os.Exit(1)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout, os.Stderr); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			os.Exit(2)
		}
		fmt.Fprintln(os.Stderr, "mortarbench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	cfg, err := parse(args, stderr)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.Out, 0o755); err != nil {
		return err
	}
	if cfg.Mortard == "" {
		fmt.Fprintln(stderr, "building mortard")
		if cfg.Mortard, err = harness.BuildMortard(cfg.Out, false); err != nil {
			return err
		}
	}
	if err := cfg.Validate(); err != nil {
		return err
	}
	if slices.Contains(cfg.Workloads, bench.Versus) {
		fmt.Fprintln(stderr, "preparing; the first run downloads the Java brokers")
	}
	env := bench.ReadEnvironment(cfg)
	if kind, _, _ := strings.Cut(env.FileSystem, " "); (kind == "tmpfs" || kind == "ramfs") && !cfg.InMemory {
		return fmt.Errorf("%s is in memory (%s), where nothing is durable: name a directory on a disk with --dir, or add --in-memory", cfg.Dir, env.FileSystem)
	}
	for _, reason := range env.Skipped {
		fmt.Fprintln(stderr, "not measured:", reason)
	}
	log, err := os.Create(filepath.Join(cfg.Out, "progress.log"))
	if err != nil {
		return err
	}
	defer log.Close() // the results do not depend on it
	fmt.Fprintln(stderr, "measuring; progress is in", log.Name())
	status := &statusLine{w: io.Discard}
	if width := terminalWidth(stderr); width > 0 {
		status = &statusLine{w: stderr, width: width - 1}
	}
	// The files survive a run that is killed. The last call of report returns any lasting error.
	cfg.Checkpoint = func(samples []bench.Sample) { _ = report(cfg, env, samples, io.Discard) }
	samples, runErr := bench.Run(ctx, cfg, io.MultiWriter(log, status))
	status.clear()
	if len(samples) == 0 {
		return cmp.Or(runErr, errors.New("nothing was measured; see "+log.Name()))
	}
	return errors.Join(runErr, report(cfg, env, samples, stdout)) // what was measured before an error is worth keeping
}

// report writes the results' files and prints a summary.
func report(cfg *bench.Config, env *bench.Environment, samples []bench.Sample, stdout io.Writer) error {
	html := filepath.Join(cfg.Out, "report.html")
	err := errors.Join(
		writeFile(filepath.Join(cfg.Out, "results.jsonl"),
			func(w io.Writer) error { return bench.WriteJSONLines(w, env, samples) }),
		writeFile(html, func(w io.Writer) error { return bench.WriteHTML(w, env, samples) }),
		writeFile(filepath.Join(cfg.Out, "table.txt"), func(w io.Writer) error {
			fmt.Fprintf(w, "%v\n\n", env)
			return bench.WriteTable(w, samples)
		}))
	if terminalWidth(stdout) == 0 && !slices.Contains(cfg.Workloads, bench.Versus) {
		return errors.Join(err, bench.WriteTable(stdout, samples)) // scripts read these tables from a pipe
	}
	err = errors.Join(err, bench.WriteSummary(stdout, samples))
	fmt.Fprintf(stdout, "Report: %s\n", html)
	return err
}

func writeFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func parse(args []string, stderr io.Writer) (*bench.Config, error) {
	cfg := bench.DefaultConfig()
	// --quick and --peers change defaults, so they have to be known before the other flags are read.
	for _, a := range args {
		if name, _, _ := strings.Cut(strings.TrimLeft(a, "-"), "="); strings.HasPrefix(a, "-") && name == "peers" {
			cfg.Compare()
		}
	}
	for _, a := range args {
		if a == "-quick" || a == "--quick" {
			cfg.Quick()
		}
	}
	fs := flag.NewFlagSet("mortarbench", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.Bool("quick", false, "short runs; the default workload then leaves out RocketMQ")
	var chosen selection
	fs.StringVar(&chosen.peers, "peers", "", "other brokers, separated by commas: kafka, rocketmq (both by default, if "+
		"Java is installed), nats, nsq, redis, rabbitmq, all, none, or configurations: "+strings.Join(peerNames(), ", "))
	fs.StringVar(&chosen.workloads, "workloads", bench.Versus, "workloads to run, separated by commas: "+
		strings.Join(bench.Workloads, ",")+", or alone for all but versus, absence and mixed")
	fs.StringVar(&chosen.rows, "rows", "", "rows of versus to run, separated by commas: all, deployed, or some of "+
		strings.Join(bench.VersusRows(), ","))
	fs.StringVar(&chosen.systems, "systems", "", "systems of versus to run, separated by commas: all, or some of "+
		strings.Join(bench.VersusSystems(), ","))
	fs.DurationVar(&cfg.Versus.WarmupLimit, "warmup-limit", cfg.Versus.WarmupLimit,
		"longest warm-up of a broker for one kind of load in versus")
	fs.Int64Var(&cfg.Versus.BacklogBytes, "backlog-bytes", cfg.Versus.BacklogBytes, "payload of a backlog in versus")
	fs.IntVar(&cfg.Versus.HeapMiB, "jvm-heap-mib", 0,
		"heap of each Java broker (default: a twelfth of the memory, 1 to 6 GiB)")
	set := fs.String("set", "", "additional mortard settings: key=value,key=value")
	numbers(fs, "sizes", &cfg.Sizes, "value sizes of the publish runs in bytes")
	numbers(fs, "other-sizes", &cfg.OtherSizes, "value sizes of the producers, publish-sync and end-to-end runs")
	numbers(fs, "cluster-sizes", &cfg.ClusterSizes, "value sizes of the pipelined cluster runs")
	numbers(fs, "partition-sizes", &cfg.PartitionSizes, "value sizes of the partitions runs")
	numbers(fs, "partitions", &cfg.Partitions, "partition counts of the partitions runs")
	numbers(fs, "members", &cfg.Members, "group sizes of the end-to-end runs")
	numbers(fs, "restart-bytes", &cfg.RestartBytes, "bytes stored before restarts, a run for each")
	fs.StringVar(&cfg.Mortard, "mortard", "", "the broker's binary (default: build it)")
	fs.StringVar(&cfg.Release, "release", "", "binary of an earlier mortard to compare with")
	fs.StringVar(&cfg.Model, "model", "", "binary of a mortard built with the tag modeldisk, for the model rows")
	fs.StringVar(&cfg.Dir, "dir", os.TempDir(), "parent of the data directories; selects the device to measure")
	fs.BoolVar(&cfg.InMemory, "in-memory", false, "allow a --dir on tmpfs, to measure without a disk")
	fs.StringVar(&cfg.Out, "out", "", "directory for results (default: bench-results/<time>)")
	fs.StringVar(&cfg.Cache, "cache", cfg.Cache, "installation directory of bench/peers/install.sh")
	fs.IntVar(&cfg.Rounds, "rounds", cfg.Rounds, "number of repetitions of all cases; versus has 5, or 3 with --quick")
	fs.DurationVar(&cfg.Duration, "duration", cfg.Duration,
		"duration of timed runs, and the maximum for a peer; versus has 2s, or 0.7s with --quick")
	fs.DurationVar(&cfg.Warmup, "warmup", cfg.Warmup, "unmeasured warm-up before each run")
	fs.Int64Var(&cfg.AbsentBytes, "absent-bytes", cfg.AbsentBytes, "bytes that the follower misses in the absence run")
	fs.DurationVar(&cfg.MixedDuration, "mixed-duration", cfg.MixedDuration, "length of the mixed run")
	fs.Int64Var(&cfg.JournalFileBytes, "journal-file-bytes", cfg.JournalFileBytes, "size of one journal file")
	fs.IntVar(&cfg.JournalMaxFiles, "journal-max-files", cfg.JournalMaxFiles, "number of journal files, except where --other-journal-max-files applies")
	fs.IntVar(&cfg.OtherJournalMaxFiles, "other-journal-max-files", cfg.OtherJournalMaxFiles,
		"number of journal files in the stalls, catchup, partitions, restart, absence and mixed runs")
	fs.Float64Var(&cfg.JournalMultiple, "journal-multiple", cfg.JournalMultiple, "minimum data volume of a pipelined run, as a multiple of the journal's capacity")
	fs.Float64Var(&cfg.Rate, "rate", cfg.Rate, "messages per second of the end-to-end, absence and mixed runs")
	fs.IntVar(&cfg.CatchupMessages, "catchup-messages", cfg.CatchupMessages, "messages that the catchup, backlog and quiet-topic runs read")
	fs.BoolVar(&cfg.Profile, "profile", os.Getenv("PROFILE") == "1", "take profiles of the broker (also: PROFILE=1)")
	if err := fs.Parse(args); err != nil {
		return nil, err
	}
	if fs.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}
	chosen.given = map[string]bool{}
	fs.Visit(func(f *flag.Flag) { chosen.given[f.Name] = true })
	if err := chosen.apply(&cfg); err != nil {
		return nil, err
	}
	if err := parseSettings(*set, cfg.Broker); err != nil {
		return nil, err
	}
	if cfg.Out == "" {
		cfg.Out = filepath.Join("bench-results", time.Now().UTC().Format("20060102-150405"))
	}
	return &cfg, nil
}

// numbers is a flag that replaces a list of numbers.
func numbers[N int | int64](fs *flag.FlagSet, name string, list *[]N, usage string) {
	var text []string
	for _, n := range *list {
		text = append(text, fmt.Sprint(n))
	}
	fs.Func(name, usage+", separated by commas (default "+strings.Join(text, ",")+")", func(s string) error {
		*list = nil
		for _, t := range strings.Split(s, ",") {
			n, err := strconv.ParseInt(t, 10, 64)
			if err != nil {
				return fmt.Errorf("%q is not a number", t)
			}
			*list = append(*list, N(n))
		}
		return nil
	})
}

// parseSettings reads "key=value,..." into keys; values are numbers or booleans where they look like it, else strings.
func parseSettings(text string, keys map[string]any) error {
	if text == "" {
		return nil
	}
	for _, kv := range strings.Split(text, ",") {
		k, v, ok := strings.Cut(kv, "=")
		if !ok {
			return fmt.Errorf("--set: %q is not of the form key=value", kv)
		}
		if n, err := strconv.ParseInt(v, 10, 64); err == nil {
			keys[k] = n
		} else if b, err := strconv.ParseBool(v); err == nil {
			keys[k] = b
		} else {
			keys[k] = v
		}
	}
	return nil
}

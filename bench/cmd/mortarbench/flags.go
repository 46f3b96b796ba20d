package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench"
)

const usage = `mortarbench measures mortard on this machine. make bench builds both and runs it.

Examples:
  make bench                        throughput and latency beside the floor; under 5 minutes
  make bench DIR=/mnt/nvme          the same on another disk
  make bench BASE=main              against a commit or a mortard binary; about 6 minutes
  make bench PEERS=kafka            against Apache Kafka, which needs Java; about 10 minutes
  make bench ROWS=tail PEERS=kafka  the long run for tail latency; under 40 minutes
  make bench ROWS=steady            4 to 10,000 partitions through the broker's background work; about 24 minutes
  make bench ROWS=headline PEERS=kafka
                                    latency beside Kafka's; about 8 minutes
  make bench ROWS=faults            a cluster with a stalled disk or a failed node; about 7 minutes
  make bench ROWS=failover          only the waits of Go and JavaScript clients for a new leader; about 90 s
  make bench ROWS=links BASE=main   a cluster with one shard and four, over slow links; about 8 minutes
  make bench ROWS=publish-1k PROFILE=1
                                    one row, with pprof files
  make bench ARGS=--quick           a rough run in about a minute
  make bench ARGS=--list            what each row and workload measures

The floor is the least that a durable server can do: one checksum and one flushed write.
docs/internals/benchmarking.md describes the method.

Flags:
`

// parse reads the command line. For --help and --list it writes the response to stdout and returns flag.ErrHelp.
func parse(args []string, stdout io.Writer) (*bench.Config, error) {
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
	fs.SetOutput(io.Discard)
	fs.Bool("quick", false, "fewer and shorter turns, for rough figures")
	list := fs.Bool("list", false, "describe the rows and workloads, and measure nothing")
	var chosen selection
	fs.StringVar(&chosen.peers, "peers", "", "other brokers, separated by commas: kafka, rocketmq, "+
		"nats, nsq, redis, rabbitmq, all, none, or configurations: "+strings.Join(peerNames(), ", "))
	fs.StringVar(&chosen.workloads, "workloads", bench.Versus, "workloads to run, separated by commas: "+
		strings.Join(bench.Workloads, ",")+", or alone for all but versus, absence and mixed")
	fs.StringVar(&chosen.rows, "rows", "", "rows to run, separated by commas: "+
		strings.Join(slices.Sorted(maps.Keys(rowSets)), ", ")+", or names from --list, in which * matches any text")
	fs.StringVar(&chosen.systems, "systems", "", "systems of versus to run, separated by commas: all, or some of "+
		strings.Join(bench.VersusSystems(), ","))
	fs.DurationVar(&cfg.Versus.WarmupLimit, "warmup-limit", cfg.Versus.WarmupLimit,
		"longest warm-up of a broker for one kind of load in versus; a sixth bounds the wait for a quiet disk")
	fs.Int64Var(&cfg.Versus.BacklogBytes, "backlog-bytes", cfg.Versus.BacklogBytes, "payload of a backlog in versus")
	fs.IntVar(&cfg.Versus.HeapMiB, "jvm-heap-mib", 0,
		"heap of each Java broker (default: a twelfth of the memory, 1 to 6 GiB)")
	fs.BoolVar(&cfg.Versus.FlushProbe, "flush-probe", false,
		"in the steady rows, also plot the flushes of a separate process, which raise the latency")
	set := fs.String("set", "", "additional mortard settings: key=value,key=value")
	numbers(fs, "sizes", &cfg.Sizes, "value sizes of the publish runs in bytes")
	numbers(fs, "other-sizes", &cfg.OtherSizes, "value sizes of the producers, publish-sync and end-to-end runs")
	numbers(fs, "cluster-sizes", &cfg.ClusterSizes, "value sizes of the pipelined cluster runs")
	numbers(fs, "partition-sizes", &cfg.PartitionSizes, "value sizes of the partitions runs")
	numbers(fs, "partitions", &cfg.Partitions, "partition counts of the partitions runs")
	numbers(fs, "members", &cfg.Members, "group sizes of the end-to-end runs")
	numbers(fs, "restart-bytes", &cfg.RestartBytes, "bytes stored before restarts, a run for each")
	fs.StringVar(&cfg.Mortard, "mortard", "", "the broker's binary (default: build it)")
	fs.StringVar(&cfg.Release, "base", "", "commit or binary of another mortard to compare with")
	fs.StringVar(&cfg.Release, "release", "", "the same as --base")
	fs.StringVar(&cfg.Model, "model", "", "binary of a mortard built with the tag modeldisk, for the model rows")
	fs.StringVar(&cfg.Dir, "dir", "", "parent of the data directories, which selects the disk to measure "+
		"(default: the temporary directory, or --out if that is in memory)")
	fs.BoolVar(&cfg.InMemory, "in-memory", false, "do not warn about a --dir on tmpfs")
	fs.StringVar(&cfg.Out, "out", "", "directory for results (default: bench-results/<time>)")
	fs.StringVar(&cfg.Cache, "cache", cfg.Cache, "installation directory of bench/peers/install.sh")
	fs.IntVar(&cfg.Rounds, "rounds", cfg.Rounds,
		"number of repetitions of all cases; in versus, each row has its own default")
	fs.DurationVar(&cfg.Duration, "duration", cfg.Duration,
		"duration of timed runs, and the maximum for a peer; in versus, each row has its own default")
	fs.DurationVar(&cfg.Warmup, "warmup", cfg.Warmup, "unmeasured warm-up before each run")
	fs.Int64Var(&cfg.AbsentBytes, "absent-bytes", cfg.AbsentBytes, "bytes that the follower misses in the absence run")
	fs.DurationVar(&cfg.MixedDuration, "mixed-duration", cfg.MixedDuration, "length of the mixed run")
	fs.Int64Var(&cfg.JournalFileBytes, "journal-file-bytes", cfg.JournalFileBytes, "size of one journal file")
	fs.IntVar(&cfg.JournalMaxFiles, "journal-max-files", cfg.JournalMaxFiles,
		"number of journal files, except where --other-journal-max-files applies")
	fs.IntVar(&cfg.OtherJournalMaxFiles, "other-journal-max-files", cfg.OtherJournalMaxFiles,
		"number of journal files in the stalls, catchup, partitions, restart, absence and mixed runs")
	fs.Float64Var(&cfg.JournalMultiple, "journal-multiple", cfg.JournalMultiple,
		"minimum data volume of a pipelined run, as a multiple of the journal's capacity")
	fs.Float64Var(&cfg.Rate, "rate", cfg.Rate, "messages per second of the end-to-end, absence and mixed runs")
	fs.IntVar(&cfg.CatchupMessages, "catchup-messages", cfg.CatchupMessages,
		"messages that the catchup, backlog and quiet-topic runs read")
	fs.BoolVar(&cfg.Profile, "profile", os.Getenv("PROFILE") == "1", "take profiles of the broker (also: PROFILE=1)")
	if err := fs.Parse(args); errors.Is(err, flag.ErrHelp) {
		fmt.Fprint(stdout, usage)
		fs.SetOutput(stdout)
		fs.PrintDefaults()
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("%w; --help lists the flags", err)
	}
	if fs.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}
	if *list {
		return nil, cmp.Or(bench.WriteInventory(stdout), flag.ErrHelp)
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

// Command rocketbench compares the RocketMQ listener with Apache RocketMQ's own gRPC proxy and SYNC_FLUSH.
//
//	rocketbench [flags]             time the sends and receives of Apache's Java client
//	rocketbench [flags] behavior    run the interop scenario against RocketMQ, and print how it differs
//
// Everything runs in a network namespace that has only loopback. Nothing else should run on the machine meanwhile.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

type options struct {
	mortard, dir, systems, languages                    string
	size, inFlight, partitions, warmUp, rounds, heapMiB int
	backlog                                             int64
	duration                                            time.Duration
	keep                                                bool
}

func main() {
	var o options
	flag.StringVar(&o.mortard, "mortard", "bin/mortard", "the broker to measure")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "where the brokers store their data")
	flag.StringVar(&o.systems, "systems", "mortarmq,rocketmq", "the brokers to time")
	flag.StringVar(&o.languages, "languages", strings.Join(rocketclients.Languages, ","), "the clients for behavior")
	flag.IntVar(&o.size, "size", 1024, "bytes of a message's body")
	flag.IntVar(&o.inFlight, "in-flight", 256, "sends in flight")
	flag.IntVar(&o.partitions, "partitions", 8, "partitions or queues of a topic")
	flag.IntVar(&o.warmUp, "warm-up", 15, "rounds that let the JVMs compile, and do not count")
	flag.IntVar(&o.rounds, "rounds", 5, "rounds that count")
	flag.IntVar(&o.heapMiB, "heap", 2048, "RocketMQ's heap in MiB")
	flag.DurationVar(&o.duration, "duration", 8*time.Second, "how long a round sends")
	flag.Int64Var(&o.backlog, "backlog", 20000, "how many messages a round receives")
	flag.BoolVar(&o.keep, "keep", false, "keep the data and logs")
	flag.Parse()
	if flag.NArg() > 1 || (flag.NArg() == 1 && flag.Arg(0) != "behavior") || o.rounds < 1 || o.warmUp < 0 || o.backlog < 1 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, &o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "rocketbench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o *options) (err error) {
	if !rocketclients.Isolated() {
		return runIsolated(ctx)
	}
	o.mortard, err = filepath.Abs(o.mortard)
	if err != nil {
		return err
	}
	o.dir, err = os.MkdirTemp(o.dir, "rocketbench-")
	if err != nil {
		return err
	}
	if flag.NArg() == 1 {
		err = compareBehavior(ctx, o)
	} else {
		err = compareSpeed(ctx, o)
	}
	if err != nil || o.keep {
		fmt.Fprintln(os.Stderr, "the logs are in", o.dir)
		return err
	}
	return os.RemoveAll(o.dir)
}

// runIsolated installs what needs the network, and starts this program again without one.
func runIsolated(ctx context.Context) error {
	if rocketclients.Restarted() {
		return rocketclients.ErrNotIsolated
	}
	clients, err := rocketclients.Install()
	if err != nil {
		return err
	}
	version, err := jvmpeer.InstallRocketProxy()
	if err != nil {
		return err
	}
	fmt.Println("RocketMQ", version, "in local mode with SYNC_FLUSH")
	cmd, err := rocketclients.Isolate(ctx, os.Args[1:]...)
	if err != nil {
		return err
	}
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Env, clients.Variable()), os.Stdout, os.Stderr
	return cmd.Run()
}

// subdir makes a directory for one program.
func (o *options) subdir(name string) (string, error) {
	dir := filepath.Join(o.dir, name)
	return dir, os.MkdirAll(dir, 0o750)
}

func (o *options) startRocketMQ(ctx context.Context, settings ...string) (*jvmpeer.RocketProxy, error) {
	dir, err := o.subdir("rocketmq")
	if err != nil {
		return nil, err
	}
	return jvmpeer.StartRocketProxy(ctx, jvmpeer.Options{Dir: dir, Log: dir + ".log", HeapMiB: o.heapMiB}, settings...)
}

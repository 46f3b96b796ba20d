package main

import (
	"bufio"
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

// target is the ratio to RocketMQ that sends and receives are to reach.
const target = 1.5

//go:embed GrpcLoad.java
var loadSource []byte

// broker is a running system that has the topics.
type broker struct {
	endpoint string
	pid      int
	kill     func()
	// compiling returns the CPU time of its just-in-time compilers.
	compiling func() time.Duration
}

var systems = map[string]func(ctx context.Context, o *options, topics []string) (broker, error){
	"mortarmq": startMortarMQ, "rocketmq": startRocketMQ,
}

func startMortarMQ(ctx context.Context, o *options, topics []string) (broker, error) {
	endpoint := harness.LastingAddr()
	d, err := harness.Start(ctx, harness.Options{
		Binary: o.mortard, DataDir: filepath.Join(o.dir, "mortarmq"),
		Config: map[string]any{"listen_rocketmq": endpoint},
	})
	if err != nil {
		return broker{}, err
	}
	fmt.Println("mortarmq: profiles are at", d.AdminAddr, "in the network namespace of process", d.PID())
	b := broker{endpoint, d.PID(), d.Kill, func() time.Duration { return 0 }}
	c, err := client.Dial(ctx, d.ClientAddr)
	if err != nil {
		return b, err
	}
	defer c.Close()
	for _, topic := range topics {
		if _, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: uint16(o.partitions)}); err != nil {
			return b, err
		}
	}
	return b, nil
}

func startRocketMQ(ctx context.Context, o *options, topics []string) (broker, error) {
	r, err := o.startRocketMQ(ctx)
	if err != nil {
		return broker{}, err
	}
	var things []string
	for _, topic := range topics {
		things = append(things, jvmpeer.RocketTopic(topic, "NORMAL", o.partitions))
	}
	return broker{jvmpeer.RocketProxyAddr, r.PID, r.Kill, r.CompileTime}, r.Create(things...)
}

var phases = []string{"send", "receive"}

// sendTopic takes the timed sends. Nobody consumes it.
const sendTopic = "sends"

// trial is the brokers and the one client that loads them in turn.
type trial struct {
	*options
	brokers map[string]broker
	load    *load
	// rates are messages per second, by phase and system, in the order of the rounds.
	rates map[[2]string][]float64
}

// compareSpeed lets the systems take turns, and reverses their order in every round. Each round has its own backlog.
func compareSpeed(ctx context.Context, o *options) (err error) {
	topics := []string{sendTopic}
	for round := range o.warmUp + o.rounds {
		topics = append(topics, fmt.Sprint("round-", round))
	}
	t := &trial{options: o, brokers: map[string]broker{}, rates: map[[2]string][]float64{}}
	names := strings.Split(o.systems, ",")
	for _, name := range names {
		if systems[name] == nil {
			return fmt.Errorf("--systems has %q: use mortarmq and rocketmq", name)
		}
		b, err := systems[name](ctx, o, topics)
		t.brokers[name] = b
		if b.kill != nil {
			defer b.kill()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	t.load, err = startLoad(ctx, o)
	if err != nil {
		return err
	}
	defer t.load.kill()
	for round, topic := range topics[1:] {
		for _, name := range names {
			if name == "mortarmq" && round < o.warmUp-1 && len(names) > 1 {
				continue // it compiles nothing at run time, and RocketMQ's rounds warm up the client
			}
			if err := t.measure(name, topic, round); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		slices.Reverse(names)
	}
	t.report()
	return nil
}

// measure times sends, and then the receives of a backlog that it puts in a topic.
func (t *trial) measure(name, backlogTopic string, round int) (err error) {
	b := t.brokers[name]
	for _, phase := range phases {
		topic, amount := sendTopic, t.duration.Milliseconds()
		if phase == "receive" {
			topic, amount = backlogTopic, t.backlog
			if _, _, err := t.load.run("fill", b.endpoint, topic, amount); err != nil {
				return err
			}
		}
		if round >= t.warmUp {
			t.settle()
		}
		brokerCPU, clientCPU, compiling := cpuTime(b.pid), cpuTime(t.load.cmd.Process.Pid), b.compiling()
		var took time.Duration
		if amount, took, err = t.load.run(phase, b.endpoint, topic, amount); err != nil {
			return err
		}
		brokerCPU, clientCPU = cpuTime(b.pid)-brokerCPU, cpuTime(t.load.cmd.Process.Pid)-clientCPU
		rate, kind, n := float64(amount)/took.Seconds(), "warm-up", time.Duration(amount)
		if key := [2]string{phase, name}; round >= t.warmUp {
			t.rates[key], kind = append(t.rates[key], rate), "round"
		}
		fmt.Printf("%s %s %d %-7s %7.0f msg/s; CPU time per message: broker %v (compiling %v), client %v\n", name, kind,
			round+1, phase, rate, brokerCPU/n, max(b.compiling()-compiling, 0)/n, clientCPU/n)
	}
	return nil
}

// settle waits up to 5 s for the brokers to be nearly idle, so that none is timed during another's background work.
func (t *trial) settle() {
	const interval = 200 * time.Millisecond
	used := func() (sum time.Duration) {
		for _, b := range t.brokers {
			sum += cpuTime(b.pid)
		}
		return sum
	}
	for range 25 {
		before := used()
		time.Sleep(interval)
		if used()-before <= interval/10 {
			return
		}
	}
}

// report prints medians and ranges. A ratio is that of the two rates of one round.
func (t *trial) report() {
	for _, phase := range phases {
		for name := range strings.SplitSeq(t.systems, ",") {
			median, least, most := spread(t.rates[[2]string{phase, name}])
			fmt.Printf("%-7s %s: %.0f msg/s (%.0f to %.0f)\n", phase, name, median, least, most)
		}
		if len(t.brokers) < len(systems) {
			continue
		}
		ratios := slices.Clone(t.rates[[2]string{phase, "mortarmq"}])
		for i, rate := range t.rates[[2]string{phase, "rocketmq"}] {
			ratios[i] /= rate
		}
		median, least, most := spread(ratios)
		fmt.Printf("%-7s ratio: %.2f (%.2f to %.2f; target %.1f)\n", phase, median, least, most, target)
	}
}

func spread(values []float64) (median, least, most float64) {
	sorted, n := slices.Sorted(slices.Values(values)), len(values)
	return (sorted[n/2] + sorted[(n-1)/2]) / 2, sorted[0], sorted[n-1]
}

func cpuTime(pid int) time.Duration {
	usage, _ := harness.ReadUsage(pid) // if the process has gone, the next request fails
	return usage.CPU()
}

// load is the running GrpcLoad.java.
type load struct {
	cmd      *exec.Cmd
	requests io.Writer
	replies  *bufio.Scanner
}

func startLoad(ctx context.Context, o *options) (*load, error) {
	dir, err := o.subdir("client")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "GrpcLoad.java"), loadSource, 0o600)
	}
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", "-Duser.home="+dir,
		"-cp", filepath.Join(rocketclients.Installed().Dir, "jars", "*"), "GrpcLoad.java",
		strconv.Itoa(o.size), strconv.Itoa(o.inFlight))
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	requests, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	replies, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &load{cmd, requests, bufio.NewScanner(replies)}, cmd.Start()
}

func (l *load) run(phase, endpoint, topic string, amount int64) (messages int64, took time.Duration, err error) {
	if _, err := fmt.Fprintln(l.requests, phase, endpoint, topic, amount); err != nil {
		return 0, 0, err
	}
	for l.replies.Scan() {
		if _, err := fmt.Sscanf(l.replies.Text(), "ok %d %d", &messages, &took); err == nil && messages > 0 {
			return messages, took, nil
		}
	}
	return 0, 0, fmt.Errorf("the Java client has ended during a %s", phase)
}

func (l *load) kill() {
	_ = l.cmd.Process.Kill() // it fails only if the process has ended
	_ = l.cmd.Wait()
}

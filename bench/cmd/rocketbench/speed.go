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
	b := broker{endpoint, d.PID(), d.Kill}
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
	return broker{jvmpeer.RocketProxyAddr, r.PID, r.Kill}, r.Create(things...)
}

var phases = []string{"send", "receive"}

// rates are messages per second, by phase and round.
type rates map[string][]float64

func compareSpeed(ctx context.Context, o *options) error {
	results := map[string]rates{}
	for name := range strings.SplitSeq(o.systems, ",") {
		if systems[name] == nil {
			return fmt.Errorf("--systems has %q: use mortarmq and rocketmq", name)
		}
		var err error
		if results[name], err = measure(ctx, o, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	for _, phase := range phases {
		medians := map[string]float64{}
		for name := range strings.SplitSeq(o.systems, ",") {
			sorted := slices.Sorted(slices.Values(results[name][phase]))
			medians[name] = (sorted[len(sorted)/2] + sorted[(len(sorted)-1)/2]) / 2
			fmt.Printf("%-7s %s: %.0f msg/s (%.0f to %.0f)\n", phase, name, medians[name], sorted[0],
				sorted[len(sorted)-1])
		}
		if len(medians) == len(systems) {
			fmt.Printf("%-7s ratio: %.2f (target %.1f)\n", phase, medians["mortarmq"]/medians["rocketmq"], target)
		}
	}
	return nil
}

// measure runs all rounds against one system, each on a topic of its own.
func measure(ctx context.Context, o *options, name string) (rates, error) {
	var topics []string
	for round := range o.warmUp + o.rounds {
		topics = append(topics, fmt.Sprint("round-", round))
	}
	b, err := systems[name](ctx, o, topics)
	if b.kill != nil {
		defer b.kill()
	}
	if err != nil {
		return nil, err
	}
	l, err := startLoad(ctx, o, name, b.endpoint)
	if err != nil {
		return nil, err
	}
	defer l.kill()
	result := rates{}
	for round, topic := range topics {
		amount := o.duration.Milliseconds() // for the receive, the messages that were sent
		for _, phase := range phases {
			brokerCPU, clientCPU := cpuTime(b.pid), cpuTime(l.cmd.Process.Pid)
			var took time.Duration
			if amount, took, err = l.run(phase, topic, amount); err != nil {
				return nil, err
			}
			brokerCPU, clientCPU = cpuTime(b.pid)-brokerCPU, cpuTime(l.cmd.Process.Pid)-clientCPU
			rate, kind := float64(amount)/took.Seconds(), "warm-up"
			if round >= o.warmUp {
				result[phase], kind = append(result[phase], rate), "round"
			}
			fmt.Printf("%s %s %d %-7s %7.0f msg/s; CPU time per message: broker %v, client %v\n", name, kind, round+1,
				phase, rate, brokerCPU/time.Duration(amount), clientCPU/time.Duration(amount))
		}
	}
	return result, nil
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

func startLoad(ctx context.Context, o *options, system, endpoint string) (*load, error) {
	dir, err := o.subdir(system + "-client")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "GrpcLoad.java"), loadSource, 0o600)
	}
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", "-Duser.home="+dir,
		"-cp", filepath.Join(rocketclients.Installed().Dir, "jars", "*"), "GrpcLoad.java",
		endpoint, strconv.Itoa(o.size), strconv.Itoa(o.inFlight))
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

func (l *load) run(phase, topic string, amount int64) (messages int64, took time.Duration, err error) {
	if _, err := fmt.Fprintln(l.requests, phase, topic, amount); err != nil {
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

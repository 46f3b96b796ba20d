package rows

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"runtime/debug"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/bench/internal/child"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// BulkRole is the role of the child that calls RunBulkClient. Its argument is a bulkSpec in JSON.
const BulkRole = "bulk"

// bulkSpec describes a client that publishes or consumes messages of 1 KiB at full speed.
type bulkSpec struct {
	Addr string
	// Kafka selects franz-go instead of the Go client.
	Kafka bool
	Topic load.Topic
	// Group is set for a consumer.
	Group string
	// Backlog, if set, makes the consumer read so many stored messages again and again, each time as a new group.
	Backlog uint64
	// Crowd, if set, replaces the client by many consumers. It completes one "message", when all of them have started.
	Crowd *load.Crowd
}

// bulkSpecOf returns a producer that uses the same library as the entrant.
func bulkSpecOf(e *Entrant, topic load.Topic) bulkSpec {
	if e.System.Name == systems.Mortard || e.System.Name == systems.Base {
		return bulkSpec{Addr: e.Server.Addr, Topic: topic}
	}
	return bulkSpec{Addr: e.Server.KafkaAddr, Kafka: true, Topic: topic}
}

// open returns the client's loop, and a function that counts its completed messages.
func (b *bulkSpec) open(ctx context.Context) (run func() error, completed func() uint64, err error) {
	library := load.NewGo(load.GoOptions{Addr: b.Addr})
	if b.Kafka {
		library = load.NewFranz(load.FranzOptions{Addr: b.Addr})
	}
	if b.Crowd != nil {
		var started atomic.Uint64
		run = func() error { return library.RunCrowd(ctx, b.Topic, *b.Crowd, &started) }
		return run, func() uint64 { return started.Load() / uint64(b.Crowd.Consumers) }, nil
	}
	if b.Group != "" {
		var received atomic.Uint64
		return func() error { return b.consume(ctx, library, &received) }, received.Load, nil
	}
	sender, err := library.Open(ctx, load.Job{Kind: load.Publish, Topic: b.Topic, Size: KiB})
	if err != nil {
		return nil, nil, err
	}
	return func() error { return sender.Run(0, nil) }, sender.Completed, nil
}

// consume reads until an error occurs.
func (b *bulkSpec) consume(ctx context.Context, library load.Library, received *atomic.Uint64) error {
	job := load.Job{Kind: load.Drain, Topic: b.Topic, Count: cmp.Or(b.Backlog, math.MaxUint64)}
	for pass := 0; ; pass++ {
		job.Group = fmt.Sprint(b.Group, "-", pass)
		if _, err := library.Run(ctx, job, received); err != nil {
			return err
		}
	}
}

// RunBulkClient is the child's side of bulkProcess. It prints its count of messages when it is ready. The first line
// of input starts the load, each later one asks for the count, and the end of the input ends the load.
func RunBulkClient(specJSON string) error {
	debug.SetGCPercent(ClientGCPercent)
	var spec bulkSpec
	if err := json.Unmarshal([]byte(specJSON), &spec); err != nil {
		return err
	}
	run, completed, err := spec.open(context.Background())
	if err != nil {
		return err
	}
	fmt.Println(completed())
	requests := bufio.NewScanner(os.Stdin)
	if !requests.Scan() {
		return requests.Err()
	}
	ended := make(chan error, 2)
	go func() { ended <- run() }()
	go func() {
		for requests.Scan() {
			fmt.Println(completed())
		}
		ended <- requests.Err()
	}()
	return <-ended
}

// bulkProcess is a bulk client in a process of its own, so that it shares no Go scheduler or garbage collector with the
// clients whose latency is measured.
type bulkProcess struct {
	cmd      *exec.Cmd
	requests io.Writer
	counts   *bufio.Reader
	consumes bool
}

// bulkClients are the processes that load one topic.
type bulkClients []*bulkProcess

// openBulk starts a client for each spec, and returns when they are ready for begin.
func openBulk(ctx context.Context, specs []bulkSpec) (bulkClients, error) {
	var clients bulkClients
	for _, spec := range specs {
		p, err := startBulkProcess(ctx, spec)
		if err != nil {
			clients.stop()
			return nil, err
		}
		clients = append(clients, p)
	}
	if _, err := clients.readCounts(); err != nil {
		clients.stop()
		return nil, err
	}
	return clients, nil
}

func startBulkProcess(ctx context.Context, spec bulkSpec) (*bulkProcess, error) {
	specJSON, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	cmd, err := child.Command(ctx, BulkRole, string(specJSON))
	if err != nil {
		return nil, err
	}
	requests, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	counts, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &bulkProcess{cmd, requests, bufio.NewReader(counts), spec.Group != ""}, cmd.Start()
}

// begin starts the load.
func (c bulkClients) begin() error { return c.sendLine() }

// completed returns the number of messages that each client has completed since begin.
func (c bulkClients) completed() ([]uint64, error) {
	if err := c.sendLine(); err != nil {
		return nil, err
	}
	return c.readCounts()
}

func (c bulkClients) sendLine() error {
	for _, p := range c {
		if _, err := fmt.Fprintln(p.requests); err != nil {
			return fmt.Errorf("a bulk client exited: %w", err)
		}
	}
	return nil
}

func (c bulkClients) readCounts() ([]uint64, error) {
	counts := make([]uint64, len(c))
	for i, p := range c {
		if _, err := fmt.Fscanln(p.counts, &counts[i]); err != nil {
			return nil, fmt.Errorf("a bulk client exited: %w", err)
		}
	}
	return counts, nil
}

// stop kills the clients that still run.
func (c bulkClients) stop() {
	for _, p := range c {
		_ = p.cmd.Process.Kill()
	}
	for _, p := range c {
		_ = p.cmd.Wait() // it reports the kill
	}
}

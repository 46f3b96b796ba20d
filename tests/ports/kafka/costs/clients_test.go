//go:build interop

package costs

import (
	"bufio"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

const (
	java       = "java"
	librdkafka = "librdkafka"
	franzGo    = "franz-go"

	// python has a current librdkafka. tools/deps/interop-deps installs it.
	python = "../../../../.bin/librdkafka/bin/python"
	// taskLimit ends a client that makes no progress.
	taskLimit = 3 * time.Minute
)

// task is the work of one new producer or consumer.
type task struct {
	Topic    string            `json:"topic"`
	Config   map[string]string `json:"config"`
	Messages int               `json:"messages"`

	// Values makes it a producer. It names a file with a value on each line.
	Values string `json:"values,omitempty"`
	// PauseMs is the time between a producer's messages.
	PauseMs int `json:"pause_ms"`
	// Transaction is the number of messages in each transaction, or 0.
	Transaction int `json:"transaction"`

	// Offsets has a consumer's start in each partition. A member of a group starts at the beginning instead.
	Offsets []int64 `json:"offsets"`
	// Warmup is how many more messages a consumer reads first.
	Warmup int `json:"warmup"`
}

// client performs a task. It calls ready when it has warmed up, and done before it closes its connections. delay is
// the mean time from sending a message to its acknowledgement or receipt.
type client func(t *testing.T, work task, ready func(), done func(delay time.Duration))

func startClient(t *testing.T, name string) client {
	switch name {
	case java:
		program, err := jvm.Compile(t.Context(), "testdata/CostClient.java")
		check(t, err)
		return startProgram(t, program.Command(t.Context())).perform
	case librdkafka:
		return startProgram(t, exec.CommandContext(t.Context(), python, "testdata/costclient.py")).perform
	default:
		return performWithFranz
	}
}

// program is a client in another process. It reads tasks as lines of JSON. For each it prints "ready", the delay in
// milliseconds, and "closed".
type program struct {
	cmd    *exec.Cmd
	input  io.Writer
	output *bufio.Scanner
}

func startProgram(t *testing.T, cmd *exec.Cmd) *program {
	input, err := cmd.StdinPipe()
	check(t, err)
	output, err := cmd.StdoutPipe()
	check(t, err)
	cmd.Stderr = os.Stderr
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
	return &program{cmd, input, bufio.NewScanner(output)}
}

func (p *program) perform(t *testing.T, work task, ready func(), done func(time.Duration)) {
	defer time.AfterFunc(taskLimit, func() { _ = p.cmd.Process.Kill() }).Stop()
	nextLine := func() string {
		if !p.output.Scan() {
			t.Fatalf("%s failed or took over %v with %v", p.cmd.Path, taskLimit, work.Config)
		}
		return p.output.Text()
	}
	check(t, json.NewEncoder(p.input).Encode(work))
	nextLine()
	ready()
	delayMs, err := strconv.ParseFloat(nextLine(), 64)
	check(t, err)
	done(time.Duration(delayMs * float64(time.Millisecond)))
	nextLine()
}

package features

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// script is a client in another language. Its program, in testdata/, takes a scriptJob and prints a scriptResult.
type script struct {
	name string
	// command returns the program for a source tree, without the job.
	command func(ctx context.Context, root string, node *harness.Node) (*exec.Cmd, error)
}

var (
	viaPython = script{"python", func(ctx context.Context, root string, node *harness.Node) (*exec.Cmd, error) {
		python, err := exec.LookPath(filepath.Join(root, ".bin/librdkafka/bin/python"))
		return exec.CommandContext(ctx, python, filepath.Join(root, "bench/features/testdata/load.py"), node.KafkaAddr), err
	}}
	viaJavaScript = script{"js", func(ctx context.Context, root string, node *harness.Node) (*exec.Cmd, error) {
		return harness.JavaScript(ctx, filepath.Join(root, "bench/features/testdata/load.mjs"), "ws://"+node.WebSocketAddr)
	}}
)

// scriptJob is a load.Job of the kind Single, Publish or Drain. The first half of its Seconds, or of a Drain's Count,
// is not timed, because the runtime is still warming up.
type scriptJob struct {
	Kind    load.Kind `json:"kind"`
	Topic   string    `json:"topic"`
	Size    int       `json:"size"`
	Callers int       `json:"callers"`
	Count   uint64    `json:"count"`
	Seconds float64   `json:"seconds"`
}

// scriptResult has the Messages that took Seconds, and the Total, which includes the warm-up.
type scriptResult struct {
	Messages, Total uint64
	Seconds         float64
}

// leastScripted is the smallest backlog of a script.
const leastScripted = 4000

func (s script) work(job load.Job) Work {
	return withTopic(s.name, func(ctx context.Context, t *Turn, c *client.Client) error {
		j := scriptJob{
			Kind: job.Kind, Topic: t.Name, Size: job.Size, Callers: max(1, job.Producers, job.Handlers),
			Seconds: 2 * t.Length.Seconds(),
		}
		if job.Kind == load.Drain {
			j.Count = 2 * t.storable(job.Size, leastScripted/2)
			if err := t.store(ctx, job.Size, j.Count); err != nil {
				return err
			}
		}
		res, err := s.measure(ctx, t, j)
		switch {
		case err != nil:
			return err
		case job.Kind != load.Drain:
			return awaitDone(ctx, func() error { return checkStored(ctx, c, t.Name, res.Total) })
		case job.Workers > 0:
			return awaitDone(ctx, func() error { return checkFinished(ctx, c, t.Name) })
		case res.Total != j.Count:
			return fmt.Errorf("%d of %d messages were read", res.Total, j.Count)
		}
		return nil
	})
}

func (s script) measure(ctx context.Context, t *Turn, job scriptJob) (res scriptResult, err error) {
	root, err := harness.RepoRoot()
	if err != nil {
		return res, fmt.Errorf("%w: %w", rows.ErrSkipped, err)
	}
	cmd, err := s.command(ctx, root, t.Node)
	if err != nil {
		return res, fmt.Errorf("%w: %w; run make interop-deps", rows.ErrSkipped, err)
	}
	argument, err := json.Marshal(job)
	if err != nil {
		return res, err
	}
	cmd.Args = append(cmd.Args, string(argument))
	err = t.Measure(job.Size, func() (load.Result, error) {
		var out strings.Builder
		err := runProgram(cmd, &out)
		if err == nil {
			err = json.Unmarshal([]byte(out.String()), &res)
		}
		elapsed := time.Duration(res.Seconds * float64(time.Second))
		return load.Result{Messages: res.Messages, Total: res.Total, Elapsed: elapsed}, err
	})
	return res, err
}

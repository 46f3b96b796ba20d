package features

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// viaCommand names the command line. Its times include the start of the process.
const viaCommand = "cli"

const (
	// emptyJob is the command of a job.
	emptyJob = "true"
	// leastCommands is the smallest number of jobs in a turn.
	leastCommands = 100
)

// runProgram waits for cmd, whose output goes to out. An error has the program's standard error.
func runProgram(cmd *exec.Cmd, out io.Writer) error {
	var stderr strings.Builder
	cmd.Stdout, cmd.Stderr = out, &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	return nil
}

// mortarmq runs the program that lies beside the broker's, against the turn's node.
func (t *Turn) mortarmq(ctx context.Context, out io.Writer, args ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(t.Settings.Mortard), "mortarmq"), args...)
	if _, err := os.Stat(cmd.Path); err != nil {
		return fmt.Errorf("%w: %w; run make build", rows.ErrSkipped, err)
	}
	cmd.Env = []string{"HOME=" + t.Dir, "MORTAR_SERVER=" + t.Node.ClientAddr, "MORTAR_ADMIN=" + t.Node.AdminAddr}
	return runProgram(cmd, out)
}

// measureOnce times work, which does count items of size bytes.
func (t *Turn) measureOnce(size int, count uint64, work func() error) error {
	return t.Measure(size, func() (load.Result, error) {
		began := time.Now()
		err := work()
		return load.Result{Messages: count, Elapsed: time.Since(began)}, err
	})
}

// measureCalls repeats call for the turn's length.
func (t *Turn) measureCalls(call func() error) error {
	return t.Measure(0, func() (res load.Result, err error) {
		for began := time.Now(); err == nil && res.Elapsed < t.Length; res.Elapsed = time.Since(began) {
			err = call()
			res.Messages++
		}
		return res, err
	})
}

// withClient returns the work that runs with a connected Go client.
func withClient(via string, run func(context.Context, *Turn, *client.Client) error) Work {
	return Work{Via: via, Run: func(ctx context.Context, t *Turn) error {
		c, err := t.goOptions(false).Connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		return run(ctx, t, c)
	}}
}

// withTopic is withClient for work on a new topic, which has the turn's name.
func withTopic(via string, run func(context.Context, *Turn, *client.Client) error) Work {
	return withClient(via, func(ctx context.Context, t *Turn, c *client.Client) error {
		if _, err := c.Declare(ctx, t.Name, client.DeclareOptions{Partitions: rows.FewPartitions}); err != nil {
			return err
		}
		return errors.Join(run(ctx, t, c), c.DeleteTopic(ctx, t.Name))
	})
}

// storable returns a count of messages for the turn that fits a third of Settings.BacklogBytes.
func (t *Turn) storable(size int, least uint64) uint64 {
	most := max(1, min(mostStored, uint64(t.Settings.BacklogBytes)/3/uint64(size)))
	return t.Count(min(least, most), most)
}

// store publishes count messages to the turn's topic.
func (t *Turn) store(ctx context.Context, size int, count uint64) error {
	return t.fill(ctx, load.Job{Topic: load.Topic{Name: t.Name, Partitions: rows.FewPartitions}, Size: size, Count: count})
}

// byteCounter counts what is written to it.
type byteCounter uint64

func (c *byteCounter) Write(b []byte) (int, error) {
	*c += byteCounter(len(b))
	return len(b), nil
}

// command counts the runs of a command that prints something.
func command(args ...string) Work {
	return Work{Via: viaCommand, Run: func(ctx context.Context, t *Turn) error {
		return t.measureCalls(func() error {
			var printed byteCounter
			if err := t.mortarmq(ctx, &printed, args...); err != nil || printed > 0 {
				return err
			}
			return fmt.Errorf("%q printed nothing", args)
		})
	}}
}

// leastPiped is how many lines pub and sub get at least, so that their start is a small part of their time.
const leastPiped = 300_000

// pubLines publishes the lines of a file.
var pubLines = withTopic(viaCommand, func(ctx context.Context, t *Turn, c *client.Client) error {
	count, file := t.storable(smallSize, leastPiped), filepath.Join(t.Dir, "lines")
	line := append(bytes.Repeat([]byte{'x'}, smallSize), '\n')
	if err := os.WriteFile(file, bytes.Repeat(line, int(count)), 0o600); err != nil {
		return err
	}
	if err := t.measureOnce(smallSize, count, func() error { return t.mortarmq(ctx, nil, "pub", t.Name, "--file", file) }); err != nil {
		return err
	}
	return awaitDone(ctx, func() error { return checkStored(ctx, c, t.Name, count) })
})

// subLines prints a backlog into a pipe.
var subLines = withTopic(viaCommand, func(ctx context.Context, t *Turn, _ *client.Client) error {
	count := t.storable(smallSize, leastPiped)
	if err := t.store(ctx, smallSize, count); err != nil {
		return err
	}
	var printed byteCounter
	err := t.measureOnce(smallSize, count, func() error { return t.mortarmq(ctx, &printed, "sub", t.Name, "--group", t.Name, "--exit-empty") })
	if want := count * (smallSize + 1); err == nil && uint64(printed) != want {
		return fmt.Errorf("sub printed %d bytes, want %d", printed, want)
	}
	return err
})

// subExec works off a queue, with a command for each job.
func subExec(workers int) Work {
	return withTopic(viaCommand, func(ctx context.Context, t *Turn, c *client.Client) error {
		count := t.storable(smallSize, leastCommands)
		if err := t.store(ctx, smallSize, count); err != nil {
			return err
		}
		err := t.measureOnce(smallSize, count, func() error {
			return t.mortarmq(ctx, nil, "sub", t.Name, "--group", t.Name, "--shared", "--exec", emptyJob,
				"--concurrency", fmt.Sprint(workers), "--count", fmt.Sprint(count))
		})
		if err != nil {
			return err
		}
		return awaitDone(ctx, func() error { return checkFinished(ctx, c, t.Name) })
	})
}

// shells runs the command of subExec without a broker.
func shells(workers int) Work {
	return Work{Via: "sh alone", Run: func(ctx context.Context, t *Turn) error {
		count := t.storable(smallSize, leastCommands)
		return t.measureOnce(smallSize, count, func() error {
			var group errgroup.Group
			group.SetLimit(workers)
			for range count {
				group.Go(exec.CommandContext(ctx, "/bin/sh", "-c", emptyJob).Run)
			}
			return group.Wait()
		})
	}}
}

// awaitDone waits until check finds the work in the broker's statistics.
func awaitDone(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	return await.Poll(ctx, "the broker shows the work as done", check)
}

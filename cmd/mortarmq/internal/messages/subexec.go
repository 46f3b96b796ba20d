package messages

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outlet"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

const (
	maxConcurrency = 256
	// maxVariable stays below the 128 KiB per variable at which Linux refuses to start a process.
	maxVariable = 100 << 10
	// prefetchPerJob is small because a worker that dies uses up an attempt of every message it has fetched.
	prefetchPerJob = 4
)

// execOptions are the flags that make sub run a command for each message.
type execOptions struct {
	command     string
	concurrency int
	timeout     time.Duration // 0: none
}

func (o *execOptions) add(f *pflag.FlagSet) {
	f.StringVar(&o.command, "exec", "",
		"shell `command` to run for each message; exit status 0 acknowledges, any other retries")
	f.IntVar(&o.concurrency, "concurrency", 1,
		fmt.Sprintf("number of --exec commands that run at once, up to %d", maxConcurrency))
	f.Var(cli.Duration{Value: &o.timeout, Positive: true}, "exec-timeout",
		"stop an --exec command after this long and retry its message (default: no limit)")
}

func (o *execOptions) check(f *pflag.FlagSet) error {
	switch {
	case o.command == "" && (f.Changed("concurrency") || f.Changed("exec-timeout")):
		return exit.Usagef("--concurrency and --exec-timeout require --exec")
	case o.command == "":
	case strings.TrimSpace(o.command) == "": // the shell would exit with 0 and so acknowledge everything
		return exit.Usagef("--exec is blank: is a shell variable unset?")
	case f.Changed("format") || f.Changed("json"):
		return exit.Usagef("--exec passes the value unchanged: omit --format and --json")
	case o.concurrency < 1 || o.concurrency > maxConcurrency:
		return exit.Usagef("--concurrency is %d: use 1 to %d", o.concurrency, maxConcurrency)
	}
	return nil
}

func (o *execOptions) configure(c *client.ConsumerOptions) {
	c.Concurrency, c.ParallelKeys = o.concurrency, o.concurrency > 1
	c.CreditCount, c.SharedCreditCount = prefetchPerJob*o.concurrency, o.concurrency
}

// worker is a run of sub --exec.
type worker struct {
	*member
	jobs *jobGate
	done chan error // the first reason to stop that a handler found; nil when --count is reached
}

// runWorker runs jobs until there is a reason to stop, and then lets the running ones finish.
func runWorker(ctx context.Context, m *member) error {
	w := &worker{member: m, jobs: newJobGate(m.o.count, m.consumer.Limit), done: make(chan error, 1)}
	handling, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var handlers sync.WaitGroup
	handlers.Go(func() { w.stop(w.inv.BrokerError(w.consumer.Run(handling, w.handle))) })
	spare := time.AfterFunc(spareAfter, w.tellSpare)
	var err error
	select {
	case err = <-w.done:
	case err = <-w.ended():
	case <-ctx.Done():
	}
	spare.Stop()
	if running := w.jobs.close(); running > 0 && ctx.Err() != nil {
		w.inv.Note("waiting for %s; interrupt again to stop now", cli.Count(int(running), "running command"))
	}
	w.jobs.wait()
	cancel()
	handlers.Wait()
	return err
}

func (w *worker) stop(reason error) {
	w.jobs.close()
	select {
	case w.done <- reason:
	default:
	}
}

// handle is the client.Handler.
func (w *worker) handle(ctx context.Context, m *client.Message) error {
	if ctx.Err() != nil || !w.jobs.tryEnter() {
		if w.release(m) {
			return nil
		}
		if !w.jobs.enter(ctx) {
			return giveBack(ctx)
		}
	}
	err := w.runJob(ctx, m)
	if err != nil && outlet.ReaderGone(w.inv.Stdout) {
		err = invocation.OutputError(invocation.ErrReaderGone)
	}
	if exit.HasCode(err) { // every later job would fail too, and the topic would end up dead-lettered
		w.stop(err)
		w.jobs.leave(false)
		if w.release(m) {
			return nil
		}
		return giveBack(ctx)
	}
	if w.jobs.leave(err == nil) {
		w.stop(nil)
	}
	w.noteProgress()
	return err
}

// release passes a job that this worker does not run to the other members of a shared group, and reports whether it
// could. The handler's result is then ignored.
func (w *worker) release(m *client.Message) bool { return w.consumer.Shared() && m.Release() == nil }

// giveBack is the result of a handler that returns its message without using up an attempt.
func giveBack(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// runJob runs the command for m. An error with an exit code means that this machine cannot run it at all.
func (w *worker) runJob(ctx context.Context, m *client.Message) error {
	if limit := w.o.exec.timeout; limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("it exceeded --exec-timeout %v", limit))
		defer cancel()
	}
	stderr, err := newStderrTail(w.inv.Stderr)
	if err != nil {
		return exit.OrLocal(fmt.Errorf("--exec: starting the shell: %w", err))
	}
	cmd, release, err := shellCommand(ctx, w.o.exec.command)
	if err == nil {
		defer release()
		cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(m.Value), w.inv.Stdout, stderr.input
		cmd.Env, cmd.WaitDelay = jobEnvironment(w.o.group, m), killDelay
		err = cmd.Start()
	}
	started := err == nil
	if started {
		err = cmd.Wait()
	}
	stopped, output := ctx.Err() != nil, stderr.finish()
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // status 0, but a background process still holds its input
		return nil
	case stopped:
		return newJobError(fmt.Errorf("command stopped: %w", context.Cause(ctx)), output)
	case !started:
		return exit.OrLocal(fmt.Errorf("--exec: starting the shell: %w", err))
	}
	return newJobError(fmt.Errorf("command failed: %w", err), output)
}

// killDelay is the time between SIGTERM and SIGKILL.
const killDelay = time.Second

// jobEnvironment adds a message's metadata to the environment. The prefix is not MORTAR_, which is for settings.
func jobEnvironment(group string, m *client.Message) []string {
	p := msgjson.PropertiesOf(m.Properties())
	headers := []byte("[]")
	if len(p.Headers) > 0 {
		headers, _ = json.Marshal(p.Headers) // strings always have a JSON form
	}
	env := os.Environ()
	for prefix, value := range map[string][]byte{
		"MORTARMQ_KEY=": m.Key, "MORTARMQ_TAG=": []byte(p.Tag), "MORTARMQ_ID=": []byte(p.ID),
		"MORTARMQ_HEADERS=": headers,
	} {
		env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, prefix) })
		if len(value) <= maxVariable && safeInEnvironment(value) {
			env = append(env, prefix+string(value))
		}
	}
	return append(env,
		"MORTARMQ_KEY_BASE64="+base64.StdEncoding.EncodeToString(m.Key),
		"MORTARMQ_STORED_AT="+msgjson.Time(m.StoredAt()),
		"MORTARMQ_TOPIC="+m.Topic,
		"MORTARMQ_GROUP="+group,
		fmt.Sprint("MORTARMQ_PARTITION=", m.Partition),
		fmt.Sprint("MORTARMQ_SEQUENCE=", m.Sequence),
		fmt.Sprint("MORTARMQ_ATTEMPT=", m.Attempt),
		fmt.Sprint("MORTARMQ_PRODUCER_ID=", m.ProducerID),
		fmt.Sprint("MORTARMQ_PRODUCER_SEQ=", m.ProducerSeq),
		fmt.Sprint("MORTARMQ_REDRIVEN=", m.Redriven),
	)
}

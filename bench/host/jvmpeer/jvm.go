// Package jvmpeer runs Apache Kafka and RocketMQ for the benchmark, with the JVM settings that each project recommends
// for production. Their jars come from Maven.
package jvmpeer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// startTimeout is how long a broker may take to serve.
const startTimeout = 5 * time.Minute

// Options say where and how large a peer runs.
type Options struct {
	// Dir is an empty directory for data and configuration.
	Dir string
	// Log is the file to which the processes' output is appended.
	Log string
	// HeapMiB is the heap of each broker.
	HeapMiB int
	// KeyStore, if set, is a PEM file with a key and its certificate. It gives a single Kafka node a TLS listener.
	KeyStore string
	// Failover keeps Kafka's default session timeout, so that it replaces a leader that has failed.
	Failover bool
}

// heap returns the flags for a heap of a fixed size whose pages are touched at startup, not during a measurement.
func heap(mib int) []string {
	return []string{fmt.Sprintf("-Xms%dm", mib), fmt.Sprintf("-Xmx%dm", mib), "-XX:+AlwaysPreTouch"}
}

// needPrograms reports the first program that is not on PATH.
func needPrograms(names ...string) error {
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("%s is not installed", name)
		}
	}
	return nil
}

// jarVersion returns the version in the file name of an artifact's jar in dir.
func jarVersion(dir, artifact string) (string, error) {
	jars, _ := filepath.Glob(filepath.Join(dir, artifact+"-[0-9]*.jar")) // a bad pattern matches nothing
	if len(jars) != 1 {
		return "", fmt.Errorf("%s has %d jars of %s: delete the directory and try again", dir, len(jars), artifact)
	}
	return strings.TrimSuffix(strings.TrimPrefix(filepath.Base(jars[0]), artifact+"-"), ".jar"), nil
}

// processes are the programs of one peer. They are killed if this process dies.
type processes struct {
	log  string
	list []*process
	// alive ends when any of them has exited unexpectedly.
	alive  context.Context
	exited context.CancelCauseFunc
}

type process struct {
	cmd *exec.Cmd
	// done is closed when it has exited.
	done         chan struct{}
	exitExpected atomic.Bool
}

func newProcesses(log string) *processes {
	p := &processes{log: log}
	p.alive, p.exited = context.WithCancelCause(context.Background())
	return p
}

// start starts cmd. Outputs that it has not set go to the log.
func (p *processes) start(name string, cmd *exec.Cmd) error {
	started, err := p.launch(name, cmd)
	if err == nil {
		p.list = append(p.list, started)
	}
	return err
}

// restart replaces a process that has exited with one that has the same arguments.
func (p *processes) restart(name string, index int) error {
	old := p.list[index].cmd
	started, err := p.launch(name, exec.Command(old.Path, old.Args[1:]...))
	if err == nil {
		p.list[index] = started
	}
	return err
}

func (p *processes) launch(name string, cmd *exec.Cmd) (*process, error) {
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the process has its own descriptor
	cmd.Stderr = log
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	started := &process{cmd: cmd, done: make(chan struct{})}
	go func() {
		defer close(started.done)
		err := cmd.Wait()
		if !started.exitExpected.Load() {
			p.exited(errors.Join(fmt.Errorf("%s exited; see %s", name, p.log), err))
		}
	}()
	return started, nil
}

// await polls until ready returns nil.
func (p *processes) await(ctx context.Context, ready func() error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		err := ready()
		if err == nil {
			return nil
		}
		select {
		case <-p.alive.Done():
			return context.Cause(p.alive)
		case <-ctx.Done():
			return fmt.Errorf("%w: %w; see %s", ctx.Err(), err, p.log)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// Alive returns a context that ends, with the reason as its cause, when one of the processes exits.
func (p *processes) Alive() context.Context { return p.alive }

// Signal sends a signal to every process.
func (p *processes) Signal(sig syscall.Signal) {
	for _, each := range p.list {
		_ = each.cmd.Process.Signal(sig) // Alive reports one that has exited
	}
}

// Kill ends every process and waits for it.
func (p *processes) Kill() {
	p.Signal(syscall.SIGKILL)
	for _, each := range p.list {
		<-each.done
	}
}

// CompileTime returns the CPU time that the JVMs have spent in their just-in-time compilers.
func (p *processes) CompileTime() (sum time.Duration) {
	for _, each := range p.list {
		tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", each.cmd.Process.Pid)) // the pattern is valid
		for _, task := range tasks {
			stat, _ := os.ReadFile(task) // empty if the thread has ended
			sum += compilerTime(stat)
		}
	}
	return sum
}

// compilerTime returns the user and system time in a thread's stat file (proc(5)) if it is a compiler thread.
func compilerTime(stat []byte) (sum time.Duration) {
	const tick = 10 * time.Millisecond
	_, rest, _ := bytes.Cut(stat, []byte(" CompilerThre) "))
	if fields := strings.Fields(string(rest)); len(fields) > 12 {
		for _, field := range fields[11:13] {
			ticks, _ := strconv.Atoi(field) // the kernel writes numbers
			sum += time.Duration(ticks) * tick
		}
	}
	return sum
}

func writeLines(path string, lines ...string) error {
	return os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600)
}

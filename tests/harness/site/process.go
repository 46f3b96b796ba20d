package site

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const logTailBytes = 4 << 10

// Process is a program other than a broker. It has its own process group, so that signals reach its children too. A
// nil *Process is one that never started.
type Process struct {
	Cmd *exec.Cmd

	log       string
	exited    chan struct{}
	dismissed atomic.Bool
}

// Environ returns the environment without the variables that would point mortarmq or mortarctl at another deployment.
func Environ() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "MORTAR_") || strings.HasPrefix(v, "MORTARCTL_")
	})
}

// StartProcess starts cmd. It appends standard error to the log, and standard output unless cmd redirects it.
func StartProcess(cmd *exec.Cmd, logPath string) (*Process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the process has its own descriptor
	cmd.Stderr = log
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	if cmd.Env == nil {
		cmd.Env = Environ()
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &Process{Cmd: cmd, log: logPath, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // Crashed reads the status
		close(p.exited)
	}()
	return p, nil
}

// Exited is closed when a process that was started has ended.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Running reports whether the process has started and not ended.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Signal sends a signal to the process group.
func (p *Process) Signal(s syscall.Signal) {
	if p.Running() {
		_ = syscall.Kill(-p.Cmd.Process.Pid, s) // it may just have ended
	}
}

// Dismiss announces that a running process is about to be stopped, so that its end does not count as a crash.
func (p *Process) Dismiss() {
	if p.Running() {
		p.dismissed.Store(true)
	}
}

// Stop sends a signal to the process, but not to its children, and waits until it exits with status 0.
func (p *Process) Stop(s syscall.Signal) error {
	p.Dismiss()
	if err := p.Cmd.Process.Signal(s); err != nil {
		return err
	}
	select {
	case <-p.exited:
	case <-time.After(await.Limit):
		p.Kill()
	}
	if !p.Cmd.ProcessState.Success() {
		return fmt.Errorf("after signal %d: %v\n%s", s, p.Cmd.ProcessState, p.Tail())
	}
	return nil
}

// Kill ends the process group with SIGKILL and waits for the process.
func (p *Process) Kill() {
	if p.Running() {
		p.Dismiss()
		p.Signal(syscall.SIGKILL)
		<-p.exited
	}
}

// Crashed returns an error if the process has ended by itself.
func (p *Process) Crashed() error {
	if p == nil || p.Running() || p.dismissed.Load() {
		return nil
	}
	return fmt.Errorf("ended by itself with %v\n%s", p.Cmd.ProcessState, p.Tail())
}

// Log returns the whole log of a process that was started.
func (p *Process) Log() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// Tail returns the name and the end of the log.
func (p *Process) Tail() string {
	if p == nil {
		return ""
	}
	text := p.Log()
	return fmt.Sprintf("--- %s:\n%s", filepath.Base(p.log), text[max(0, len(text)-logTailBytes):])
}

package history

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
)

// process is a program in a process group of its own, so that signals reach its children too. A nil *process is one
// that never started.
type process struct {
	cmd    *exec.Cmd
	log    string
	exited chan struct{}
	// dismissed is set once the test has killed it or told it to stop.
	dismissed atomic.Bool
}

// startProcess appends standard error to the log, and standard output unless cmd has another use for it.
func startProcess(cmd *exec.Cmd, logPath string) (*process, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the process has its own descriptor
	if cmd.Stderr = log; cmd.Stdout == nil {
		cmd.Stdout = log
	}
	cmd.Env, cmd.SysProcAttr = environment(), &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, log: logPath, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // crashed reads the status
		close(p.exited)
	}()
	return p, nil
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) signal(s syscall.Signal) {
	if p != nil && p.running() {
		_ = syscall.Kill(-p.cmd.Process.Pid, s) // it may just have ended
	}
}

func (p *process) kill() {
	if p != nil && p.running() {
		p.dismissed.Store(true)
		p.signal(syscall.SIGKILL)
		<-p.exited
	}
}

// crashed returns an error if the process has ended by itself.
func (p *process) crashed() error {
	if p == nil || p.running() || p.dismissed.Load() {
		return nil
	}
	text, _ := os.ReadFile(p.log)
	return fmt.Errorf("ended by itself with %v; the end of %s:\n%s", p.cmd.ProcessState, filepath.Base(p.log),
		text[max(0, len(text)-600):])
}

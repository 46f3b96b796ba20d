package mortartest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

const logFile = "mortard.log"

// addresses are the listener addresses that mortard writes to its ready file.
type addresses struct {
	Client string `json:"client"`
	Admin  string `json:"admin"`
	Kafka  string `json:"kafka"`
}

func (a addresses) commandLineFlags() []string {
	return []string{
		"--listen-client=" + a.Client, "--listen-admin=" + a.Admin, "--listen-kafka=" + cmp.Or(a.Kafka, "off"),
	}
}

// process is one run of mortard.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// startProcess starts command and waits until the broker is ready. It appends the broker's output to the log in dir.
func startProcess(ctx context.Context, dir string, command []string) (p *process, addrs addresses, err error) {
	log, err := os.OpenFile(filepath.Join(dir, logFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, addrs, err
	}
	defer log.Close()
	ready := filepath.Join(dir, "ready.json")
	defer os.Remove(ready) // so that a restart does not read this run's file

	cmd := exec.Command(command[0], slices.Concat(command[1:], []string{"--ready-file=" + ready})...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, killWithParentAttr()
	cmd.Env = slices.DeleteFunc(os.Environ(), func(pair string) bool {
		return strings.HasPrefix(pair, "MORTAR_") || strings.HasPrefix(pair, "NOTIFY_SOCKET=")
	})
	p = &process{cmd, make(chan struct{})}
	started := make(chan error)
	go p.run(started)
	if err := <-started; err != nil {
		return nil, addrs, err
	}
	if err := p.awaitReady(ctx, ready, &addrs); err != nil {
		_ = p.kill()
		return nil, addrs, err
	}
	return p, addrs, nil
}

// run starts the process and waits for it. It stays locked to its OS thread, because the kernel kills the child when
// the thread that started it ends.
func (p *process) run(started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer close(p.exited)
	err := p.cmd.Start()
	if started <- err; err == nil {
		_ = p.cmd.Wait() // the result is in ProcessState
	}
}

func (p *process) awaitReady(ctx context.Context, file string, addrs *addresses) error {
	for {
		if text, err := os.ReadFile(file); err == nil {
			return json.Unmarshal(text, addrs)
		}
		select {
		case <-p.exited:
			return fmt.Errorf("it ended with %v", p.cmd.ProcessState)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// kill kills the process and waits for it. It returns an error if the process had already ended by itself.
func (p *process) kill() error {
	select {
	case <-p.exited:
		return fmt.Errorf("mortard ended during the test with %v", p.cmd.ProcessState)
	default:
	}
	err := p.cmd.Process.Kill()
	<-p.exited
	return err
}

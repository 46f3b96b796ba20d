//go:build unix

package messages

import (
	"bytes"
	"context"
	"os/exec"
	"syscall"
	"time"
)

const shell = "/bin/sh"

// watchdogScript kills its own process group when its input closes.
const watchdogScript = `trap '' TERM HUP; read -r _; kill -s KILL 0`

// shellCommand prepares script to run in its own process group, so that Ctrl-C does not interrupt it and the end of ctx
// stops its children too. The caller calls release when the command has ended.
//
// The group's leader is a watchdog that reads a pipe from this process. However this process dies, the job dies with it
// instead of running alongside its own redelivery. The watchdog also keeps the group's id from being reused until
// release.
func shellCommand(ctx context.Context, script string) (cmd *exec.Cmd, release func(), err error) {
	watchdog := exec.Command(shell, "-c", watchdogScript)
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if _, err := watchdog.StdinPipe(); err != nil { // stays open until Wait
		return nil, nil, err
	}
	if err := watchdog.Start(); err != nil {
		return nil, nil, err
	}
	group := watchdog.Process.Pid
	var killAt time.Time // written before cmd.Wait returns
	cmd = exec.CommandContext(ctx, shell, "-c", script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	cmd.Cancel = func() error {
		killAt = time.Now().Add(killDelay)
		return syscall.Kill(-group, syscall.SIGTERM)
	}
	return cmd, func() { // errors mean that the processes are already gone
		if !killAt.IsZero() {
			time.Sleep(time.Until(killAt)) // the shell exits at once, while its children may still be cleaning up
			_ = syscall.Kill(-group, syscall.SIGKILL)
		}
		_ = watchdog.Process.Kill()
		_ = watchdog.Wait()
	}, nil
}

// safeInEnvironment reports whether a variable can hold b. The shell does not parse what a variable expands to as code.
func safeInEnvironment(b []byte) bool { return bytes.IndexByte(b, 0) < 0 }

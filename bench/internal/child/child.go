// Package child starts the running program again, for a part of the benchmark that needs a process of its own.
package child

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// marker is the first argument of a child. Its role and the role's argument follow.
const marker = "child"

// Command returns the command of a child, which is killed when this process dies.
func Command(ctx context.Context, role, arg string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self, marker, role, arg)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd, nil
}

// Main runs the function of this process's role and exits, if Command started the process. Otherwise it returns.
func Main(roles map[string]func(arg string) error) {
	if len(os.Args) != 4 || os.Args[1] != marker || roles[os.Args[2]] == nil {
		return
	}
	role, arg := os.Args[2], os.Args[3]
	if err := roles[role](arg); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", role, err)
		os.Exit(1)
	}
	os.Exit(0)
}

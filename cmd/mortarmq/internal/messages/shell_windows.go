package messages

import (
	"context"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"

	"golang.org/x/sys/windows"
)

// shellCommand prepares script to run in its own process group, so that Ctrl-C does not interrupt it. The end of ctx
// kills it with its children. The caller calls release when the command has ended.
func shellCommand(ctx context.Context, script string) (cmd *exec.Cmd, release func(), err error) {
	system, err := windows.GetSystemDirectory()
	if err != nil {
		return nil, nil, err
	}
	cmd = exec.CommandContext(ctx, filepath.Join(system, "cmd.exe"))
	// cmd.exe does not follow the usual quoting rules; with /s it only removes the outer quotes.
	cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: `cmd.exe /d /s /c "` + script + `"`,
		CreationFlags: windows.CREATE_NEW_PROCESS_GROUP}
	cmd.Cancel = func() error {
		return exec.Command(filepath.Join(system, "taskkill.exe"), "/f", "/t", "/pid",
			strconv.Itoa(cmd.Process.Pid)).Run()
	}
	return cmd, func() {}, nil
}

var plainKey = regexp.MustCompile(`^[\w.:-]*$`)

// safeInEnvironment reports whether a variable can hold b. cmd.exe expands variables before it parses a line, so other
// characters could become code.
func safeInEnvironment(b []byte) bool { return plainKey.Match(b) }

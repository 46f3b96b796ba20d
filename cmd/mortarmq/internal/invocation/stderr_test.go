//go:build linux

package invocation

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
)

// What a shell has started with & draws nothing over the command that is typed next.
func TestProgress_IsForTheForeground(t *testing.T) {
	const role = "MORTARMQ_TEST_TERMINAL"
	again := func(as string, terminal *os.File, attr *syscall.SysProcAttr) error {
		c := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		c.Env = append(os.Environ(), role+"="+as)
		c.Stdin, c.SysProcAttr = terminal, attr
		out, err := c.CombinedOutput()
		if err != nil {
			return fmt.Errorf("%s: %w: %s", as, err, out)
		}
		return nil
	}
	switch as := os.Getenv(role); as {
	case "":
		_, terminal := clitest.OpenTerminal(t)
		if !inForeground(terminal) {
			t.Error("a terminal that controls somebody else counts as another one's")
		}
		if err := again("foreground", terminal, &syscall.SysProcAttr{Setsid: true, Setctty: true}); err != nil {
			t.Error(err)
		}
	case "foreground":
		if !inForeground(os.Stdin) {
			t.Error("it is not in the foreground")
		}
		if err := again("background", os.Stdin, &syscall.SysProcAttr{Setpgid: true}); err != nil {
			t.Error(err)
		}
	case "background":
		if inForeground(os.Stdin) {
			t.Error("it is in the foreground")
		}
	}
}

// A line that comes meanwhile stands by itself, not behind the progress.
func TestProgress_MakesRoomForOtherLines(t *testing.T) {
	var out bytes.Buffer
	inv := &Invocation{Stderr: &out}
	lineWriter{inv}.show("5 messages")
	lineWriter{inv}.show("6 messages")
	inv.Note("connection lost")
	inv.Note("connected")
	lineWriter{inv}.clear()
	if want := clearLine + "5 messages" + clearLine + "6 messages" + clearLine + "mortarmq: connection lost\nmortarmq: connected\n"; out.String() != want {
		t.Errorf("%q, want %q", out.String(), want)
	}
}

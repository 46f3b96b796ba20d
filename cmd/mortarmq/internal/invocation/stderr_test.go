//go:build linux

package invocation

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a new terminal.
func openTerminal(t *testing.T) (outer, inner *os.File) {
	t.Helper()
	outer, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip("no terminals here: ", err)
	}
	t.Cleanup(func() { outer.Close() })
	if err := unix.IoctlSetPointerInt(int(outer.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(outer.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	inner, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { inner.Close() })
	return outer, inner
}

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
		_, terminal := openTerminal(t)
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

//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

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

// All nodes are asked in half of the time that there is, however little that is.
func TestAdmin_AsksAllInTime(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond)
	defer cancel()
	if d := hedgeFor(ctx, 3); d <= 0 || d > 100*time.Millisecond {
		t.Errorf("with 600 ms for three nodes the next one is asked after %v", d)
	}
	if d := hedgeFor(t.Context(), 3); d != hedgeAfter {
		t.Errorf("without a limit the next one is asked after %v", d)
	}
}

// A line that comes meanwhile stands by itself, not behind the progress.
func TestProgress_MakesRoomForOtherLines(t *testing.T) {
	var out bytes.Buffer
	a := &app{stderr: &out}
	errorLines{a}.show("5 messages")
	errorLines{a}.show("6 messages")
	a.note("connection lost")
	a.note("connected")
	errorLines{a}.clear()
	if want := clearLine + "5 messages" + clearLine + "6 messages" + clearLine + "mortarmq: connection lost\nmortarmq: connected\n"; out.String() != want {
		t.Errorf("%q, want %q", out.String(), want)
	}
}

func TestSub_EscapesControlBytesOnATerminal(t *testing.T) {
	startBroker(t, 1)
	mortarmq(t, "", "pub", "t", "--key", "\u009b", "\x1b[31mü\xff")
	outer, inner := openTerminal(t)
	if code := run(t.Context(), []string{"sub", "t", "--group", "g", "--count", "1", "--format", "\x1b[1m%k %V %v|"}, nil, inner, io.Discard); code != exitDone {
		t.Fatalf("exit code %d", code)
	}
	if got, err := bufio.NewReader(outer).ReadString('|'); got != "\x1b[1m"+`\u009b 8 \x1b[31mü\xff|` {
		t.Errorf("the terminal got %q, %v", got, err)
	}
}

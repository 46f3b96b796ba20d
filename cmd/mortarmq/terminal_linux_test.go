package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// onTerminal returns what write sends to a pseudo-terminal.
func onTerminal(t *testing.T, write func(terminal *os.File)) string {
	t.Helper()
	screen, terminal := openTerminal(t)
	write(terminal)
	_ = terminal.Close()
	shown, _ := io.ReadAll(screen) // it ends with EIO
	return string(shown)
}

func TestTerminal_NamesAreEscapedOnBothStreamsButNotInPipes(t *testing.T) {
	const name = "a\u202eb"
	damaged := writeFile(t, name, "MMQS")
	command := func(args ...string) func(io.Writer) {
		return func(w io.Writer) { run(t.Context(), args, strings.NewReader(""), w, w) }
	}
	for what, write := range map[string]func(io.Writer){
		"an error":      command("dump", "/nonexistent/"+name),
		"a usage error": command("--" + name),
		"dump":          command("dump", damaged),
		"a note":        func(w io.Writer) { (&invocation.Invocation{Stderr: w}).Note("topic %s", name) },
		"a question": func(w io.Writer) {
			(&invocation.Invocation{Stderr: w, Stdin: strings.NewReader("n\n")}).Confirm(t.Context(), name)
		},
	} {
		shown := onTerminal(t, func(terminal *os.File) { write(terminal) })
		if strings.Contains(shown, name) || !strings.Contains(shown, `a\u202eb`) {
			t.Errorf("%s on a terminal: %q", what, shown)
		}
		var piped strings.Builder
		write(&piped)
		if !strings.Contains(piped.String(), name) {
			t.Errorf("%s in a pipe: %q", what, piped.String())
		}
	}
}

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

func TestSub_EscapesControlBytesOnATerminal(t *testing.T) {
	startBroker(t, 1)
	mortarmq(t, "", "pub", "t", "--key", "\u009b", "\x1b[31mü\xff")
	outer, inner := openTerminal(t)
	if code := run(t.Context(), []string{"sub", "t", "--group", "g", "--count", "1", "--format", "\x1b[1m%k %V %v|"}, nil, inner, io.Discard); code != exit.OK {
		t.Fatalf("exit code %d", code)
	}
	if got, err := bufio.NewReader(outer).ReadString('|'); got != "\x1b[1m"+`\u009b 8 \x1b[31mü\xff|` {
		t.Errorf("the terminal got %q, %v", got, err)
	}
}

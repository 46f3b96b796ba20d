package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// onTerminal returns what write sends to a pseudo-terminal.
func onTerminal(t *testing.T, write func(terminal *os.File)) string {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer screen.Close()
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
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
		"a note":        func(w io.Writer) { (&app{stderr: w}).note("topic %s", name) },
		"a question": func(w io.Writer) {
			(&app{stderr: w, stdin: strings.NewReader("n\n")}).confirm(t.Context(), name)
		},
	} {
		shown := onTerminal(t, func(terminal *os.File) { write(terminal) })
		if strings.Contains(shown, name) || !strings.Contains(shown, `a\u202eb`) {
			t.Errorf("%s on a terminal: %q", what, shown)
		}
		var piped strings.Builder
		if write(&piped); !strings.Contains(piped.String(), name) {
			t.Errorf("%s in a pipe: %q", what, piped.String())
		}
	}
}

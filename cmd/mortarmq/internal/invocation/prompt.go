package invocation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// Interactive reports whether standard input is a terminal.
func (inv *Invocation) Interactive() bool {
	return cli.IsTerminal(inv.Stdin)
}

// AskSecret reads a line from the terminal without echo.
func (inv *Invocation) AskSecret(ctx context.Context, prompt string) (string, error) {
	fd := int(inv.Stdin.(*os.File).Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("reading from the terminal: %w", err)
	}
	fmt.Fprint(inv.Stderr, prompt)
	defer fmt.Fprintln(inv.Stderr)
	type line struct {
		text []byte
		err  error
	}
	read := make(chan line, 1)
	go func() {
		text, err := term.ReadPassword(fd)
		read <- line{text, err}
	}()
	select {
	case l := <-read:
		if l.err != nil && !errors.Is(l.err, io.EOF) {
			return "", fmt.Errorf("reading from the terminal: %w", l.err)
		}
		return string(l.text), nil
	case <-ctx.Done():
		_ = term.Restore(fd, before) // the process exits with the read pending
		return "", ErrInterrupted
	}
}

// Confirm asks a question on standard error. Anything but yes, including an interrupt, means no.
func (inv *Invocation) Confirm(ctx context.Context, question string) bool {
	return cli.Confirm(ctx, inv.Stdin, inv.Stderr, question)
}

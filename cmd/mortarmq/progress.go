package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// When the progress line appears, and how often it changes.
const (
	progressAfter = time.Second
	progressEvery = 200 * time.Millisecond
)

// progress shows status on standard error while work goes on for long, if that is a terminal and this program is what runs in its
// foreground: nobody else's line is wiped. The caller ends it with stop, which clears the line.
func (a *app) progress(status func() string) (stop func()) {
	f, ok := a.stderr.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return func() {}
	}
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		next := time.NewTimer(progressAfter)
		defer next.Stop()
		for {
			select {
			case <-next.C:
				if canRedraw(f) {
					errorLines{a}.show(status())
				}
				next.Reset(progressEvery)
			case <-done:
				if canRedraw(f) {
					errorLines{a}.clear()
				}
				return
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}

// errorLines writes to standard error what is a line of its own, where a progress line may stand. Any goroutine.
type errorLines struct{ a *app }

// clearLine goes to the line's beginning and clears it.
const clearLine = "\r\x1b[K"

// Write implements io.Writer.
func (e errorLines) Write(b []byte) (int, error) {
	e.clear()
	e.a.line.Lock()
	defer e.a.line.Unlock()
	if _, err := fmt.Fprint(e.a.stderr, cli.EscapeFor(e.a.stderr, string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// show replaces the progress line.
func (e errorLines) show(status string) {
	e.a.line.Lock()
	defer e.a.line.Unlock()
	fmt.Fprint(e.a.stderr, clearLine+cli.EscapeFor(e.a.stderr, status))
	e.a.lineShown = true
}

func (e errorLines) clear() {
	e.a.line.Lock()
	defer e.a.line.Unlock()
	if e.a.lineShown {
		fmt.Fprint(e.a.stderr, clearLine)
		e.a.lineShown = false
	}
}

// typed tells whether somebody types what this program reads.
func (a *app) typed() bool {
	return cli.IsTerminal(a.stdin)
}

// askSecret has somebody type a line that the terminal doesn't show.
func (a *app) askSecret(ctx context.Context, prompt string) (string, error) {
	fd := int(a.stdin.(*os.File).Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", fmt.Errorf("reading from the terminal: %w", err)
	}
	fmt.Fprint(a.stderr, prompt)
	defer fmt.Fprintln(a.stderr)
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
		_ = term.Restore(fd, before) // the process ends while it reads
		return "", errInterrupted
	}
}

// hint tells somebody at a terminal what goes on. Scripts need no such thing.
func (a *app) hint(format string, args ...any) {
	if cli.IsTerminal(a.stderr) {
		a.note(format, args...)
	}
}

// byteCount prints a number of bytes for people.
func byteCount(n uint64) string {
	const unit = 1024
	if n < unit {
		return fmt.Sprintf("%d B", n)
	}
	v, suffix := float64(n)/unit, 0
	for v >= unit && suffix < len("KMGTP")-1 {
		v /= unit
		suffix++
	}
	return fmt.Sprintf("%.1f %ciB", v, "KMGTP"[suffix])
}

package invocation

import (
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// Note writes a line to standard error.
func (inv *Invocation) Note(format string, args ...any) {
	fmt.Fprintf(lineWriter{inv}, "mortarmq: "+format+"\n", args...)
}

// NoteOnce is Note for the first call with a key. Later calls do nothing.
func (inv *Invocation) NoteOnce(key, format string, args ...any) {
	if _, repeated := inv.noted.LoadOrStore(key, true); !repeated {
		inv.Note(format, args...)
	}
}

// Hint is Note, but only if standard error is a terminal.
func (inv *Invocation) Hint(format string, args ...any) {
	if cli.IsTerminal(inv.Stderr) {
		inv.Note(format, args...)
	}
}

// The delay before the progress line appears, and its refresh interval.
const (
	progressAfter = time.Second
	progressEvery = 200 * time.Millisecond
)

// Progress shows a status line on standard error during long operations. It draws only on a terminal and only in the
// foreground, so that it never erases another program's line. stop clears the line.
func (inv *Invocation) Progress(status func() string) (stop func()) {
	f, ok := inv.Stderr.(*os.File)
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
					lineWriter{inv}.show(status())
				}
				next.Reset(progressEvery)
			case <-done:
				if canRedraw(f) {
					lineWriter{inv}.clear()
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

// lineWriter writes whole lines to standard error, clearing the progress line first. It is safe for concurrent use.
type lineWriter struct{ inv *Invocation }

// clearLine returns the cursor and erases the line.
const clearLine = "\r\x1b[K"

func (e lineWriter) Write(b []byte) (int, error) {
	e.clear()
	e.inv.stderrMu.Lock()
	defer e.inv.stderrMu.Unlock()
	if _, err := fmt.Fprint(e.inv.Stderr, cli.EscapeFor(e.inv.Stderr, string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// show replaces the progress line.
func (e lineWriter) show(status string) {
	e.inv.stderrMu.Lock()
	defer e.inv.stderrMu.Unlock()
	fmt.Fprint(e.inv.Stderr, clearLine+cli.EscapeFor(e.inv.Stderr, status))
	e.inv.progressShown = true
}

func (e lineWriter) clear() {
	e.inv.stderrMu.Lock()
	defer e.inv.stderrMu.Unlock()
	if e.inv.progressShown {
		fmt.Fprint(e.inv.Stderr, clearLine)
		e.inv.progressShown = false
	}
}

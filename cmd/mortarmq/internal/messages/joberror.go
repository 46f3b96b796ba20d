package messages

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

// A command that exits with retryAfterStatus (EX_TEMPFAIL) may choose its retry delay, in a last line of standard error
// that starts with retryAfterPrefix.
const (
	retryAfterStatus = 75
	retryAfterPrefix = "retry-after:"
)

// A command that exits with rejectStatus (EX_DATAERR) rejects its message if its last line of standard error starts
// with rejectPrefix. The status alone does not, because programs use it for their own reasons.
const (
	rejectStatus = 65
	rejectPrefix = "reject:"
)

// stderrTail passes a command's standard error on and remembers its end.
//
// It owns the pipe, because os/exec would close one of its own while the command's background processes still write.
type stderrTail struct {
	input *os.File      // the command's end of the pipe
	ended chan struct{} // closed when nothing holds that end any more

	mu   sync.Mutex
	last []byte
}

func newStderrTail(out io.Writer) (*stderrTail, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	t := &stderrTail{input: w, ended: make(chan struct{})}
	go func() {
		defer close(t.ended)
		defer r.Close()
		buf := make([]byte, 8<<10)
		for n, err := 0, error(nil); err == nil; {
			if n, err = r.Read(buf); n > 0 {
				t.keep(buf[:n])
				_, _ = out.Write(buf[:n]) // a job does not fail for the worker's log
			}
		}
	}()
	return t, nil
}

func (t *stderrTail) keep(b []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last, b...)
	if extra := len(t.last) - protocol.MaxNackError; extra > 0 {
		t.last = t.last[:copy(t.last, t.last[extra:])]
	}
}

// finish returns the end of the output of a command that has exited. It waits for up to killDelay for the rest.
func (t *stderrTail) finish() string {
	_ = t.input.Close() // nothing was written through this descriptor
	select {
	case <-t.ended:
	case <-time.After(killDelay):
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(strings.ToValidUTF8(string(t.last), "\uFFFD"))
}

// jobError is the failure of a command. Its text, which the broker stores, ends with the command's standard error.
type jobError struct {
	cause  error
	stderr string
}

// newJobError also applies the retry delay or the rejection that the command has asked for.
func newJobError(cause error, stderr string) error {
	var status *exec.ExitError
	switch {
	case !errors.As(cause, &status):
	case status.ExitCode() == retryAfterStatus:
		if delay, ok := retryDelay(stderr); ok {
			cause = client.RetryAfter(delay, cause)
		}
	case status.ExitCode() == rejectStatus && strings.HasPrefix(lastLine(stderr), rejectPrefix):
		cause = rejection{cause}
	}
	return &jobError{cause, stderr}
}

// rejection is an error that also matches client.ErrReject.
type rejection struct{ error }

func (r rejection) Unwrap() []error { return []error{r.error, client.ErrReject} }

// lastLine returns the last line in lower case.
func lastLine(stderr string) string {
	return strings.ToLower(stderr[strings.LastIndexByte(stderr, '\n')+1:])
}

func retryDelay(stderr string) (delay time.Duration, ok bool) {
	text, ok := strings.CutPrefix(lastLine(stderr), retryAfterPrefix)
	if text = strings.TrimSpace(text); strings.Trim(text, "0123456789") == "" { // seconds, as in HTTP
		text += "s"
	}
	delay, err := parse.Duration(text)
	return delay, ok && err == nil
}

func (e *jobError) Unwrap() error { return e.cause }

// Error drops the start of the output where the whole would exceed what a NACK carries.
func (e *jobError) Error() string {
	if e.stderr == "" {
		return e.cause.Error()
	}
	head, tail := e.cause.Error()+": ", e.stderr
	for tail != "" && (len(head)+len(tail) > protocol.MaxNackError || !utf8.RuneStart(tail[0])) {
		tail = tail[1:]
	}
	return head + tail
}

// LogValue leaves out the output, which the worker has already printed.
func (e *jobError) LogValue() slog.Value { return slog.StringValue(e.cause.Error()) }

package broker

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/host"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

type deadlineWriter interface {
	io.Writer
	SetWriteDeadline(time.Time) error
}

// fillUntilBlocked writes to w until it takes no more, and returns the number of writes.
func fillUntilBlocked(t *testing.T, w deadlineWriter) (writes int) {
	t.Helper()
	for ; ; writes++ {
		harness.Check(t, w.SetWriteDeadline(time.Now().Add(100*time.Millisecond)))
		_, err := w.Write(make([]byte, 4096))
		if errors.Is(err, os.ErrDeadlineExceeded) {
			harness.Check(t, w.SetWriteDeadline(time.Time{}))
			return writes
		}
		harness.Check(t, err)
	}
}

func newPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	harness.Check(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	return r, w
}

// startWritingTo starts a broker whose standard output and standard error are out, and creates a topic, which is
// audited.
func startWritingTo(t *testing.T, out io.Writer) *daemon {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	d, file := &daemon{stop: stop, done: make(chan error, 1)}, filepath.Join(t.TempDir(), "ready")
	args := []string{"--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0",
		"--journal-file-bytes", "4194304", "--ready-file", file}
	go func() { d.done <- run(ctx, args, out, out) }()
	await.Until(t, "the broker is ready", func() error {
		text, err := os.ReadFile(file)
		return errors.Join(err, json.Unmarshal(text, &d.ready))
	})
	ctx, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	c, err := client.Dial(ctx, d.ready.Client, client.WithLogger(nil))
	harness.Check(t, err)
	defer c.Close()
	_, err = c.Declare(ctx, "orders", client.DeclareOptions{Partitions: 1})
	harness.Check(t, err)
	return d
}

func TestRun_AFullPipeDelaysOnlyTheOutput(t *testing.T) {
	t.Parallel()
	r, w := newPipe(t)
	fillUntilBlocked(t, w)
	d := startWritingTo(t, w)
	defer d.end(t)
	go io.Copy(&d.stderr, r)
	await.True(t, "the reader gets the ready line and the audit record", func() bool {
		text := d.stderr.String()
		return strings.Contains(text, "mortard ready: ") && strings.Contains(text, "event=audit.change")
	})
}

func TestRun_StopsWhileThePipeIsFull(t *testing.T) {
	t.Parallel()
	_, w := newPipe(t)
	fillUntilBlocked(t, w)
	startWritingTo(t, w).end(t)
}

func TestRun_AClosedPipeIsReported(t *testing.T) {
	t.Parallel()
	r, w := newPipe(t)
	harness.Check(t, r.Close())
	d := startWritingTo(t, w)
	defer d.end(t)
	await.True(t, "the lost audit record is counted", func() bool {
		return strings.Contains(fetch(t, d, "/metrics"), "\nmortarmq_log_dropped_audit_records_total 1\n")
	})
	if health := fetch(t, d, "/healthz"); !strings.Contains(health, "serving; log records are being dropped") {
		t.Errorf("/healthz says %s", health)
	}
}

func TestRun_AServiceManagerThatDoesNotReadDoesNotMatter(t *testing.T) {
	addr := &net.UnixAddr{Net: "unixgram", Name: filepath.Join(t.TempDir(), "notify")}
	manager, err := net.ListenUnixgram("unixgram", addr)
	harness.Check(t, err)
	defer manager.Close()
	// A sender's own buffer may fill first, so the socket is full only when a new sender cannot write.
	for full := false; !full; {
		conn, err := net.DialUnix("unixgram", nil, addr)
		harness.Check(t, err)
		defer conn.Close()
		full = fillUntilBlocked(t, conn) == 0
	}
	t.Setenv(host.NotifySocket, addr.Name)
	d := startDaemon(t, t.TempDir())
	d.end(t)
	if log := d.stderr.String(); !strings.Contains(log, "event=broker.stopped") {
		t.Errorf("the log says:\n%s", log)
	}
}

package logqueue

import (
	"fmt"
	"log"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/grpclog"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// reader is the other end of a log. Each write takes delay, and then fails with err if that is set.
type reader struct {
	mu    sync.Mutex
	delay time.Duration
	err   error
	text  strings.Builder
}

func (r *reader) Write(p []byte) (int, error) {
	r.mu.Lock()
	delay := r.delay
	r.mu.Unlock()
	time.Sleep(delay)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return 0, r.err
	}
	return r.text.Write(p)
}

func (r *reader) set(delay time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delay, r.err = delay, err
}

func (r *reader) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

// messages returns the first word of each record's message.
func (r *reader) messages() (words []string) {
	for _, m := range regexp.MustCompile(`(?m)(?:msg="?|^)([a-z]+)(?: |$)`).FindAllStringSubmatch(r.String(), -1) {
		words = append(words, m[1])
	}
	return words
}

// stalled returns a queue whose writer is blocked for an hour, in a record with the message "first".
func stalled() (*Queue, *reader, *slog.Logger) {
	r := &reader{delay: time.Hour}
	q := New(r)
	logger := q.Logger(slog.LevelInfo)
	logger.Info("first")
	synctest.Wait()
	r.set(0, nil)
	return q, r, logger
}

var padding = slog.String("padding", strings.Repeat("x", 3000))

func TestQueue_WritesAtOnceAndInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, r, logger := stalled()
		logger.Debug("hidden")
		logger.With("node", 1).WithGroup("disk").Error("failed", "path", "/a")
		logger.Info("changed", logevent.AuditChange.Attr())
		logger.Warn("slow")
		q.Flush(2 * time.Hour)
		logger.Info("prompt")
		synctest.Wait()
		if got := r.messages(); !slices.Equal(got, []string{"first", "failed", "changed", "slow", "prompt"}) ||
			!strings.Contains(r.String(), "level=ERROR msg=failed node=1 disk.path=/a\n") {
			t.Errorf("the log has %q:\n%s", got, r)
		}
		began := time.Now()
		logger.Info("stopping")
		q.Close("fatal\n")
		if !strings.HasSuffix(r.String(), "msg=stopping\nfatal\n") || time.Since(began) != 0 || q.Stats() != (Stats{}) {
			t.Errorf("after %v, with %+v, the log has:\n%s", time.Since(began), q.Stats(), r)
		}
	})
}

func TestQueue_DropsAuditRecordsLastAndReportsDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, r, logger := stalled()
		defer q.Close("")
		began, sent := time.Now(), 0
		fill := func(count int, level slog.Level, message string, event logevent.ID) Stats {
			for range count {
				logger.LogAttrs(t.Context(), level, message, event.Attr(), padding)
			}
			sent += count
			return q.Stats()
		}
		// The queue holds about 1,360 of these records.
		fill(2000, slog.LevelWarn, "routine", logevent.PeerRefused)
		fill(500, slog.LevelError, "failure", logevent.BrokerDataDirGone)
		s := fill(1000, slog.LevelInfo, "audit", logevent.AuditChange)
		if s.DroppedAudit != 0 || !s.Dropping || s.QueuedBytes > MaxBytes || time.Since(began) != 0 {
			t.Errorf("after %v: %+v", time.Since(began), s)
		}
		q.Flush(2 * time.Hour)
		got := r.messages()
		if !slices.Equal(slices.Compact(slices.Clone(got)), []string{"first", "failure", "audit", "log"}) ||
			strings.Count(r.String(), "msg=audit") != 1000 || len(got)-2+int(s.Dropped) != sent {
			t.Errorf("%d records were sent, %d dropped and %d written", sent, s.Dropped, len(got)-2)
		}
		report := fmt.Sprintf("event=log.dropped count=%d audit=0\n", s.Dropped)
		if !strings.HasSuffix(r.String(), report) || q.Stats().Dropping {
			t.Errorf("the log does not end with %q: %+v", report, q.Stats())
		}

		r.set(time.Hour, nil)
		logger.Info("again")
		synctest.Wait()
		r.set(0, nil)
		lost := fill(2000, slog.LevelWarn, "refused", logevent.ClientAuthFailed).DroppedAudit
		q.Flush(2 * time.Hour)
		report = fmt.Sprintf("count=%[1]d audit=%[1]d\n", lost)
		if int(lost)+strings.Count(r.String(), "msg=refused") != 2000 || !strings.HasSuffix(r.String(), report) {
			t.Errorf("%d audit records count as dropped", lost)
		}
	})
}

func TestQueue_CountsFailedWritesAndRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{err: syscall.EPIPE}
		q := New(r)
		defer q.Close("")
		logger := q.Logger(slog.LevelError)
		logger.Error("lost")
		logger.Error("denied", logevent.AuditDenied.Attr())
		synctest.Wait()
		if got, want := q.Stats(), (Stats{Dropped: 2, DroppedAudit: 1, Dropping: true}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		r.set(0, nil)
		logger.Error("back")
		synctest.Wait()
		if !slices.Equal(r.messages(), []string{"back", "log"}) || !strings.HasSuffix(r.String(), "count=2 audit=1\n") {
			t.Errorf("the log has:\n%s", r)
		}
	})
}

func TestQueue_CloseGivesASlowReaderTheMostImportantRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{delay: 300 * time.Millisecond}
		q := New(r)
		logger := q.Logger(slog.LevelInfo)
		for range 100 {
			logger.Info("routine", padding)
		}
		logger.Error("failure", padding)
		logger.Info("audit", logevent.AuditChange.Attr(), padding)
		began := time.Now()
		q.Close("fatal\n")
		want := []string{"routine", "fatal", "audit", "failure", "routine"}
		if got := slices.Compact(r.messages()); !slices.Equal(got, want) || time.Since(began) != CloseTimeout {
			t.Errorf("after %v the log has %q, want %q", time.Since(began), got, want)
		}
		time.Sleep(time.Second) // the last write ends
	})
}

func TestQueue_CloseDoesNotWaitForAStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, _, _ := stalled()
		began := time.Now()
		q.Close("fatal\n")
		if took := time.Since(began); took != CloseTimeout {
			t.Errorf("Close took %v", took)
		}
		time.Sleep(time.Hour) // the last write ends
	})
}

func TestQueue_TruncatesAHugeRecord(t *testing.T) {
	r := new(reader)
	q := New(r)
	defer q.Close("")
	q.Logger(slog.LevelInfo).Info("huge", "value", strings.Repeat("x", MaxBytes))
	q.Flush(time.Hour)
	if text := r.String(); len(text) != maxRecordBytes || !strings.HasSuffix(text, "x...\n") {
		t.Errorf("the log has %d bytes", len(text))
	}
}

func TestCaptureLibraries_QueuesTheirOutput(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	r := new(reader)
	q := New(r)
	defer q.Close("")
	CaptureLibraries(q.Logger(slog.LevelInfo))
	log.Print("from log")
	slog.Warn("from slog")
	grpclog.Error("from gRPC")
	q.Flush(time.Hour)
	if strings.Count(r.String(), "from ") != 3 {
		t.Errorf("the log has:\n%s", r)
	}
}

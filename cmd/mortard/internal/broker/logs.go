package broker

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/net/admin"
)

// outputTimeout is how long the broker waits for whoever reads its log, its ready line or its notifications.
const outputTimeout = time.Second

// writeOrDetach waits for write for at most outputTimeout. After that it continues in the background, so a reader that
// resumes still gets the data.
func writeOrDetach(write func() error) error {
	done := make(chan error, 1)
	go func() { done <- write() }()
	select {
	case err := <-done:
		return err
	case <-time.After(outputTimeout):
		return fmt.Errorf("the write has been blocked for %v and continues in the background", outputTimeout)
	}
}

// logRemarks returns the additions to the health text. A blocked log leaves the node healthy: it still serves, and a
// restart would lose the queued records.
func logRemarks(s logqueue.Stats) []string {
	if !s.Dropping {
		return nil
	}
	return []string{"log records are being dropped: standard error is blocked or closed"}
}

func logCounters(s logqueue.Stats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_log_queue_bytes", int64(s.QueuedBytes),
			fmt.Sprintf("Log records that wait for standard error. The limit is %d MiB.", logqueue.MaxBytes>>20)),
		counter("mortarmq_log_dropped_records_total", s.Dropped,
			"Log records lost because standard error was blocked or failed."),
		counter("mortarmq_log_dropped_audit_records_total", s.DroppedAudit,
			"Audit records among the lost log records. A full queue drops them last."),
	}
}

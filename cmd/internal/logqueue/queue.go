// Package logqueue keeps a long-running program from blocking on its log. Records wait in a bounded queue, and one
// goroutine writes them. If the reader of the log stalls or goes away, records are dropped and counted.
package logqueue

import (
	"bytes"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// MaxBytes bounds the text of the records that wait.
	MaxBytes = 4 << 20
	// CloseTimeout is the longest that Close waits for the reader.
	CloseTimeout = 2 * time.Second

	// maxRecordBytes is the length at which a record is truncated.
	maxRecordBytes = 64 << 10
	// batchBytes is PIPE_BUF. A pipe takes a write of this size whole or not at all, so an exit leaves no partial line.
	batchBytes = 4096
	// inOrderTimeout is the part of CloseTimeout during which records are still written in their original order.
	inOrderTimeout = 250 * time.Millisecond
)

// Stats describes a queue.
type Stats struct {
	// QueuedBytes is the size of the records that wait.
	QueuedBytes int
	// Dropped counts the records that did not fit or whose write failed. DroppedAudit counts the audit records among
	// them.
	Dropped, DroppedAudit uint64
	// Dropping is set from a drop until the log has reported it.
	Dropping bool
}

// Queue writes log records in the background. Its methods are safe for concurrent use.
type Queue struct {
	out io.Writer

	mu      sync.Mutex
	work    sync.Cond // wakes the writer
	waiting backlog
	format  Format
	// idle is closed while there is nothing to write.
	idle chan struct{}
	busy bool
	// byPriority makes the writer take the most important records first, because time is running out.
	byPriority, closed bool
	dropped, reported  drops
}

type drops struct{ all, audit uint64 }

// New returns a queue that writes text to out. The caller closes it.
func New(out io.Writer) *Queue {
	q := &Queue{out: out, idle: make(chan struct{})}
	q.work.L = &q.mu
	close(q.idle)
	go q.run()
	return q
}

// SetFormat sets the format of the queue's own records, and of the loggers that are created afterwards.
func (q *Queue) SetFormat(f Format) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.format = f
}

// Format returns the format that was set.
func (q *Queue) Format() Format {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.format
}

// Stats returns the current figures.
func (q *Queue) Stats() Stats {
	q.mu.Lock()
	defer q.mu.Unlock()
	return Stats{
		QueuedBytes: q.waiting.totalBytes(), Dropped: q.dropped.all, DroppedAudit: q.dropped.audit,
		Dropping: q.dropped != q.reported,
	}
}

// Flush waits until the queue is empty, for at most timeout.
func (q *Queue) Flush(timeout time.Duration) {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	select {
	case <-idle:
	case <-time.After(timeout):
	}
}

// Close flushes the queue for at most CloseTimeout, and discards later records. fatal is the text of the error with
// which the program exits, or empty. It comes last if the reader keeps up. Otherwise it overtakes the other records,
// followed by audit records and then errors.
func (q *Queue) Close(fatal string) {
	if fatal != "" {
		q.add(fatalError, []byte(fatal))
	}
	q.Flush(inOrderTimeout)
	q.mu.Lock()
	q.byPriority = true
	q.mu.Unlock()
	q.Flush(CloseTimeout - inOrderTimeout)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.work.Signal()
}

// add queues a copy of text. If the queue is full, less important records make way for it.
func (q *Queue) add(p priority, text []byte) {
	if len(text) > maxRecordBytes {
		const mark = "...\n"
		keep := maxRecordBytes - len(mark)
		text = append(text[:keep:keep], mark...)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	if q.waiting.bytesFrom(p)+len(text) > MaxBytes {
		q.countDrop(p)
		return
	}
	for q.waiting.totalBytes()+len(text) > MaxBytes {
		q.countDrop(q.waiting.evict())
	}
	q.waiting.push(p, string(text))
	if !q.busy {
		q.busy, q.idle = true, make(chan struct{})
		q.work.Signal()
	}
}

func (q *Queue) countDrop(p priority) {
	q.dropped.all++
	if p == auditRecord {
		q.dropped.audit++
	}
}

// run is the writer. It holds the lock except while it waits or writes.
func (q *Queue) run() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.closed {
		if !q.busy {
			q.work.Wait()
			continue
		}
		// After a failed write the report would fail too, so it waits for the next record that gets through.
		if q.writeBatch() && q.waiting.totalBytes() == 0 {
			q.reportDrops()
		}
		if q.waiting.totalBytes() == 0 {
			q.busy = false
			close(q.idle)
		}
	}
}

// writeBatch writes at least one record, and reports whether the write succeeded.
func (q *Queue) writeBatch() bool {
	var text []byte
	var taken []priority
	for q.waiting.totalBytes() > 0 {
		p, size := q.waiting.next(q.byPriority)
		if len(text) > 0 && len(text)+size > batchBytes {
			break
		}
		text, taken = append(text, q.waiting.pop(p)...), append(taken, p)
	}
	if q.writeUnlocked(text) {
		return true
	}
	for _, p := range taken {
		q.countDrop(p)
	}
	return false
}

// reportDrops logs the drops since the last report, whatever the log level.
func (q *Queue) reportDrops() {
	total := q.dropped
	if total == q.reported {
		return
	}
	var text bytes.Buffer
	slog.New(q.format.Handler(&text, slog.LevelWarn)).Warn(
		"log records were dropped because standard error was blocked or failed", logevent.LogDropped.Attr(),
		"count", total.all-q.reported.all, "audit", total.audit-q.reported.audit)
	if q.writeUnlocked(text.Bytes()) {
		q.reported = total
	}
}

// writeUnlocked releases the lock during a write, and reports whether that succeeded.
func (q *Queue) writeUnlocked(text []byte) bool {
	q.mu.Unlock()
	defer q.mu.Lock()
	_, err := q.out.Write(text)
	return err == nil
}

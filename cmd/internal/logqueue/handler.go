package logqueue

import (
	"context"
	"log/slog"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// Logger returns a logger that queues records of at least the given level, in the queue's format.
func (q *Queue) Logger(level slog.Level) *slog.Logger {
	var h handler
	format := q.Format()
	for p := range h {
		h[p] = format.Handler(inlet{q, priority(p)}, level)
	}
	return slog.New(h)
}

// inlet queues each write as one record.
type inlet struct {
	queue    *Queue
	priority priority
}

func (in inlet) Write(text []byte) (int, error) {
	in.queue.add(in.priority, text)
	return len(text), nil
}

// handler has a handler for each priority that a log record can have.
type handler [auditRecord + 1]slog.Handler

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h[routineRecord].Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	switch {
	case logevent.Of(r).IsAudit():
		return h[auditRecord].Handle(ctx, r)
	case r.Level >= slog.LevelError:
		return h[errorRecord].Handle(ctx, r)
	}
	return h[routineRecord].Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for p := range h {
		h[p] = h[p].WithAttrs(attrs)
	}
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	for p := range h {
		h[p] = h[p].WithGroup(name)
	}
	return h
}

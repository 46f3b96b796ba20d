package native

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// debug logs what happened to one connection.
func (s *Server) debug(c *conn, msg string, attrs ...slog.Attr) {
	ctx := context.Background()
	if s.opts.Logger.Enabled(ctx, slog.LevelDebug) {
		attrs = append(attrs, slog.String("remote", c.addr), slog.Uint64("connection", c.id))
		s.opts.Logger.LogAttrs(ctx, slog.LevelDebug, msg, attrs...)
	}
}

// warnRateLimited logs a warning that clients can cause, at most once a second and with the number of those suppressed.
func (s *Server) warnRateLimited(event logevent.ID, msg string, attrs ...slog.Attr) {
	now, last := int64(s.now())+1, s.lastWarningAtNanos.Load()
	if (last != 0 && now-last < int64(time.Second)) || !s.lastWarningAtNanos.CompareAndSwap(last, now) {
		s.suppressedWarnings.Add(1)
		return
	}
	if n := s.suppressedWarnings.Swap(0); n > 0 {
		attrs = append(attrs, slog.Uint64("suppressed", n))
	}
	s.opts.Logger.LogAttrs(context.Background(), slog.LevelWarn, msg, append([]slog.Attr{event.Attr()}, attrs...)...)
}

// gnetLogger adapts slog for gnet. It lowers the levels of gnet's messages, because none of them concerns more than one
// connection.
type gnetLogger struct{ log *slog.Logger }

func (g gnetLogger) Debugf(format string, args ...any) { g.logf(slog.LevelDebug, format, args) }
func (g gnetLogger) Infof(format string, args ...any)  { g.logf(slog.LevelDebug, format, args) }
func (g gnetLogger) Warnf(format string, args ...any)  { g.logf(slog.LevelDebug, format, args) }
func (g gnetLogger) Errorf(format string, args ...any) { g.logf(slog.LevelWarn, format, args) }

// Fatalf does not exit: the broker decides itself what is fatal.
func (g gnetLogger) Fatalf(format string, args ...any) { g.logf(slog.LevelError, format, args) }

func (g gnetLogger) logf(level slog.Level, format string, args []any) {
	ctx := context.Background()
	if g.log.Enabled(ctx, level) {
		var attrs []slog.Attr
		if level > slog.LevelDebug {
			attrs = append(attrs, logevent.ClientLoopError.Attr())
		}
		g.log.LogAttrs(ctx, level, "gnet: "+fmt.Sprintf(format, args...), attrs...)
	}
}

package link

import (
	"context"
	"log/slog"
	"time"
)

// outageLog logs a period in which no node serves a session: its start, its end, and occasional reminders. Single
// attempts are logged at debug level. Each line is logged with the session's context, because a log handler that
// publishes to this broker could otherwise wait forever for a connection.
type outageLog struct {
	startedAt    time.Time     // when the outage began; zero while there is none
	logged       bool          // a warning about this outage has been logged
	nextLogAfter time.Duration // the age of the outage at which the next reminder is due
}

const (
	// FailureLogDelay is how long something must keep failing before that is logged. A failover takes less.
	FailureLogDelay = 3 * time.Second
	// maxReminderInterval is the longest time between two warnings about the same outage.
	maxReminderInterval = time.Minute
)

// onDisconnect notes the loss of a connection that served the session.
func (o *outageLog) onDisconnect(ctx context.Context, log *slog.Logger, s Session, addr string, err error) {
	*o = outageLog{startedAt: time.Now(), logged: true, nextLogAfter: FailureLogDelay}
	text := "connection lost, reconnecting"
	if IsLeaderChange(err) {
		text = "the node is no longer the leader, searching for the new one"
	}
	log.WarnContext(ctx, text, append(s.LogAttrs(), "node", addr, "error", err)...)
}

// onFailedAttempt notes a failed attempt, which may be the session's first.
func (o *outageLog) onFailedAttempt(ctx context.Context, log *slog.Logger, s Session, err error) {
	if o.startedAt.IsZero() {
		*o = outageLog{startedAt: time.Now(), nextLogAfter: FailureLogDelay}
	}
	lasts := time.Since(o.startedAt)
	if lasts < o.nextLogAfter {
		log.DebugContext(ctx, "no connection yet", append(s.LogAttrs(), "error", err)...)
		return
	}
	o.logged, o.nextLogAfter = true, lasts+min(lasts, maxReminderInterval)
	log.WarnContext(ctx, "still no connection, retrying",
		append(s.LogAttrs(), "for", lasts.Round(time.Second), "error", err)...)
}

// onConnect notes that addr serves the session.
func (o *outageLog) onConnect(ctx context.Context, log *slog.Logger, s Session, addr string) {
	if o.logged {
		log.InfoContext(ctx, "connected again",
			append(s.LogAttrs(), "node", addr, "after", time.Since(o.startedAt).Round(time.Millisecond))...)
	}
	*o = outageLog{}
}

package client

import (
	"context"
	"log/slog"
	"time"
)

// outage is the time in which a session has no connection that serves it, as far as the log is told of it: when it begins, when it is
// over, and now and then meanwhile. Single attempts are for debugging. Loggers get the session's context: one that publishes may wait for
// what can't come meanwhile, until the Client is closed.
type outage struct {
	since time.Time     // zero while there is none
	told  bool          // the log has its begin
	next  time.Duration // after it: when the log hears of it again
}

const (
	// tellAfter is for how long something is tried in vain before that is logged: a failover takes less.
	tellAfter = 3 * time.Second
	// tellEvery is the longest pause between two lines about the same outage.
	tellEvery = time.Minute
)

// begins notes that a connection which has served the session is lost.
func (o *outage) begins(ctx context.Context, log *slog.Logger, s session, addr string, err error) {
	*o = outage{since: time.Now(), told: true, next: tellAfter}
	text := "connection lost, reconnecting"
	if elsewhere(err) {
		text = "the node is no longer the leader, searching for the new one"
	}
	log.WarnContext(ctx, text, append(s.owner(), "node", addr, "error", err)...)
}

// goesOn notes that an attempt has failed, which may be the first one of all.
func (o *outage) goesOn(ctx context.Context, log *slog.Logger, s session, err error) {
	if o.since.IsZero() {
		*o = outage{since: time.Now(), next: tellAfter}
	}
	lasts := time.Since(o.since)
	if lasts < o.next {
		log.DebugContext(ctx, "no connection yet", append(s.owner(), "error", err)...)
		return
	}
	o.told, o.next = true, lasts+min(lasts, tellEvery)
	log.WarnContext(ctx, "still no connection, retrying", append(s.owner(), "for", lasts.Round(time.Second), "error", err)...)
}

// over notes that addr serves the session.
func (o *outage) over(ctx context.Context, log *slog.Logger, s session, addr string) {
	if o.told {
		log.InfoContext(ctx, "connected again", append(s.owner(), "node", addr, "after", time.Since(o.since).Round(time.Millisecond))...)
	}
	*o = outage{}
}

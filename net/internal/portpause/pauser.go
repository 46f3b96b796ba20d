// Package portpause makes clients leave a node that cannot refer them to the leader.
//
// An error response does not do that, because Kafka's and gRPC's clients keep a connection that works. Closing the
// connection is not enough either, because several of them return to the first address that accepts one. The node
// therefore also refuses connections, as if it had died.
//
// A node that is cut off cannot tell whether the others serve or are down. So a pause is limited, and between two
// pauses clients get their protocol's usual error.
package portpause

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// openPollInterval and pausedPollInterval are the times between two checks of the node's state. The second is
	// shorter because it delays the clients of a node that can serve again.
	openPollInterval   = 250 * time.Millisecond
	pausedPollInterval = 20 * time.Millisecond
	// logInterval is the shortest time between two log records of the same event.
	logInterval = time.Minute
)

// Pauser pauses the ports of one protocol. Set all exported fields and call Run, which calls the functions.
type Pauser struct {
	// Listeners must not be empty.
	Listeners []*Listener
	// ClientsWait reports whether clients are waiting for a leader at this node.
	ClientsWait func() bool
	// CutOff reports whether other nodes may be able to serve the clients while this one cannot.
	CutOff func() bool
	// Disconnect closes the open connections.
	Disconnect func()
	// Grace is how long clients must have waited before a pause begins, and so also the shortest time between pauses.
	Grace time.Duration
	// MaxPause limits a pause, which otherwise lasts while the node is cut off.
	MaxPause time.Duration
	Logger   *slog.Logger

	waitingSince                   time.Time // zero unless clients wait and the ports are open
	pausedAt                       time.Time // zero while the ports are open
	pauseLoggedAt, failureLoggedAt time.Time
}

// Run pauses and reopens the ports until ctx ends.
func (p *Pauser) Run(ctx context.Context) {
	for ctxtime.Sleep(ctx, p.pollInterval()) == nil {
		p.tick(time.Now())
	}
}

func (p *Pauser) isPaused() bool { return !p.pausedAt.IsZero() }

func (p *Pauser) pollInterval() time.Duration {
	if p.isPaused() {
		return pausedPollInterval
	}
	return openPollInterval
}

func (p *Pauser) tick(now time.Time) {
	switch {
	case p.isPaused():
		if now.Sub(p.pausedAt) >= p.MaxPause || !p.CutOff() {
			p.resume(now)
		}
	case !p.ClientsWait():
		p.waitingSince = time.Time{}
	case p.waitingSince.IsZero():
		p.waitingSince = now
	case now.Sub(p.waitingSince) >= p.Grace && p.CutOff():
		p.pause(now)
	}
}

func (p *Pauser) pause(now time.Time) {
	p.pausedAt, p.waitingSince = now, time.Time{}
	// Close the ports first, or the clients would reconnect to them.
	for _, l := range p.Listeners {
		l.pause()
	}
	p.Disconnect()
	if now.Sub(p.pauseLoggedAt) >= logInterval {
		p.pauseLoggedAt = now
		p.Logger.Warn("this node cannot refer clients to a leader; pausing a port so that they try other nodes",
			logevent.ClientPortPaused.Attr(), "addr", p.Listeners[0].Addr().String())
	}
}

// resume reopens the ports. If one fails, the pause continues, so the next tick tries again.
func (p *Pauser) resume(now time.Time) {
	var err error
	for _, l := range p.Listeners {
		err = errors.Join(err, l.resume())
	}
	if err == nil {
		p.pausedAt = time.Time{}
	} else if now.Sub(p.failureLoggedAt) >= logInterval {
		p.failureLoggedAt = now
		p.Logger.Error("reopening a paused port failed; retrying", logevent.ClientPortReopenFailed.Attr(), "error", err)
	}
}

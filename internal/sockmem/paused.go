package sockmem

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// A client with queued data is paused once nothing could be sent to it for minPause.
	minPause = 200 * time.Millisecond
	// contendedPause is how long it may keep memory that other clients wait for.
	contendedPause = 10 * time.Second
)

type pausedClient struct {
	socket *Socket
	pause  time.Duration
}

// pausedClients are those that one sweep has found. Only a reset frees the memory of their send queues.
type pausedClients []pausedClient

func (p *pausedClients) addIfPaused(s *Socket, pause time.Duration) {
	if pause >= minPause {
		*p = append(*p, pausedClient{s, pause})
	}
}

// reclaimMemory disconnects clients while the broker or other clients need their memory, the longest paused first.
func (p *pausedClients) reclaimMemory(l *Limiter) {
	slices.SortFunc(*p, func(a, b pausedClient) int { return cmp.Compare(b.pause, a.pause) })
	allowances := l.allowances.Load()
	for _, c := range *p {
		allowed := allowances.MaxSend
		if l.contended.Load() && c.pause >= contendedPause {
			allowed = allowances.Send
		}
		if l.sendLent.Load() <= allowed {
			return
		}
		if remote, ok := c.socket.resetIfBorrowing(); ok {
			l.log.Warn("slow consumer disconnected: the memory of its socket is needed", logevent.ClientTooSlow.Attr(),
				"remote", remote, "for", c.pause.Round(time.Millisecond))
		}
	}
}

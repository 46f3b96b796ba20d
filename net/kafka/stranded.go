package kafka

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/internal/portpause"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// portPauseGrace is longer than a failover, and shorter than the wait of api.Call.AwaitLeader.
	portPauseGrace = 2 * time.Second
	// maxPortPause covers two of kafka-go's metadata refreshes, which are up to 6 s apart. The first one only notices
	// that its connection is closed.
	maxPortPause = 12 * time.Second
	// portDrainTime is the time between closing the ports and resetting their connections.
	portDrainTime = 250 * time.Millisecond
)

// strandedClients pauses the Kafka ports while clients ask for a leader that only other nodes can name. librdkafka and
// Java ask a broker to which they are connected, and kafka-go's groups ask the first address that accepts a connection.
type strandedClients struct {
	// waiting is set if a client has found no leader here since the node last knew one, and since the last pause.
	waiting atomic.Bool
	// draining is set shortly before the connections are reset. It ends the waits of forwardToLeader.
	draining atomic.Bool
}

// noteRequest is called before a request is forwarded or served.
func (w *strandedClients) noteRequest(key kmsg.Key, v *engine.View) {
	switch {
	case key == kmsg.SASLHandshake, key == kmsg.SASLAuthenticate: // a login needs no leader
	case key == kmsg.Metadata && api.KafkaClusterMembership(v) != nil: // another replica group may respond
	default:
		w.noteClient(v)
	}
}

// noteClient records that a client depends on this node to name the leader.
func (w *strandedClients) noteClient(v *engine.View) {
	if !canNameLeader(v) {
		w.waiting.Store(true)
	}
}

func canNameLeader(v *engine.View) bool { return v.Leader >= 0 && !v.Refilling }

func (w *strandedClients) run(ctx context.Context, s *Server) {
	pauser := portpause.Pauser{
		Listeners: []*portpause.Listener{s.listener},
		Grace:     portPauseGrace, MaxPause: maxPortPause, Logger: s.opts.Logger,
		ClientsWait: func() bool {
			if v := s.opts.Broker.View(); canNameLeader(&v) && !s.isIsolatedFollower(&v) {
				w.waiting.Store(false)
			}
			return w.waiting.Load()
		},
		CutOff: func() bool {
			v := s.opts.Broker.View()
			return v.Refilling || s.isIsolatedFollower(&v) || s.opts.CutOff()
		},
		Disconnect: func() { w.disconnect(ctx, s) },
	}
	if s.externalPort.listener != nil {
		pauser.Listeners = append(pauser.Listeners, s.externalPort.listener)
	}
	pauser.Run(ctx)
}

// disconnect resets all connections, after the requests that wait for a leader have had time to get a response.
// librdkafka repeats the Metadata request of a group's join only at the same broker.
func (w *strandedClients) disconnect(ctx context.Context, s *Server) {
	w.draining.Store(true)
	defer w.draining.Store(false)
	if ctxtime.Sleep(ctx, portDrainTime) != nil || s.opts.Broker.View().Writable {
		return
	}
	s.eachConn(func(c *conn) { go c.abort() })
	w.waiting.Store(false)
}

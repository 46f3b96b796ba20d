package rows

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/host/delayline"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// remoteRoundTrip is the round trip of TCP between the clients and the broker in the remote rows.
const remoteRoundTrip = 10 * time.Millisecond

// checkDelayLines returns an error if this machine cannot delay packets.
var checkDelayLines = sync.OnceValue(delayline.Supported)

// remoteRows returns the rows in which socket buffers can limit the rate.
func remoteRows() []*Row {
	clients := []string{systems.Batch, systems.Franz, systems.Kafka}
	return []*Row{
		{Name: "remote-publish", Title: "1 KiB, 10 ms away", Job: load.Job{Kind: load.Publish},
			Systems: clients, TurnLength: 3 * time.Second / 2, remote: true, Extra: true},
		{Name: "remote-backlog", Title: "Backlog, 10 ms away", Job: load.Job{Kind: load.Drain}, Trial: cachedBacklog,
			Systems: clients, TurnLength: time.Second, remote: true, Extra: true},
	}
}

// dialer returns how the row's clients connect to a host, or nil if they do so directly.
func (r *Row) dialer(h *host.Host) (load.DialFunc, error) {
	switch {
	case r.remote:
		return h.RemoteDialer(remoteRoundTrip)
	case r.roundTrip > 0:
		return load.Dial(r.roundTrip), nil
	default:
		return nil, nil
	}
}

package bench

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/delayline"
	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// remoteRoundTrip is the round trip of TCP between the clients and the broker in the remote rows.
const remoteRoundTrip = 10 * time.Millisecond

// checkDelayLines returns an error if this machine cannot delay packets.
var checkDelayLines = sync.OnceValue(delayline.Supported)

// remoteRows returns the rows in which socket buffers can limit the rate.
func remoteRows() []*row {
	clients := []string{batchSystem, franzSystem, kafkaSystem}
	return []*row{
		{name: "remote-publish", title: "1 KiB, 10 ms away", job: load.Job{Kind: load.Publish},
			systems: clients, turnLength: 3 * time.Second / 2, remote: true, extra: true},
		{name: "remote-backlog", title: "Backlog, 10 ms away", job: load.Job{Kind: load.Drain}, trial: cachedBacklog,
			systems: clients, turnLength: time.Second, remote: true, extra: true},
	}
}

// dialer returns how the row's clients connect to a host, or nil if they do so directly.
func (r *row) dialer(h *Host) (load.DialFunc, error) {
	switch {
	case r.remote:
		return h.remoteDialer(remoteRoundTrip)
	case r.roundTrip > 0:
		return load.Dial(r.roundTrip), nil
	default:
		return nil, nil
	}
}

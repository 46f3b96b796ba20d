package broker

import (
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/net/admin"
)

// withHandshakes adds the metrics of the TLS handshake queues to the diagnostics.
type withHandshakes struct{ admin.Diagnostics }

func (d withHandshakes) Counters() []admin.Counter {
	n := handshake.Shared.Stats()
	return append(d.Diagnostics.Counters(),
		gauge("mortarmq_tls_handshakes_waiting", int64(n.Waiting),
			"TLS handshakes that wait for CPU time, on all ports but the peer port."),
		gauge("mortarmq_tls_handshakes_limit", int64(n.Places),
			"TLS handshakes that may compute at once: half of the processors, and at least 1."),
		admin.Counter{Name: "mortarmq_tls_handshake_wait_seconds_total", Value: n.Waited.Seconds(),
			Help: "Time that TLS handshakes have waited for CPU time, summed over connections."},
		counter("mortarmq_tls_handshakes_abandoned_total", n.Abandoned,
			"Connections that closed before their TLS handshake was served, mostly after a client's timeout."),
	)
}

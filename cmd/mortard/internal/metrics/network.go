package metrics

import (
	"fmt"

	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/net/native"
)

// ClientPort describes the client port.
func ClientPort(n *native.Stats) []admin.Counter {
	sent := func(path string, bytes uint64) admin.Counter {
		return admin.Counter{
			Name: "mortarmq_network_path_bytes_total", Path: path, Value: float64(bytes),
			Help: "Bytes sent to clients, by path: copied (into the connection's queue), borrowed (from the engine's memory) or sendfile. TLS and WebSocket copy once more.",
		}
	}
	return append(accessCounters(n.Access), []admin.Counter{
		sent("copied", n.CopiedBytes), sent("borrowed", n.BorrowedBytes), sent("sendfile", n.SendfileBytes),
		{Name: "mortarmq_network_bad_batches_total", Help: "Batches refused because they were corrupt, inconsistent or over a limit.", Value: float64(n.BadBatches)},
		{Name: "mortarmq_network_accepted_total", Help: "Connections accepted.", Value: float64(n.Accepted)},
		{
			Name: "mortarmq_network_leader_watchers", Gauge: true, Value: float64(n.Watchers),
			Help: "Connections on which a client only waits to hear of a new leader. Other gauges leave them out.",
		},
		{Name: "mortarmq_network_rejected_total", Help: "Connections refused at the connection limit.", Value: float64(n.Rejected)},
		{Name: "mortarmq_network_auth_failures_total", Help: "CONNECTs with a wrong token.", Value: float64(n.AuthFailures)},
		{Name: "mortarmq_network_tls_failures_total", Help: "Failed TLS handshakes.", Value: float64(n.TLSFailures)},
		{Name: "mortarmq_network_slow_closed_total", Help: "Connections closed because the client stopped reading (0x4007).", Value: float64(n.SlowClosed)},
		{Name: "mortarmq_network_busy_total", Help: "Publishes refused because the connection had too many in flight (0x4001).", Value: float64(n.Busy)},
		{Name: "mortarmq_network_received_bytes_total", Help: "Bytes received from clients.", Value: float64(n.BytesIn)},
		{Name: "mortarmq_network_sent_bytes_total", Help: "Bytes sent to clients.", Value: float64(n.BytesOut)},
		{Name: "mortarmq_network_partial_frame_bytes", Help: "Memory held by incomplete frames: at most 512 MiB, plus 32 MiB each for small frames and for unauthenticated connections.", Gauge: true, Value: float64(n.PartialBytes)},
		{Name: "mortarmq_network_large_frame_bytes", Help: "Memory held by large frames that await the journal: at most 512 MiB, plus 16 MiB for small requests.", Gauge: true, Value: float64(n.OwnedBytes)},
	}...)
}

// Gateways describes the memory that the gateways of the process share.
func Gateways(m *gateway.Memory) (counters []admin.Counter) {
	var refusals uint64
	add := func(name string, b *gateway.Budget) {
		used, refused := b.Stats()
		refusals += refused
		counters = append(counters, admin.Counter{
			Name: name, Gauge: true, Value: float64(used),
			Help: fmt.Sprintf("Gateway memory for %s. The limit is at most %d MiB.", b.Use, b.Max()>>20),
		})
	}
	add("mortarmq_gateway_session_bytes", m.Sessions)
	add("mortarmq_gateway_request_bytes", m.Requests)
	add("mortarmq_gateway_delivery_bytes", m.Deliveries)
	add("mortarmq_gateway_response_bytes", m.Responses)
	add("mortarmq_gateway_receipt_bytes", m.Receipts)
	return append(counters, admin.Counter{
		Name: "mortarmq_gateway_memory_refusals_total", Value: float64(refusals),
		Help: "Times that a user's share of gateway memory refused a call or shortened a response.",
	})
}

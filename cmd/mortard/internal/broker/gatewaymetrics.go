package broker

import (
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/gateway"
	"github.com/mortarmq/mortarmq/net/admin"
)

func gatewayCounters() (counters []admin.Counter) {
	var refusals uint64
	add := func(name string, b *gateway.Budget) {
		used, refused := b.Stats()
		refusals += refused
		counters = append(counters, admin.Counter{
			Name: name, Gauge: true, Value: float64(used),
			Help: fmt.Sprintf("Gateway memory for %s. The limit is %d MiB.", b.Use, b.Limit>>20),
		})
	}
	add("mortarmq_gateway_session_bytes", &gateway.Memory.Sessions)
	add("mortarmq_gateway_request_bytes", &gateway.Memory.Requests)
	add("mortarmq_gateway_delivery_bytes", &gateway.Memory.Deliveries)
	add("mortarmq_gateway_response_bytes", &gateway.Memory.Responses)
	add("mortarmq_gateway_receipt_bytes", &gateway.Memory.Receipts)
	return append(counters, admin.Counter{
		Name: "mortarmq_gateway_memory_refusals_total", Value: float64(refusals),
		Help: "Times that a user's share of gateway memory refused a call or shortened a response.",
	})
}

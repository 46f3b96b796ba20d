package metrics

import (
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/rocketmq"
)

// RocketMQ describes the RocketMQ listener.
func RocketMQ(n rocketmq.Stats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_rocketmq_connections", n.Connections, "Open connections to the RocketMQ port."),
		gauge("mortarmq_rocketmq_sessions", n.Sessions,
			"Producers and consumers that are open for RocketMQ clients: at most 4,096."),
		gauge("mortarmq_rocketmq_receipts", n.Receipts, "Messages that RocketMQ consumers hold."),
		counter("mortarmq_rocketmq_accepted_total", n.Accepted, "RocketMQ connections accepted."),
		counter("mortarmq_rocketmq_rejected_total", n.Rejected,
			"RocketMQ connections refused at the connection limit."),
		counter("mortarmq_rocketmq_auth_failures_total", n.AuthFailures, "RocketMQ calls with a wrong token."),
		counter("mortarmq_rocketmq_tls_failures_total", n.TLSFailures,
			"Failed or missing TLS handshakes on the RocketMQ port."),
		counter("mortarmq_rocketmq_requests_total", n.Requests, "RocketMQ calls received."),
		counter("mortarmq_rocketmq_refused_total", n.Refused, "RocketMQ calls that were refused as a whole."),
		counter("mortarmq_rocketmq_bad_requests_total", n.BadRequests,
			"RocketMQ requests that were malformed, too large, compressed or in the remoting protocol."),
		counter("mortarmq_rocketmq_sent_messages_total", n.Sent, "Messages acknowledged to RocketMQ producers."),
		counter("mortarmq_rocketmq_delivered_messages_total", n.Delivered,
			"Messages sent to RocketMQ consumers, retries included."),
		counter("mortarmq_rocketmq_acked_messages_total", n.Acked, "Committed ACKs of RocketMQ consumers."),
		counter("mortarmq_rocketmq_invisible_timeouts_total", n.InvisibleTimeouts,
			"Messages that a RocketMQ consumer did not acknowledge within their invisible duration."),
	}
}

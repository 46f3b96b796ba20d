package broker

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/rocketmq"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/client"
)

// autoRocketMQAddr is a variable so that tests can use a free port.
var autoRocketMQAddr = config.AutoRocketMQAddr

// rocketMQFeature has the level of order per key, which the listener's groups use.
var rocketMQFeature = feature.Feature{Name: "the RocketMQ listener", Level: 3}

// rocketMQDrainTimeout is how long the calls in progress may take at shutdown. It is the clients' default deadline.
const rocketMQDrainTimeout = 3 * time.Second

// startRocketMQ opens the RocketMQ port if it is configured.
func (b *broker) startRocketMQ(secure *config.TLS) error {
	c := b.config
	if c.ListenRocketMQ == config.Off {
		return nil
	}
	auto := c.ListenRocketMQ == config.Auto
	if b.node == nil { // a new cluster learns its level later
		if err := b.rocketMQUsable(); err != nil {
			b.log.Warn("RocketMQ clients are not served", logevent.RocketMQLevelTooLow.Attr(), "error", err)
			if auto {
				return nil
			}
		}
	}
	dialer := &apiDialer{config: c, source: b.source, secure: secure, local: (*client.Server).RocketMQDialer}
	dialer.options = []goclient.Option{goclient.WithBackoff(50*time.Millisecond, time.Second)} // calls have seconds
	o := rocketmq.Options{
		Addr: c.ListenRocketMQ, Dial: dialer.dial, Access: b.access, Usable: b.rocketMQUsable, Now: b.source.now,
		MaxAttempts: c.DeliveryMaxAttempts, TLS: secure.Server(), TLSOptional: c.TLSOptional, Logger: b.log,
	}
	if auto {
		o.Addr = autoRocketMQAddr
	}
	srv, err := rocketmq.Listen(o)
	switch {
	case auto && errors.Is(err, syscall.EADDRINUSE):
		b.log.Warn("the RocketMQ port is taken; continuing without the RocketMQ listener",
			logevent.RocketMQPortTaken.Attr(), "addr", o.Addr)
	case err != nil:
		return fmt.Errorf("%w (%sthe address is listen_rocketmq, --listen-rocketmq)", err, taken(err))
	default:
		b.source.rocketMQ.Store(srv)
	}
	return nil
}

var errNotJoined = errors.New("this node has not joined its cluster yet")

func (b *broker) rocketMQUsable() error {
	if b.node == nil {
		return feature.Level(b.engine.Handshake().FeatureLevel).Require(rocketMQFeature)
	}
	id := b.node.Handshake()
	if id.ClusterID == [16]byte{} {
		return errNotJoined
	}
	return feature.Level(id.FeatureLevel).Require(rocketMQFeature)
}

// rocketMQAddr returns where the RocketMQ listener is, or "".
func (b *broker) rocketMQAddr() string {
	if srv := b.source.rocketMQ.Load(); srv != nil {
		return srv.Addr().String()
	}
	return ""
}

// shareFilesWithRocketMQ gives the RocketMQ listener, if there is one, a third of the descriptors for clients, and
// returns the rest.
func (b *broker) shareFilesWithRocketMQ(clients int) int {
	if srv := b.source.rocketMQ.Load(); srv != nil {
		srv.SetDescriptorBudget(clients / 3)
		return clients - clients/3
	}
	return clients
}

func (b *broker) stopRocketMQ() {
	if srv := b.source.rocketMQ.Load(); srv != nil {
		ctx, cancel := context.WithTimeout(context.Background(), rocketMQDrainTimeout)
		defer cancel()
		srv.Shutdown(ctx)
	}
}

func rocketMQCounters(n rocketmq.Stats) []admin.Counter {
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

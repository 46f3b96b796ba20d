package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/sharequeue"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/kafka"
)

// autoKafkaAddr is a variable so that tests can use a free port.
var autoKafkaAddr = config.AutoKafkaAddr

// startKafka opens the Kafka port if it is configured.
func (b *broker) startKafka(secure *config.TLS) error {
	c := b.config
	if c.ListenKafka == config.Off {
		return nil
	}
	o := kafka.Options{
		Addr: c.ListenKafka, Broker: b.engine, Access: b.access, Nodes: []kafka.Node{{ID: c.NodeID, Addr: c.KafkaAddr}},
		TLS: secure.Server(), TLSOptional: c.TLSOptional, AutoCreate: c.KafkaAutoCreate, DefaultPartitions: c.PartitionDefaultCount, Logger: b.log,
		Sendfile: c.KafkaSendfile == config.True, VerifiedSendfile: c.KafkaSendfile == config.Auto && c.Sendfile,
		Queues:       sharequeue.New(b.dialForShareGroup),
		DefaultLease: time.Duration(c.DeliveryLeaseMs) * time.Millisecond,
	}
	o.DialMember = memberDialer{secure, b.homeTokens}.dial
	o.PlainTopicUsers = b.source.plainTopicUsers
	o.LinkAccess = func() kafkahome.Access { return b.homeTokens.describe(b.access) }
	if c.ListenKafkaExternal != config.Off {
		o.ExternalAddr, o.Nodes[0].ExternalAddr = c.ListenKafkaExternal, c.KafkaExternalAddr
	}
	if b.node != nil {
		o.Broker, o.Nodes, o.Cluster = b.node.Node, kafkaNodes(c), kafkaCluster{b.node.transport}
		o.DataDir = c.DataDir
	}
	b.useRack(&o)
	if o.Addr == config.Auto {
		o.Addr = autoKafkaAddr
	}
	srv, err := kafka.Listen(o)
	switch {
	case c.ListenKafka == config.Auto && errors.Is(err, syscall.EADDRINUSE):
		b.log.Warn("the Kafka port is taken; continuing without the Kafka listener", logevent.KafkaPortTaken.Attr(), "addr", o.Addr)
	case errors.Is(err, kafka.ErrExternalPort):
		return fmt.Errorf("%w (%sthe address is listen_kafka_external, --listen-kafka-external)", err, taken(err))
	case err != nil:
		return fmt.Errorf("%w (%sthe address is listen_kafka, --listen-kafka)", err, taken(err))
	default:
		b.source.kafka.Store(srv)
	}
	return nil
}

func kafkaNodes(c *config.Config) (nodes []kafka.Node) {
	for _, p := range c.Peers {
		nodes = append(nodes, kafka.Node{ID: p.NodeID, Addr: p.KafkaAddr, ExternalAddr: p.KafkaExternalAddr})
	}
	return nodes
}

// kafkaAddr returns where the Kafka listener is, or "".
func (b *broker) kafkaAddr() string {
	if srv := b.source.kafka.Load(); srv != nil {
		return srv.Addr().String()
	}
	return ""
}

// shareFiles gives the Kafka listener, if there is one, half of the descriptors for clients, and returns the rest.
func (b *broker) shareFiles(clients int) int {
	if srv := b.source.kafka.Load(); srv != nil {
		srv.SetMaxConnections(clients / 2)
		return clients - clients/2
	}
	return clients
}

func (b *broker) stopKafka() {
	if srv := b.source.kafka.Load(); srv != nil {
		ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
		defer cancel()
		if err := srv.Shutdown(ctx); err != nil {
			b.log.Warn("Kafka connections did not close cleanly", logevent.BrokerDrainFailed.Attr(), "error", err)
		}
	}
}

func kafkaCounters(srv *kafka.Server) []admin.Counter {
	n := srv.Stats()
	return append([]admin.Counter{
		{Name: "mortarmq_kafka_connections", Help: "Open connections to the Kafka port.", Gauge: true, Value: float64(n.Connections)},
		{Name: "mortarmq_kafka_accepted_total", Help: "Kafka connections accepted.", Value: float64(n.Accepted)},
		{Name: "mortarmq_kafka_rejected_total", Help: "Kafka connections refused at the connection limit.", Value: float64(n.Rejected)},
		{Name: "mortarmq_kafka_requests_total", Help: "Kafka requests received.", Value: float64(n.Requests)},
		{Name: "mortarmq_kafka_bad_requests_total", Help: "Kafka connections closed for a request that was malformed, too large, unknown or sent before login.", Value: float64(n.BadRequests)},
		{Name: "mortarmq_kafka_auth_failures_total", Help: "SASL logins with a wrong token or password.", Value: float64(n.AuthFailures)},
		{Name: "mortarmq_kafka_tls_failures_total", Help: "Failed TLS handshakes on the Kafka port.", Value: float64(n.TLSFailures)},
		{Name: "mortarmq_kafka_produced_messages_total", Help: "Messages acknowledged to Kafka producers, resends included.", Value: float64(n.ProducedMessages)},
		{Name: "mortarmq_kafka_produced_bytes_total", Help: "Bytes of the batches acknowledged to Kafka producers, as sent.", Value: float64(n.ProducedBytes)},
		{Name: "mortarmq_kafka_refused_batches_total", Help: "Batches of Kafka producers that got an error.", Value: float64(n.RefusedBatches)},
		{Name: "mortarmq_kafka_fetched_bytes_total", Help: "Bytes of the batches sent to Kafka consumers.", Value: float64(n.FetchedBytes)},
		{
			Name: "mortarmq_kafka_sendfile_bytes_total", Value: float64(n.SendfileBytes),
			Help: "Bytes sent to Kafka consumers straight from files; see kafka_sendfile.",
		},
		{
			Name: "mortarmq_kafka_sendfile_fallbacks_total", Value: float64(n.SendfileFallbacks),
			Help: "Fetch responses that fell back from sendfile to a copy: the consumer was slow, " +
				"or the batches were damaged or no longer cached.",
		},
	}, slices.Concat(
		fetchSessionCounters(n.FetchSessions), rackCounters(n), shareCounters(n.Share),
		kafkaClusterCounters(n, srv.Membership()),
	)...)
}

func fetchSessionCounters(n kafka.FetchSessionStats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_kafka_fetch_sessions", n.Open, "Open fetch sessions of Kafka consumers."),
		gauge("mortarmq_kafka_fetch_session_slots", n.Slots,
			"Slots that fetch sessions occupy, of 131,072: one per partition and 16 per session."),
		counter("mortarmq_kafka_fetch_sessions_opened_total", n.Opened, "Fetch sessions opened."),
		counter("mortarmq_kafka_fetch_sessions_evicted_total", n.Evicted, "Fetch sessions ended for lack of space."),
		counter("mortarmq_kafka_fetch_sessions_declined_total", n.Declined,
			"Requests for a fetch session that were served without one, for lack of space."),
		counter("mortarmq_kafka_incremental_fetches_total", n.Incremental,
			"Fetch requests that continued a session, and so named only the partitions that had changed."),
	}
}

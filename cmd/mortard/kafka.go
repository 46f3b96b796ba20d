package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/kafka"
)

// With listen_kafka set to auto, the broker listens on autoKafkaAddr if that is free.
const auto = "auto"

var autoKafkaAddr = "127.0.0.1:9092"

// checkKafka reports every problem with the keys of the Kafka listener.
func (c *Config) checkKafka() (errs []error) {
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.ListenKafka == off {
		return nil
	}
	if c.ListenKafka == auto {
		if c.clustered() || c.KafkaAddr != "" {
			fail("listen_kafka is auto, which is for a standalone broker without kafka_addr: use host:port")
		}
		return errs
	}
	if err := checkAddr(c.ListenKafka); err != nil {
		fail("listen_kafka is %q: use host:port, such as %s, or auto or off", c.ListenKafka, autoKafkaAddr)
	} else if !c.accessUnknown && !c.hasTokens() && !c.knowsClients() && !isLoopback(c.ListenKafka) {
		fail("listen_kafka is %q, which others can reach, and no tokens are configured, so anybody could use the broker: "+
			"add a token, require client certificates (tls_client_ca_file, without tls_optional), or listen on 127.0.0.1", c.ListenKafka)
	}
	for _, l := range []struct{ key, addr string }{
		{"listen_client", c.ListenClient}, {"listen_admin", c.ListenAdmin}, {"listen_ws", c.ListenWS}, {"listen_peer", c.ListenPeer},
	} {
		if clash(c.ListenKafka, l.addr) && (l.key != "listen_peer" || c.clustered()) {
			fail("listen_kafka is %q and %s %q: use two ports", c.ListenKafka, l.key, l.addr)
		}
	}
	if c.KafkaAddr != "" && c.clustered() {
		fail("kafka_addr is set, but so is peers: give each element of peers its own kafka_addr instead")
	} else if err := checkRemoteAddr(c.KafkaAddr); c.KafkaAddr != "" && err != nil {
		fail("kafka_addr is %q: %w", c.KafkaAddr, err)
	}
	for i, p := range c.Peers {
		if p.KafkaAddr == "" {
			fail("peers[%d].kafka_addr is missing: with listen_kafka, every node needs the address at which Kafka clients reach it", i)
		} else if err := checkRemoteAddr(p.KafkaAddr); err != nil {
			fail("peers[%d].kafka_addr is %q: %w", i, p.KafkaAddr, err)
		} else if first := slices.IndexFunc(c.Peers, func(q Peer) bool { return q.KafkaAddr == p.KafkaAddr }); first != i {
			fail("peers[%d].kafka_addr and peers[%d].kafka_addr are both %s: they must be unique", first, i, p.KafkaAddr)
		}
	}
	return errs
}

// startKafka opens the Kafka port if it is configured.
func (b *broker) startKafka(secure *tls.Config) error {
	c := b.config
	if c.ListenKafka == off {
		return nil
	}
	o := kafka.Options{
		Addr: c.ListenKafka, Broker: b.engine, Access: b.access, Nodes: []kafka.Node{{ID: c.NodeID, Addr: c.KafkaAddr}},
		TLS: secure, TLSOptional: c.TLSOptional, AutoCreate: c.KafkaAutoCreate, DefaultPartitions: c.PartitionDefaultCount, Logger: b.log,
	}
	if b.node != nil {
		o.Broker, o.Nodes, o.Cluster = b.node.Node, c.kafkaNodes(), kafkaCluster{b.node.transport}
	}
	if o.Addr == auto {
		o.Addr = autoKafkaAddr
	}
	srv, err := kafka.Listen(o)
	switch {
	case c.ListenKafka == auto && errors.Is(err, syscall.EADDRINUSE):
		b.log.Warn("the Kafka port is taken; continuing without the Kafka listener", logevent.KafkaPortTaken.Attr(), "addr", o.Addr)
	case err != nil:
		return fmt.Errorf("%w (%sthe address is listen_kafka, --listen-kafka)", err, taken(err))
	default:
		b.source.kafka.Store(srv)
	}
	return nil
}

func (c *Config) kafkaNodes() (nodes []kafka.Node) {
	for _, p := range c.Peers {
		nodes = append(nodes, kafka.Node{ID: p.NodeID, Addr: p.KafkaAddr})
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

func kafkaCounters(n kafka.Stats) []admin.Counter {
	return []admin.Counter{
		{Name: "mortarmq_kafka_connections", Help: "Open connections to the Kafka port.", Gauge: true, Value: float64(n.Connections)},
		{Name: "mortarmq_kafka_accepted_total", Help: "Kafka connections accepted.", Value: float64(n.Accepted)},
		{Name: "mortarmq_kafka_rejected_total", Help: "Kafka connections refused at the connection limit.", Value: float64(n.Rejected)},
		{Name: "mortarmq_kafka_requests_total", Help: "Kafka requests received.", Value: float64(n.Requests)},
		{Name: "mortarmq_kafka_bad_requests_total", Help: "Kafka connections closed for a request that was malformed, too large, not served or sent before login.", Value: float64(n.BadRequests)},
		{Name: "mortarmq_kafka_auth_failures_total", Help: "SASL logins with a wrong token.", Value: float64(n.AuthFailures)},
		{Name: "mortarmq_kafka_tls_failures_total", Help: "Failed TLS handshakes on the Kafka port.", Value: float64(n.TLSFailures)},
		{Name: "mortarmq_kafka_produced_messages_total", Help: "Messages acknowledged to Kafka producers, resends included.", Value: float64(n.ProducedMessages)},
		{Name: "mortarmq_kafka_produced_bytes_total", Help: "Bytes of the batches acknowledged to Kafka producers, as sent.", Value: float64(n.ProducedBytes)},
		{Name: "mortarmq_kafka_refused_batches_total", Help: "Batches of Kafka producers that got an error.", Value: float64(n.RefusedBatches)},
		{Name: "mortarmq_kafka_fetched_bytes_total", Help: "Bytes of the batches sent to Kafka consumers.", Value: float64(n.FetchedBytes)},
	}
}

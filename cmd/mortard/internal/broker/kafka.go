package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/metrics"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
	"github.com/mortarmq/mortarmq/net/gateway/sharequeue"
	"github.com/mortarmq/mortarmq/net/kafka"
)

// autoKafkaAddr is a variable so that tests can use a free port.
var autoKafkaAddr = config.AutoKafkaAddr

// startKafka opens the Kafka port if it is configured.
func startKafka(b *broker, secure *config.TLS) (listener, error) {
	c := b.config
	if c.ListenKafka == config.Off {
		return nil, nil
	}
	o := kafka.Options{
		Addr: c.ListenKafka, Broker: b.backend, Access: b.access, Nodes: []kafka.Node{{ID: c.NodeID, Addr: c.KafkaAddr}},
		TLS: secure.Server(), TLSOptional: c.TLSOptional, AutoCreate: c.KafkaAutoCreate, DefaultPartitions: c.PartitionDefaultCount, Logger: b.log,
		AllowFewerReplicas: c.KafkaFewerReplicas,
		Sendfile:           c.KafkaSendfile == config.True, VerifiedSendfile: c.KafkaSendfile == config.Auto && c.Sendfile,
		Queues:       sharequeue.New(b.dialForShareGroup, b.source.memory.gateways),
		Memory:       b.source.memory.Pool,
		Sockets:      b.source.memory.sockets,
		SendWaits:    &b.source.diagnostics.sendWaits,
		Headroom:     b.source.memory.headroom.Gate,
		DefaultLease: time.Duration(c.DeliveryLeaseMs) * time.Millisecond,
	}
	o.DialMember = memberDialer{secure, b.homeTokens}.dial
	o.PlainTopicUsers = b.source.plainTopicUsers
	o.LinkAccess = func() kafkahome.Access { return b.homeTokens.describe(b.access) }
	if c.ListenKafkaExternal != config.Off {
		o.ExternalAddr, o.Nodes[0].ExternalAddr = c.ListenKafkaExternal, c.KafkaExternalAddr
	}
	if b.node != nil {
		o.Nodes, o.Cluster = kafkaNodes(c), kafkaCluster{b.node.transport}
		o.DataDir, o.CutOff = c.DataDir, b.node.isCutOff
	}
	b.useRack(&o)
	if o.Addr == config.Auto {
		o.Addr = autoKafkaAddr
	}
	srv, err := kafka.Listen(o)
	switch {
	case c.ListenKafka == config.Auto && errors.Is(err, syscall.EADDRINUSE):
		b.log.Warn("the Kafka port is taken; continuing without the Kafka listener", logevent.KafkaPortTaken.Attr(), "addr", o.Addr)
		return nil, nil
	case errors.Is(err, kafka.ErrExternalPort):
		return nil, fmt.Errorf("%w (%sthe address is listen_kafka_external, --listen-kafka-external)", err, addrInUseHint(err))
	case err != nil:
		return nil, fmt.Errorf("%w (%sthe address is listen_kafka, --listen-kafka)", err, addrInUseHint(err))
	}
	b.source.kafka.Store(srv)
	return kafkaListener{srv}, nil
}

type kafkaListener struct{ *kafka.Server }

func (l kafkaListener) counters() []admin.Counter {
	return append(metrics.Kafka(l.Stats(), l.Membership()), metrics.CorruptKafkaGroups(l.CorruptGroups()))
}

func (l kafkaListener) countConnections(open *httpapi.Listeners) {
	open.Kafka = int64(l.Stats().Connections)
}

func (l kafkaListener) rejectedConnections() uint64 { return l.Stats().Rejected }

func (l kafkaListener) takeDescriptors(available int) int {
	l.SetMaxConnections(available / 2)
	return available / 2
}

func (l kafkaListener) stop(log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if err := l.Shutdown(ctx); err != nil {
		log.Warn("Kafka connections did not close cleanly", logevent.BrokerDrainFailed.Attr(), "error", err)
	}
}

func kafkaNodes(c *config.Config) (nodes []kafka.Node) {
	for _, p := range c.Peers {
		nodes = append(nodes, kafka.Node{ID: p.NodeID, Addr: p.KafkaAddr, ExternalAddr: p.KafkaExternalAddr})
	}
	return nodes
}

// useRack lets the Kafka listener serve the consumers of this node's rack, and refer those of other racks.
func (b *broker) useRack(o *kafka.Options) {
	o.Rack, o.NodeID = b.config.Rack, b.config.NodeID
	if n := b.node; n != nil {
		o.ExpediteCommits = func(follower int, d time.Duration) { n.ExpediteCommits(config.ReplicaID(follower), d) }
	}
}

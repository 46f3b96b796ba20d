package config

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/net/peer"
)

// With listen_kafka set to Auto, the broker listens on AutoKafkaAddr if that is free.
const (
	Auto          = "auto"
	AutoKafkaAddr = "127.0.0.1:9092"
)

// checkKafka reports every problem with the keys of the Kafka listener.
func (c *Config) checkKafka() (errs []error) {
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.ListenKafka == Off {
		return nil
	}
	if c.KafkaSendfile && !c.Sendfile {
		fail("kafka_sendfile is true, but sendfile is false: turn on both, or turn off kafka_sendfile")
	}
	if c.ListenKafka == Auto {
		if c.Clustered() || c.KafkaAddr != "" {
			fail("listen_kafka is auto, which is for a standalone broker without kafka_addr: use host:port")
		}
		return errs
	}
	if err := checkAddr(c.ListenKafka); err != nil {
		fail("listen_kafka is %q: use host:port, such as %s, or auto or off", c.ListenKafka, AutoKafkaAddr)
	} else if !c.accessUnknown && !c.HasTokens() && !c.RequiresClientCerts() && !peer.Loopback(c.ListenKafka) {
		fail("listen_kafka is %q, which others can reach, and no tokens are configured, "+
			"so anybody could use the broker: add a token, require client certificates "+
			"(tls_client_ca_file, without tls_optional), or listen on 127.0.0.1", c.ListenKafka)
	}
	for _, l := range []struct{ key, addr string }{
		{"listen_client", c.ListenClient}, {"listen_admin", c.ListenAdmin}, {"listen_ws", c.ListenWS},
		{"listen_peer", c.ListenPeer},
	} {
		if clash(c.ListenKafka, l.addr) && (l.key != "listen_peer" || c.Clustered()) {
			fail("listen_kafka is %q and %s %q: use two ports", c.ListenKafka, l.key, l.addr)
		}
	}
	if c.KafkaAddr != "" && c.Clustered() {
		fail("kafka_addr is set, but so is peers: give each element of peers its own kafka_addr instead")
	} else if err := checkRemoteAddr(c.KafkaAddr); c.KafkaAddr != "" && err != nil {
		fail("kafka_addr is %q: %w", c.KafkaAddr, err)
	}
	for i, p := range c.Peers {
		first := slices.IndexFunc(c.Peers, func(q Peer) bool { return q.KafkaAddr == p.KafkaAddr })
		if p.KafkaAddr == "" {
			fail("peers[%d].kafka_addr is missing: with listen_kafka, "+
				"every node needs the address at which Kafka clients reach it", i)
		} else if err := checkRemoteAddr(p.KafkaAddr); err != nil {
			fail("peers[%d].kafka_addr is %q: %w", i, p.KafkaAddr, err)
		} else if first != i {
			fail("peers[%d].kafka_addr and peers[%d].kafka_addr are both %s: they must be unique",
				first, i, p.KafkaAddr)
		}
	}
	return errs
}

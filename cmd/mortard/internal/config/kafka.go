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
	if c.ListenKafkaExternal != Off && (c.ListenKafka == Off || c.ListenKafka == Auto) {
		fail("listen_kafka_external is set, but listen_kafka is %s: give that a host:port too", c.ListenKafka)
	}
	if c.ListenKafka == Off {
		return errs
	}
	if c.KafkaSendfile == True && !c.Sendfile {
		fail("kafka_sendfile is true, but sendfile is false: turn on both, or turn off kafka_sendfile")
	}
	if c.ListenKafka == Auto {
		if c.Clustered() || c.KafkaAddr != "" {
			fail("listen_kafka is auto, which is for a standalone broker without kafka_addr: use host:port")
		}
		return errs
	}
	errs = append(errs, c.checkKafkaPort(kafkaPort{
		listenKey: "listen_kafka", listen: c.ListenKafka, examples: AutoKafkaAddr + ", or auto or off",
		addrKey: "kafka_addr", addr: c.KafkaAddr, addrOf: func(p Peer) string { return p.KafkaAddr },
	})...)
	if c.ListenKafkaExternal == Off {
		return errs
	}
	return append(errs, c.checkKafkaPort(kafkaPort{
		listenKey: "listen_kafka_external", listen: c.ListenKafkaExternal, examples: ":9094, or off",
		addrKey: "kafka_external_addr", addr: c.KafkaExternalAddr,
		addrOf: func(p Peer) string { return p.KafkaExternalAddr },
	})...)
}

// kafkaPort has the settings of one of the listener's sockets.
type kafkaPort struct {
	listenKey, listen, examples string
	addrKey, addr               string
	addrOf                      func(Peer) string
}

func (c *Config) checkKafkaPort(k kafkaPort) (errs []error) {
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if err := checkAddr(k.listen); err != nil {
		fail("%s is %q: use host:port, such as %s", k.listenKey, k.listen, k.examples)
	} else if !c.accessUnknown && !c.HasTokens() && !c.RequiresClientCerts() && !peer.Loopback(k.listen) {
		fail("%s is %q, which others can reach, and no tokens are configured, "+
			"so anybody could use the broker: add a token, require client certificates "+
			"(tls_client_ca_file, without tls_optional), or listen on 127.0.0.1", k.listenKey, k.listen)
	}
	for _, l := range []struct{ key, addr string }{
		{"listen_client", c.ListenClient}, {"listen_admin", c.ListenAdmin}, {"listen_ws", c.ListenWS},
		{"listen_peer", c.ListenPeer}, {"listen_kafka", c.ListenKafka},
	} {
		if l.key != k.listenKey && clash(k.listen, l.addr) && (l.key != "listen_peer" || c.Clustered()) {
			fail("%s is %q and %s %q: use two ports", k.listenKey, k.listen, l.key, l.addr)
		}
	}
	if k.addr != "" && c.Clustered() {
		fail("%s is set, but so is peers: give each element of peers its own %[1]s instead", k.addrKey)
	} else if err := checkRemoteAddr(k.addr); k.addr != "" && err != nil {
		fail("%s is %q: %w", k.addrKey, k.addr, err)
	}
	for i, p := range c.Peers {
		addr := k.addrOf(p)
		first := slices.IndexFunc(c.Peers, func(q Peer) bool { return k.addrOf(q) == addr })
		if addr == "" {
			fail("peers[%d].%s is missing: with %s, every node needs the address at which Kafka clients reach it",
				i, k.addrKey, k.listenKey)
		} else if err := checkRemoteAddr(addr); err != nil {
			fail("peers[%d].%s is %q: %w", i, k.addrKey, addr, err)
		} else if first != i {
			fail("peers[%d].%s and peers[%d].%s are both %s: they must be unique", first, k.addrKey, i, k.addrKey, addr)
		}
	}
	return errs
}

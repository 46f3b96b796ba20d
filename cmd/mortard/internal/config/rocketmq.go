package config

import (
	"fmt"

	"github.com/mortarmq/mortarmq/net/peer"
)

// AutoRocketMQAddr is where the broker listens if listen_rocketmq is Auto and the port is free.
const AutoRocketMQAddr = "127.0.0.1:8081"

// checkRocketMQ reports every problem with listen_rocketmq.
func (c *Config) checkRocketMQ() (errs []error) {
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	switch addr := c.ListenRocketMQ; {
	case addr == Off:
	case addr == Auto && c.Clustered():
		fail("listen_rocketmq is auto, which is for a standalone broker: use host:port")
	case addr == Auto:
	case checkAddr(addr) != nil:
		fail("listen_rocketmq is %q: use host:port, such as %s, or auto or off", addr, AutoRocketMQAddr)
	case !c.accessUnknown && !c.HasTokens() && !c.RequiresClientCerts() && !peer.Loopback(addr):
		fail("listen_rocketmq is %q, which others can reach, and no tokens are configured, "+
			"so anybody could use the broker: add a token, require client certificates "+
			"(tls_client_ca_file, without tls_optional), or listen on 127.0.0.1", addr)
	}
	for _, l := range []struct{ key, addr string }{
		{"listen_client", c.ListenClient}, {"listen_admin", c.ListenAdmin}, {"listen_ws", c.ListenWS},
		{"listen_kafka", c.ListenKafka}, {"listen_kafka_external", c.ListenKafkaExternal},
		{"listen_peer", c.ListenPeer},
	} {
		if clash(c.ListenRocketMQ, l.addr) && (l.key != "listen_peer" || c.Clustered()) {
			fail("listen_rocketmq is %q and %s %q: use two ports", c.ListenRocketMQ, l.key, l.addr)
		}
	}
	return errs
}

package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/metrics"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
	"github.com/mortarmq/mortarmq/net/gateway/rocketmq"
	"github.com/mortarmq/mortarmq/net/native"
)

// autoRocketMQAddr is a variable so that tests can use a free port.
var autoRocketMQAddr = config.AutoRocketMQAddr

// rocketMQDrainTimeout is how long the calls in progress may take at shutdown. It is the clients' default deadline.
const rocketMQDrainTimeout = 3 * time.Second

// startRocketMQ opens the RocketMQ port if it is configured.
func startRocketMQ(b *broker, secure *config.TLS) (listener, error) {
	c := b.config
	if c.ListenRocketMQ == config.Off {
		return nil, nil
	}
	auto := c.ListenRocketMQ == config.Auto
	dialer := &apiDialer{config: c, source: b.source, secure: secure, local: (*native.Server).RocketMQDialer}
	dialer.options = []goclient.Option{goclient.WithBackoff(50*time.Millisecond, time.Second)} // calls have seconds
	o := rocketmq.Options{
		Addr: c.ListenRocketMQ, Dial: dialer.dial, Access: b.access, Usable: b.rocketMQUsable, Now: b.source.now,
		MaxAttempts: c.DeliveryMaxAttempts, TLS: secure.Server(), TLSOptional: c.TLSOptional, Logger: b.log,
		Memory: b.source.memory.gateways, Sockets: b.source.memory.sockets, Headroom: b.source.memory.headroom.Gate,
		SendWaits: &b.source.diagnostics.sendWaits,
	}
	if b.node != nil {
		relay := &relayCheck{source: b.source, secure: secure}
		o.Leaderless, o.CutOff = b.node.isLeaderless, relay.isCutOff
	}
	if auto {
		o.Addr = autoRocketMQAddr
	}
	srv, err := rocketmq.Listen(o)
	switch {
	case auto && errors.Is(err, syscall.EADDRINUSE):
		b.log.Warn("the RocketMQ port is taken; continuing without the RocketMQ listener",
			logevent.RocketMQPortTaken.Attr(), "addr", o.Addr)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("%w (%sthe address is listen_rocketmq, --listen-rocketmq)", err, addrInUseHint(err))
	}
	return rocketMQListener{srv}, nil
}

type rocketMQListener struct{ *rocketmq.Server }

func (l rocketMQListener) counters() []admin.Counter { return metrics.RocketMQ(l.Stats()) }

func (l rocketMQListener) countConnections(open *httpapi.Listeners) {
	open.RocketMQ = l.Stats().Connections
}

func (l rocketMQListener) rejectedConnections() uint64 { return l.Stats().Rejected }

func (l rocketMQListener) takeDescriptors(available int) int {
	l.SetDescriptorBudget(available / 3)
	return available / 3
}

func (l rocketMQListener) stop(*slog.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), rocketMQDrainTimeout)
	defer cancel()
	l.Shutdown(ctx)
}

var errNotJoined = errors.New("this node has not joined its cluster yet")

func (b *broker) rocketMQUsable() error {
	if b.node != nil && b.backend.Handshake().ClusterID == [16]byte{} {
		return errNotJoined
	}
	return nil
}

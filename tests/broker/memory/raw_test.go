package memory

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"testing"

	"github.com/coder/websocket"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// errRefused marks a response that names a limit of the broker.
var errRefused = errors.New("refused")

// A rawConn is a connection without a client library's buffers and timers, so that a test can afford thousands.
type rawConn interface {
	// beginBacklog asks for up to 4 MiB from the start of a topic. It stops reading once the messages begin to arrive.
	beginBacklog(topic, group string, partitions int) error
	// encodePublish returns a request that any connection of the port can send, any number of times.
	encodePublish(topic string, value []byte) ([]byte, error)
	send(publish []byte) error
	// awaitStored reads the response to the oldest publish.
	awaitStored() error
	// createGroup creates a group on a topic of widePartitions.
	createGroup(topic, group string) error
}

func store(conn rawConn, publish []byte) error {
	if err := conn.send(publish); err != nil {
		return err
	}
	return conn.awaitStored()
}

// A port is a listener as raw connections reach it.
type port struct {
	name string
	// listener has the stock clients of the port's protocol.
	listener listener
	// connect returns a connection that the broker has responded on. It is closed when ctx ends.
	connect func(ctx context.Context, c *container) (rawConn, error)
}

var ports = []port{
	{"native", listeners[0], func(ctx context.Context, c *container) (rawConn, error) {
		return connectNative(ctx, rawDial, c.Nodes[0].ClientAddr)
	}},
	{"tls", listeners[0], func(ctx context.Context, c *container) (rawConn, error) {
		return connectNative(ctx, c.dialTLS, c.Nodes[0].ClientAddr)
	}},
	{"websocket", listeners[0], func(ctx context.Context, c *container) (rawConn, error) {
		return connectNative(ctx, dialWebSocket, c.Nodes[0].WebSocketAddr)
	}},
	{"kafka", listeners[1], func(ctx context.Context, c *container) (rawConn, error) {
		return connectKafka(ctx, c.Nodes[0].KafkaAddr)
	}},
	{"http", listeners[3], func(ctx context.Context, c *container) (rawConn, error) {
		return connectHTTP(ctx, c.Nodes[0].AdminAddr)
	}},
	{"rocketmq", listeners[4], func(ctx context.Context, c *container) (rawConn, error) {
		return connectRocketMQ(ctx, c.Nodes[0].RocketMQAddr)
	}},
}

func portNamed(name string) port {
	return ports[slices.IndexFunc(ports, func(p port) bool { return p.name == name })]
}

// rawDial opens a connection until ctx ends. Its own buffers are small, because the clients share the host's limit on
// TCP memory with the broker, whose sockets would stop growing at that limit.
func rawDial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := plainDial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() })
	tcp := c.(*net.TCPConn)
	return c, errors.Join(tcp.SetReadBuffer(128<<10), tcp.SetWriteBuffer(200<<10), tcp.SetLinger(0))
}

// offerTLS lets clients choose TLS, and returns their dialer.
func offerTLS(t *testing.T, config site.Config) dialFunc {
	ca := testca.New(t)
	config["tls_cert_file"], config["tls_key_file"] = ca.Issue("broker")
	config["tls_optional"] = true
	secure := &tls.Config{RootCAs: ca.Pool, ServerName: "localhost", CurvePreferences: []tls.CurveID{tls.X25519}}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := rawDial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tls.Client(c, secure), nil
	}
}

func dialWebSocket(ctx context.Context, network, addr string) (net.Conn, error) {
	dial := func(context.Context, string, string) (net.Conn, error) { return rawDial(ctx, network, addr) }
	web := &http.Client{Transport: &http.Transport{DialContext: dial}}
	ws, response, err := websocket.Dial(ctx, "ws://"+addr, &websocket.DialOptions{HTTPClient: web})
	if err != nil && response != nil {
		return nil, errors.Join(err, httpError(response))
	} else if err != nil {
		return nil, err
	}
	return websocket.NetConn(ctx, ws, websocket.MessageBinary), nil
}

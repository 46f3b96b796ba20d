package logins

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Everything in this file connects to the follower.

func (r *rig) dialTLS(addr string, config *tls.Config) net.Conn {
	nc, err := (&tls.Dialer{Config: config}).DialContext(r.ctx, "tcp", addr)
	check(r.t, err)
	context.AfterFunc(r.ctx, func() { nc.Close() })
	return nc
}

func (r *rig) dialWebSocket(config *tls.Config, origin string) net.Conn {
	ws, _, err := websocket.Dial(r.ctx, "wss://"+r.follower.WebSocketAddr, &websocket.DialOptions{
		HTTPClient:   &http.Client{Transport: &http.Transport{TLSClientConfig: config}},
		Subprotocols: []string{"mortarmq"}, HTTPHeader: http.Header{"Origin": {origin}},
	})
	check(r.t, err)
	r.t.Cleanup(func() { ws.CloseNow() })
	return websocket.NetConn(r.ctx, ws, websocket.MessageBinary)
}

func connect(nc net.Conn, token string) error {
	request := protocol.Connect{Version: protocol.WireVersion2, Token: []byte(token)}
	_, err := harness.NewConn(nc).Request(protocol.OpConnect, request.AppendFrame(nil))
	return err
}

func (r *rig) kafka(addr string, config *tls.Config, opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.DialTLSConfig(config))...)
	check(r.t, err)
	r.t.Cleanup(c.Close)
	return c
}

func (r *rig) pingKafka(addr string, mechanism sasl.Mechanism) error {
	return r.kafka(addr, r.tls, kgo.SASL(mechanism), kgo.DisableClientMetrics()).Ping(r.ctx)
}

// http decodes the response into result, unless that is nil.
func (r *rig) http(token, method, path, body string, result any) error {
	req, err := http.NewRequestWithContext(r.ctx, method, "https://"+r.follower.AdminAddr+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	resp, err := (&http.Transport{TLSClientConfig: r.tls, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= 300 {
		return fmt.Errorf("status %d: %s", resp.StatusCode, text)
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(text, result)
}

func (r *rig) rocketMQ(config *tls.Config) pb.MessagingServiceClient {
	conn, err := grpc.NewClient("passthrough:///"+r.follower.RocketMQAddr, grpc.WithNoProxy(),
		grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(r.t, err)
	r.t.Cleanup(func() { conn.Close() })
	return pb.NewMessagingServiceClient(conn)
}

func (r *rig) accessKey(token string) context.Context {
	return metadata.AppendToOutgoingContext(r.ctx, "x-mq-client-id", "worker",
		"authorization", "MQv2-HMAC-SHA1 Credential="+token+", SignedHeaders=x-mq-date-time, Signature=0")
}

func statusOf(response interface{ GetStatus() *pb.Status }, err error) error {
	if s := response.GetStatus(); err == nil && s.GetCode() != pb.Code_OK {
		return fmt.Errorf("%v: %s", s.GetCode(), s.GetMessage())
	}
	return err
}

// port is a way to present a token. refusal is part of its error for one that is not valid.
type port struct {
	name, refusal string
	logIn         func(token string) error
}

func (r *rig) ports() []port {
	n := r.follower
	return []port{
		{"client", "AUTH_FAILED", func(token string) error { return connect(r.dialTLS(n.ClientAddr, r.tls), token) }},
		{"WebSocket", "AUTH_FAILED", func(token string) error {
			return connect(r.dialWebSocket(r.tls, origin), token)
		}},
		{"Kafka PLAIN", "SASL_AUTHENTICATION_FAILED", func(token string) error {
			return r.pingKafka(n.KafkaAddr, plain.Auth{User: "any", Pass: token}.AsMechanism())
		}},
		{"Kafka OAUTHBEARER", "SASL_AUTHENTICATION_FAILED", func(token string) error {
			return r.pingKafka(n.KafkaAddr, oauth.Auth{Token: token}.AsMechanism())
		}},
		{"external Kafka OAUTHBEARER", "SASL_AUTHENTICATION_FAILED", func(token string) error {
			return r.pingKafka(r.external[n.ID], oauth.Auth{Token: token}.AsMechanism())
		}},
		{"HTTP API", "status 401", func(token string) error {
			return r.http(token, "GET", fmt.Sprint("/api/v1/cluster?node=", (n.ID+1)%3), "", nil)
		}},
		{"metrics", "status 401", func(token string) error { return r.http(token, "GET", "/metrics", "", nil) }},
		{"RocketMQ", "UNAUTHORIZED", func(token string) error {
			return statusOf(r.rocketMQ(r.tls).Heartbeat(r.accessKey(token), new(pb.HeartbeatRequest)))
		}},
	}
}

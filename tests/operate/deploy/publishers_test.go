//go:build interop

package deploy

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/mortarmq/mortarmq/client"
)

// application is a user on one host who knows one node. Every call makes new connections, so it sees the node's current
// certificate and users.
type application struct {
	from        *host
	node, token string
	trust       *tls.Config
}

// publishers each publish one value to the topic orders.
var publishers = map[string]func(application, context.Context, string) error{
	"go": application.publishGo, "kafka": application.publishKafka,
	"rocketmq": application.publishRocketMQ, "http": application.publishHTTP,
}

func (a application) dialTLS(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := a.from.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	config := a.trust.Clone()
	config.ServerName, _, _ = net.SplitHostPort(addr)
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secure, nil
}

func (a application) publishGo(ctx context.Context, value string) error {
	c, err := client.Dial(ctx, a.node, client.WithDialer(a.from.dial), client.WithTLS(a.trust),
		client.WithToken(a.token), client.WithLogger(nil))
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
	if err == nil {
		_, err = p.Send(ctx, client.Record{Value: []byte(value)})
	}
	return err
}

func (a application) publishKafka(ctx context.Context, value string) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(a.node+":9092"), kgo.Dialer(a.dialTLS),
		kgo.SASL(plain.Auth{User: "shop", Pass: a.token}.AsMechanism()))
	if err != nil {
		return err
	}
	defer c.Close()
	return c.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr()
}

// publishRocketMQ uses the stubs of Apache's client directly, so that no retry hides a failure.
func (a application) publishRocketMQ(ctx context.Context, value string) error {
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return a.from.dial(ctx, "tcp", addr) }
	conn, err := grpc.NewClient("passthrough:///"+a.node+":8081", grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(credentials.NewTLS(a.trust)))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(ctx, "x-mq-client-id", "shop",
		"authorization", "MQv2-HMAC-SHA1 Credential="+a.token+", SignedHeaders=x-mq-date-time, Signature=0")
	r, err := pb.NewMessagingServiceClient(conn).SendMessage(ctx, &pb.SendMessageRequest{Messages: []*pb.Message{{
		Topic: &pb.Resource{Name: "orders"}, Body: []byte(value),
		SystemProperties: &pb.SystemProperties{MessageId: value},
	}}})
	if err == nil && r.GetStatus().GetCode() != pb.Code_OK {
		err = fmt.Errorf("%v", r.GetStatus())
	}
	return err
}

func (a application) publishHTTP(ctx context.Context, value string) error {
	return a.request(ctx, http.MethodPost, "/api/v1/topics/orders/messages", `{"messages":[{"value":"`+value+`"}]}`,
		http.StatusOK)
}

// request returns an error unless the admin port responds with the wanted status.
func (a application) request(ctx context.Context, method, path, body string, want int) error {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+a.node+":7190"+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + a.token}, "Content-Type": {"application/json"}}
	resp, err := (&http.Transport{DialTLSContext: a.dialTLS, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != want {
		return fmt.Errorf("%s %s on %s: got %s, want %d: %.300s", method, path, a.node, resp.Status, want, text)
	}
	return nil
}

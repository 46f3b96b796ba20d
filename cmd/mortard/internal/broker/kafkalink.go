package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
	"github.com/mortarmq/mortarmq/net/kafka"
	"github.com/mortarmq/mortarmq/protocol"
)

// memberDialer connects to the other replica groups of a Kafka cluster, through their client ports.
type memberDialer struct {
	secure *config.TLS
	tokens *homeTokens
}

func (d memberDialer) dial(ctx context.Context, m kafkahome.Member) (kafkahome.Conn, error) {
	opts := []goclient.Option{
		goclient.WithLocalShares(m.ClusterID), goclient.WithLogger(nil),
		goclient.WithBackoff(50*time.Millisecond, 250*time.Millisecond),
		// A node that hangs must not use up the time of a report, or the next node would never be tried.
		goclient.WithDialTimeout(2 * time.Second), goclient.WithKeepalive(time.Second),
		goclient.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			return dialBroker(ctx, d.secure, addr)
		}),
	}
	if d.tokens != nil {
		opts = append(opts, goclient.WithTokenSource(func(context.Context) (string, error) {
			return d.tokens.file.Recent()[0], nil
		}))
	}
	c, err := goclient.Dial(ctx, strings.Join(m.Addrs, ","), opts...)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// serveKafkaLink implements client.KafkaLinkFunc. A follower redirects to the leader.
func (s *source) serveKafkaLink(ctx context.Context, who *access.Session, m protocol.KafkaLink) ([]byte, error) {
	srv := s.kafka.Load()
	if srv == nil {
		return nil, fmt.Errorf("node %d has no Kafka listener: set listen_kafka: %w",
			s.nodeID, protocol.CodeFeatureNotEnabled)
	}
	result, err := srv.ServeLink(ctx, who, m)
	if !errors.Is(err, kafka.ErrNotLeading) {
		return result, err
	}
	redirect := &protocol.Error{Code: protocol.CodeStaleLeaderEpoch, Message: err.Error()}
	if n := s.clusterNode(); n != nil {
		leader := n.View().Leader
		for _, p := range s.currentPeers() {
			if p.NodeID == leader && leader != s.nodeID {
				redirect.Message = fmt.Sprintf("leader=%d %s", leader, p.ClientAddr)
			}
		}
	}
	return nil, redirect
}

// KafkaCluster implements httpapi.KafkaSource.
func (s *source) KafkaCluster() *httpapi.KafkaCluster {
	srv := s.kafka.Load()
	if srv == nil {
		return nil
	}
	m := srv.Membership()
	if m.Self == "" {
		return nil
	}
	silent := append([]string{}, m.Silent...) // [], not null
	return &httpapi.KafkaCluster{Self: m.Self, Home: m.Members[0], Secondaries: m.Members[1:], Silent: silent}
}

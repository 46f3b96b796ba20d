package kafka

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// securedCluster has TLS on every port, and the users "admin" and "reader", whose tokens are their names.
type securedCluster struct {
	*site.Fixture
	t     *testing.T
	roots *x509.CertPool
}

func startSecuredCluster(t *testing.T) *securedCluster {
	t.Helper()
	authFile, ca := filepath.Join(t.TempDir(), "auth.json"), testca.New(t)
	check(t, os.WriteFile(authFile, fmt.Appendf(nil, `{"users":[
		{"name":"admin","token_digests":["%x"],"admin":["*"],"publish":["*"]},
		{"name":"reader","token_digests":["%x"],"consume":["*"]}]}`,
		sha256.Sum256([]byte("admin")), sha256.Sum256([]byte("reader"))), 0o600))
	f := site.Prepare(t, site.Options{
		Nodes: 3, Kafka: true, Config: site.Config{"auth_file": authFile, "peer_tls": true, "kafka_auto_create": true},
	})
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		n.Config["tls_cert_file"], n.Config["tls_key_file"] = cert, key
	}
	return &securedCluster{f.Start(), t, ca.Pool}
}

// at returns a connection that sends every request to one node.
func (c *securedCluster) at(node int, user string) kmsg.Requestor {
	return newClient(c.t, strings.Split(c.KafkaAddrs(), ",")[node],
		kgo.DialTLSConfig(&tls.Config{RootCAs: c.roots}), kgo.SASL(plain.Auth{User: user, Pass: user}.AsMechanism()),
	).SeedBrokers()[0]
}

func topicAt(ctx context.Context, node kmsg.Requestor, topic string, create bool) (*kmsg.MetadataResponse, error) {
	req := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}, AllowAutoTopicCreation: create}
	return req.RequestWith(ctx, node)
}

// awaitInSync waits until a node reports exactly the given nodes as brokers and in-sync replicas of a topic.
func awaitInSync(ctx context.Context, t *testing.T, node kmsg.Requestor, topic string, want ...int32) {
	t.Helper()
	slices.Sort(want)
	check(t, await.Poll(ctx, fmt.Sprint("the nodes in sync are ", want), func() error {
		m, err := topicAt(ctx, node, topic, false)
		if err == nil {
			err = kerr.ErrorForCode(m.Topics[0].ErrorCode)
		}
		if err != nil {
			return err
		}
		p := m.Topics[0].Partitions[0]
		if len(m.Brokers) != len(want) || !slices.Equal(p.ISR, want) ||
			len(p.OfflineReplicas) != harness.ClusterSize-len(want) {
			return fmt.Errorf("%d brokers, %v in sync, %v offline", len(m.Brokers), p.ISR, p.OfflineReplicas)
		}
		return nil
	}))
}

func TestFollower_IsABrokerOverTLSAndWithLogins(t *testing.T) {
	t.Parallel()
	ctx := site.Context(t)
	cluster := startSecuredCluster(t)
	leader := cluster.Leader()
	follower, victim := (leader+1)%harness.ClusterSize, (leader+2)%harness.ClusterSize
	admin, reader := cluster.at(follower, "admin"), cluster.at(follower, "reader")

	expect := func(what string, code int16, want error) {
		t.Helper()
		if got := kerr.ErrorForCode(code); !errors.Is(got, want) {
			t.Fatalf("%s: %v, want %v", what, got, want)
		}
	}
	m, err := topicAt(ctx, reader, "orders", true)
	check(t, err)
	expect("auto-creation without the grant", m.Topics[0].ErrorCode, kerr.UnknownTopicOrPartition)
	m, err = topicAt(ctx, admin, "orders", true)
	check(t, err)
	expect("auto-creation", m.Topics[0].ErrorCode, nil)
	remove := kmsg.DeleteTopicsRequest{Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: new("orders")}}}
	deleted, err := remove.RequestWith(ctx, reader)
	check(t, err)
	expect("deletion without the grant", deleted.Topics[0].ErrorCode, kerr.TopicAuthorizationFailed)
	await.True(t, "the leader audits the refusal", func() bool {
		return strings.Contains(cluster.Node(leader).Log(), "DeleteTopics")
	})

	awaitInSync(ctx, t, reader, "orders", 0, 1, 2)
	cluster.Node(victim).Kill()
	awaitInSync(ctx, t, reader, "orders", int32(leader), int32(follower))

	// A replaced node says nothing until it knows the topics.
	check(t, os.RemoveAll(cluster.Nodes[victim].DataDir))
	cluster.Launch(victim)
	replaced := cluster.at(victim, "reader")
	check(t, await.Poll(ctx, "the replaced node responds", func() error {
		m, err = new(kmsg.MetadataRequest).RequestWith(ctx, replaced)
		return err
	}))
	if len(m.Topics) != 1 {
		t.Fatalf("the replaced node lists %d topics", len(m.Topics))
	}
	awaitInSync(ctx, t, replaced, "orders", 0, 1, 2)
}

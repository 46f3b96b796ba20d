package kafka

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// securedCluster has TLS on every port, and the users "admin" and "reader", whose tokens are their names.
type securedCluster struct {
	*harness.Cluster
	t     *testing.T
	roots *x509.CertPool
}

func startSecuredCluster(ctx context.Context, t *testing.T) *securedCluster {
	t.Helper()
	authFile, ca := filepath.Join(t.TempDir(), "auth.json"), testca.New(t)
	check(t, os.WriteFile(authFile, fmt.Appendf(nil, `{"users":[
		{"name":"admin","token_digests":["%x"],"admin":["*"],"publish":["*"]},
		{"name":"reader","token_digests":["%x"],"consume":["*"]}]}`,
		sha256.Sum256([]byte("admin")), sha256.Sum256([]byte("reader"))), 0o600))
	config := map[string]any{"journal_file_bytes": 8 << 20, "auth_file": authFile, "peer_tls": true, "kafka_auto_create": true}
	cluster, err := harness.NewCluster(harness.ClusterOptions{
		Binary: filepath.Join(binaries, "mortard"), Dir: t.TempDir(), Kafka: true, Config: config,
	})
	check(t, err)
	host, _, err := net.SplitHostPort(cluster.ClientAddr(0))
	check(t, err)
	config["tls_cert_file"], config["tls_key_file"] = ca.Issue("broker", host)
	t.Cleanup(func() { cluster.EndScenario(t) })
	check(t, cluster.Start(ctx))
	pem, err := os.ReadFile(ca.File)
	check(t, err)
	c := &securedCluster{cluster, t, x509.NewCertPool()}
	c.roots.AppendCertsFromPEM(pem)
	return c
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
	eventually(ctx, t, fmt.Sprint("the nodes in sync are ", want), func() bool {
		m, err := topicAt(ctx, node, topic, false)
		if err != nil || m.Topics[0].ErrorCode != 0 {
			return false
		}
		p := m.Topics[0].Partitions[0]
		return len(m.Brokers) == len(want) && slices.Equal(p.ISR, want) && len(p.OfflineReplicas) == harness.ClusterSize-len(want)
	})
}

func TestFollower_IsABrokerOverTLSAndWithLogins(t *testing.T) {
	t.Parallel()
	ctx := patiently(t, hangTimeout)
	cluster := startSecuredCluster(ctx, t)
	leader, err := cluster.Leader(ctx)
	check(t, err)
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
	eventually(ctx, t, "the leader audits the refusal", func() bool {
		return strings.Contains(cluster.Node(leader).Log(), "DeleteTopics")
	})

	awaitInSync(ctx, t, reader, "orders", 0, 1, 2)
	cluster.Node(victim).Kill()
	awaitInSync(ctx, t, reader, "orders", int32(leader), int32(follower))

	// A replaced node says nothing until it knows the topics.
	check(t, os.RemoveAll(cluster.DataDir(victim)))
	check(t, cluster.Launch(victim))
	replaced := cluster.at(victim, "reader")
	eventually(ctx, t, "the replaced node responds", func() bool {
		m, err = new(kmsg.MetadataRequest).RequestWith(ctx, replaced)
		return err == nil
	})
	if len(m.Topics) != 1 {
		t.Fatalf("the replaced node lists %d topics", len(m.Topics))
	}
	awaitInSync(ctx, t, replaced, "orders", 0, 1, 2)
}

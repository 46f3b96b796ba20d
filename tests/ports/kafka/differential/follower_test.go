//go:build interop

package differential

import (
	"crypto/tls"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// followerClient is the client whose connection goes to a follower.
const followerClient = "follower"

var (
	// leaderAPIs are the requests about groups that only the leader serves.
	leaderAPIs = append([]kmsg.Key{
		kmsg.ConsumerGroupHeartbeat, kmsg.ConsumerGroupDescribe, kmsg.OffsetCommit, kmsg.OffsetFetch, kmsg.DeleteGroups,
	}, shareAPIs...)
	referrals = []int16{kerr.NotCoordinator.Code, kerr.NotLeaderForPartition.Code, kerr.ShareSessionNotFound.Code}
)

// compareCluster plays share groups and the consumer protocol on three nodes with TLS, asking a follower first.
func compareCluster(t *testing.T, kafka *broker, seed uint64) {
	ours, nodes := startCluster(t)
	s := &suite{kafka: kafka, ours: ours, sent: map[[2]int16]int{}, excused: map[*pattern]bool{}}
	r := s.newRun(t, seed)
	defer r.cleanUp()
	r.setUpTopics()
	r.setUpGroups()
	r.shareGroupLife()
	for range 8 {
		consumerGroupLife(r)
	}
	for _, key := range leaderAPIs {
		if !slices.Contains(r.referred, key) {
			t.Errorf("the follower referred no %s to the leader", key.Name())
		}
	}
	r.shareWorkerClosesOnBadRecord()
	r.shareWorkerReleasesWholeBatches()
	r.shareGroupOutlivesTransfer(nodes) // after all other requests, because the leader epochs differ afterward
	compareEpochs(t, kafka, ours, nodes)
}

func startCluster(t *testing.T) (*broker, *site.Fixture) {
	ca := testca.New(t)
	f := site.Prepare(t, site.Options{
		Nodes: harness.ClusterSize, Kafka: true, Config: site.Config{"shards": 2, "kafka_auto_create": true},
	})
	cert, key := ca.Issue("broker", f.Site.Host)
	for _, n := range f.Nodes {
		n.Config["tls_cert_file"], n.Config["tls_key_file"] = cert, key
	}
	f.Start().AwaitFeatures()
	leader := f.Leader()
	return meet(t, &broker{
		addr: f.Nodes[leader].KafkaAddr, follower: f.Nodes[(leader+1)%harness.ClusterSize].KafkaAddr,
		tls: &tls.Config{RootCAs: ca.Pool, ServerName: f.Site.Host},
	}), f
}

// route returns the client that sends a request to mortard. In a cluster, a follower must forward the requests about
// configs, and refuse those of leaderAPIs before the leader gets them.
func (r *run) route(client string, req kmsg.Request) string {
	switch key := kmsg.Key(req.Key()); {
	case r.ours.follower == "":
	case key == kmsg.DescribeConfigs || key == kmsg.IncrementalAlterConfigs:
		return followerClient
	case slices.Contains(leaderAPIs, key):
		c, err := r.ours.send(followerClient, req)
		r.check(err)
		resp, err := c.wait()
		r.check(err)
		if code := firstError(resp); slices.Contains(referrals, code) {
			r.referred = append(r.referred, key)
		} else if code != kerr.InvalidRequest.Code {
			r.t.Errorf("the follower answered %s %v with %v", key.Name(), r.ours.tree(req), r.ours.tree(resp))
		}
	}
	return client
}

func firstError(resp kmsg.Response) (code int16) {
	walk(reflect.ValueOf(resp), func(name string, v, _ reflect.Value) {
		if name == "ErrorCode" && code == 0 {
			code = int16(v.Int())
		}
	})
	return code
}

// askAboutReplicas is ask for a response that depends on the number of nodes. That of a cluster is not compared.
func (r *run) askAboutReplicas(req kmsg.Request) kmsg.Response {
	if r.ours.follower == "" {
		return r.ask(req)
	}
	r.check(kerr.ErrorForCode(firstError(r.look(r.ours, req))))
	return r.look(r.kafka, req)
}

package cluster

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestShardLink_IsNamedWhileItIsDownAndStopsNoShard(t *testing.T) {
	t.Parallel()
	const shard = 1
	r, network := connect(t, site.Options{Config: site.Config{"shards": 2}})
	c, topics := r.client(), []string{"one", "other"}
	if r.declare(c, topics[0])%2 == r.declare(c, topics[1])%2 {
		t.Fatal("the topics share a shard")
	}
	leader := r.Leader()
	cut, spared := others(leader)[0], others(leader)[1]

	network.RefuseShard(leader, cut, shard, true)
	r.Kill(cut)
	r.Launch(cut)
	text := fmt.Sprintf("no connection to node %d for shard %d:", cut, shard)
	metric := `mortarmq_peer_shard_connected{peer="%d",shard="%d"} %d`
	r.awaitRoute(leader, "/healthz", 200, text)
	r.awaitRoute(leader, "/metrics", 200, fmt.Sprintf(metric, cut, shard, 0))
	r.awaitRoute(leader, "/metrics", 200, fmt.Sprintf(metric, cut, 0, 1))
	r.awaitRoute(leader, "/readyz?scope=node", 200, text) // the leader stays in service
	r.awaitRoute(spared, "/readyz", 503, "is down")       // but no rollout may begin
	for _, topic := range topics {
		r.publish(c, topic, "during", 20, 100)
	}

	network.RefuseShard(leader, cut, shard, false)
	for i := range harness.ClusterSize {
		r.awaitRoute(i, "/readyz", 200, `"ready": true`)
	}
	r.Kill(spared)
	for _, topic := range topics {
		r.publish(c, topic, "after", 1, 100)
	}
}

package client_test

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/fakebroker"
)

func TestCluster_AHintToAnUnrelatedBrokerIsNotFollowed(t *testing.T) {
	t.Parallel()
	for name, upset := range map[string]func(*fakebroker.Cluster){
		"the leader dies":       func(c *fakebroker.Cluster) { c.Kill(2) },
		"the leader steps down": func(c *fakebroker.Cluster) { c.Lead(-1) },
		"the leader is cut off": func(c *fakebroker.Cluster) { c.CutOff(2, true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			cluster, unrelated := startCluster(t), startCluster(t)
			before := unrelated.Connects(0)
			cluster.Lead(2)
			cluster.Hint(0, "leader=2 "+unrelated.Addr(0))
			cluster.Hint(1, "leader=2 "+unrelated.Addr(0))
			p := produce(t, dial(t, cluster.Addrs()))
			publish(t, p, 10, nil)

			asked := cluster.Connects(1)
			upset(cluster) // the followers still name node 2
			future := p.SendAsync(ctx, client.Record{Value: []byte("v")})
			await.True(t, "a search has found no leader", func() bool {
				return cluster.Connects(1) > asked+1 || unrelated.Connects(0) > before
			})
			cluster.Lead(1)
			if _, err := future.Wait(ctx); err != nil {
				t.Fatal(err)
			}
			if n := len(cluster.Stored(1, 0)) + len(cluster.Stored(1, 1)); n != 11 {
				t.Errorf("the cluster has %d of 11 messages", n)
			}
			if err := dial(t, cluster.Addrs()).DeleteTopic(ctx, "orders"); err != nil {
				t.Error(err)
			}
			if n := unrelated.Connects(0) - before; n != 0 {
				t.Errorf("%d connections to the unrelated broker", n)
			}
		})
	}
}

func TestCluster_AnUnlistedLeaderReplacesOneThatIsCutOff(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	p := produce(t, dial(t, cluster.Addr(0)+","+cluster.Addr(1)))
	publish(t, p, 1, nil)
	cluster.CutOff(0, true)
	cluster.Lead(2)
	publish(t, p, 1, nil)
}

func TestCluster_ALeaderThatIsCutOffIsLeftThroughALoadBalancer(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]int{"to the new leader": 1, "to a follower": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := startCluster(t)
			balancer, err := fakebroker.Forward(cluster.Addr(0))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(balancer.Close)
			// Three clients, so that each has to notice by itself.
			c, p, idle := dial(t, balancer.Addr()), produce(t, dial(t, balancer.Addr())), consume(t, dial(t, balancer.Addr()))
			publish(t, p, 1, nil)
			acknowledgeAll(t, cluster, idle)

			cluster.CutOff(0, true)
			cluster.Lead(1)
			balancer.Route(cluster.Addr(next))
			if _, err := c.Declare(testContext(t), "new", client.DeclareOptions{}); err != nil {
				t.Error(err)
			}
			publish(t, p, 10, nil)
			acknowledgeAll(t, cluster, idle)
		})
	}
}

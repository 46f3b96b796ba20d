//go:build interop

package scaleout

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestInteropScaleOut_SurvivesFaultsUnderLoad(t *testing.T) {
	t.Parallel()
	ctx, etcd := t.Context(), startEtcd(t, newEtcd(t))
	groups := site.Start(t, site.Options{Groups: 2, Nodes: 3}).Routes()
	g0, g1 := groups[0], groups[1]
	ctl := ctl{t, []string{"--etcd", etcd.Addr()}}
	metrics := harness.LastingAddr()
	controller := ctl.controller("--listen", metrics)
	ctl.add(g0, g1)
	ctl.want("topics create orders --partitions 4 --groups g0,g1", 0, "g0:2,g1:2")
	load := startLoad(t, site.Dial(t, g1.Addr()), "orders") // through the group that will die
	everythingWorks := func() {
		t.Helper()
		load.awaitAcks(false, 0, 1, 2, 3)
		load.awaitAcks(true, 0, 1, 2, 3)
	}
	everythingWorks()

	t.Log("kill a leader")
	leader, err := g0.Cluster.Leader(ctx)
	harness.Check(t, err)
	g0.Cluster.Node(leader).Kill()
	everythingWorks()
	harness.Check(t, g0.Cluster.Launch(leader))
	harness.Check(t, g0.Cluster.AwaitHealthy(ctx))

	t.Log("kill a whole group")
	g1.Kill()
	load.awaitAcks(false, 0, 1)
	ctl.want("status", 5, `"g1" is down`)
	awaitMetrics(t, metrics, `mortarctl_replica_group_up{replica_group="g1"} 0`)
	ctl.want("topics create elsewhere", 0, "4\tg0:4\n")
	load.awaitAcks(false, 0, 1)

	t.Log("kill the controller while a placement waits for that group")
	ctl.want("topics create halfway --groups g0,g1 --timeout 1s", 3, `"g1" is down`)
	c0 := site.Dial(t, g0.Addr())
	await.True(t, "the first share is reserved", func() bool {
		r, err := c0.Route(ctx, "halfway")
		return err == nil && r.State == protocol.RoutePlacing
	})
	reserved, err := c0.Route(ctx, "halfway")
	harness.Check(t, err)
	controller.Kill()
	controller = ctl.controller("--listen", metrics)
	harness.Check(t, g1.Restart(ctx))
	ctl.want("topics create halfway", 0, "existed\t8\t")
	for _, g := range groups {
		await.True(t, g.Name+" has the route that was begun", func() bool {
			c, err := client.Dial(ctx, g.Addr())
			harness.Check(t, err)
			defer c.Close()
			r, err := c.Route(ctx, "halfway")
			return err == nil && r.ID == reserved.ID && r.State == protocol.RouteActive
		})
	}
	everythingWorks()

	t.Log("kill etcd")
	etcd.Kill()
	ctl.want("topics create later --timeout 1s", 3, "etcd at "+etcd.Addr())
	awaitMetrics(t, metrics, "mortarctl_etcd_up 0", "mortarctl_elected 0")
	everythingWorks()
	// a new client needs no etcd either
	p, err := site.Dial(t, g0.Addr()).NewProducer(ctx, "halfway", client.ProducerOptions{})
	harness.Check(t, err)
	_, err = p.Send(ctx, client.Record{Value: []byte("without etcd")})
	harness.Check(t, err)
	startEtcd(t, etcd)
	ctl.do("topics create later")

	t.Log("add a group and extend the topic")
	g2 := site.Start(t, site.Options{Groups: 1}).Routes()[0]
	g2.Name = "g2"
	ctl.add(g2)
	ctl.want("topics extend orders g2 --partitions 1", 0, "g0:2,g1:2,g2:1")
	load.awaitAcks(false, 4)

	t.Log("empty etcd under the running controller")
	etcd.Kill()
	harness.Check(t, os.RemoveAll(etcd.DataDir))
	startEtcd(t, etcd)
	ctl.add(g1, g2, g0)
	ctl.want("topics list", 0, "orders\tactive\t5\t4\tg0:2,g1:2,g2:1\t")
	ctl.want("status", 0, "\t3\t3\t4\t0\n")
	everythingWorks()

	load.verify()
	if log := controller.Log(); strings.Contains(log, "control.topic_deleted") ||
		!strings.Contains(log, "control.route_adopted") {
		t.Errorf("the controller's log:\n%s", log)
	}
	harness.Check(t, g0.Cluster.Crashed())
	harness.Check(t, g1.Cluster.Crashed())
}

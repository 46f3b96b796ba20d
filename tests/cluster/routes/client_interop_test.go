//go:build interop

package routes

import (
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestInteropProducer_SurvivesALeaderAStoppedGroupAndADeadOne(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 2, 3)
	route, err := groups.Spread(ctx, topic, 1, 1)
	harness.Check(t, err)
	c := dialClient(ctx, t, groups[0])
	l := startLoad(ctx, t, c)
	l.await(0, 1)

	leader, err := groups[1].Cluster.Leader(ctx, 0, 1, 2)
	harness.Check(t, err)
	groups[1].Cluster.Node(leader).Kill()
	l.await(0, 1)

	signal := func(s syscall.Signal) {
		for i := range 3 {
			harness.Check(t, groups[0].Cluster.Node(i).Signal(s))
		}
	}
	signal(syscall.SIGSTOP)
	l.await(1, 1, 1)
	signal(syscall.SIGCONT)
	l.await(0)

	groups[0].Kill()
	l.await(1)
	harness.Check(t, groups[0].Restart(ctx))
	l.await(0)
	l.finish(c, route)
}

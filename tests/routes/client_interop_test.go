//go:build interop

package routes

import (
	"syscall"
	"testing"
)

func TestInteropProducer_SurvivesALeaderAStoppedGroupAndADeadOne(t *testing.T) {
	ctx, groups := startGroups(t, 2, true)
	route, err := groups.Spread(ctx, topic, 1, 1)
	check(t, err)
	c := dialClient(ctx, t, groups[0])
	l := startLoad(ctx, t, c)
	l.await(0, 1)

	leader, err := groups[1].Cluster.Leader(ctx, 0, 1, 2)
	check(t, err)
	groups[1].Cluster.Node(leader).Kill()
	l.await(0, 1)

	signal := func(s syscall.Signal) {
		for i := range 3 {
			check(t, groups[0].Cluster.Node(i).Signal(s))
		}
	}
	signal(syscall.SIGSTOP)
	l.await(1, 1, 1)
	signal(syscall.SIGCONT)
	l.await(0)

	groups[0].Kill()
	l.await(1)
	check(t, groups[0].Restart(ctx))
	l.await(0)
	l.finish(c, route)
}

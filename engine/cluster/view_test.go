package cluster

import (
	"testing"
	"time"
)

func TestView_APausedLeaderIsWritableUntilItsLeaseEnds(t *testing.T) {
	t.Parallel()
	c, resume := newTrio(t, nil), make(chan struct{})
	defer close(resume)
	var n *Node
	var end time.Duration
	c.eventually("the control loop of a writable leader is paused", func() bool {
		paused := make(chan bool)
		n = c.nodes[c.leader()]
		n.runOnLoop(func() {
			n.publishNodeStatus()
			end = n.stateMachine.LeaseEnd()
			writable := n.View().Writable
			if paused <- writable; writable {
				<-resume
			}
		})
		return <-paused
	})
	c.eventually("it is no longer writable", func() bool {
		overdue, writable := n.now() >= end, n.View().Writable
		if left := end - n.now(); (writable && overdue) || (!writable && left > 0) {
			t.Fatalf("writable is %v with %v of the lease left", writable, left)
		}
		return !writable
	})
}

package peer

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func TestStatus_ReportsHealthAndLinks(t *testing.T) {
	var healthy atomic.Bool
	nodes := newNodes(t, 3, func(o *Options) {
		o.Healthy, o.PingInterval = healthy.Load, 5*time.Millisecond
	})
	waitConnected(t, nodes)
	node2Reports := func(ok bool, connected ...replica.NodeID) {
		t.Helper()
		await.True(t, fmt.Sprint("node 2 reports ", ok, connected), func() bool {
			s := nodes[0].Neighbors()[0].Status
			return s != nil && s.Healthy == ok && slices.Equal(s.Connected, connected)
		})
	}
	node2Reports(false, 1, 3)
	healthy.Store(true)
	node2Reports(true, 1, 3)

	nodes[2].Close()
	node2Reports(true, 1)
	nodes[1].Close()
	await.True(t, "the report is dropped with its connection", func() bool {
		return nodes[0].Neighbors()[0] == Neighbor{ID: 2, Seen: true}
	})
}

package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// slowFrame makes the first bulk frame with a payload take longer than any timeout of its transfer.
type slowFrame struct {
	once              sync.Once
	arriving, arrived atomic.Bool
	repeatedRequests  atomic.Int32
}

type slowFramePeers struct {
	meshPeers
	*slowFrame
}

func (p slowFramePeers) SinceBulkData(replica.NodeID) time.Duration {
	if p.arriving.Load() {
		return 0
	}
	return time.Hour
}

func (p slowFramePeers) Bulk(to replica.NodeID, f peerwire.BulkFrame, payload []byte, owner peerwire.Releaser) bool {
	switch f.(type) {
	case *peerwire.Fetch, *peerwire.Catchup:
		if p.arriving.Load() {
			p.repeatedRequests.Add(1)
		}
	case *peerwire.Fetched, *peerwire.Records:
		p.once.Do(func() { p.m.deliver(p.self, to, peerwire.Bulk, p.occupyLane) })
	}
	return p.meshPeers.Bulk(to, f, payload, owner)
}

func (s *slowFrame) occupyLane(*Node) {
	s.arriving.Store(true)
	time.Sleep(catchupRetryInterval / 2)
	s.repeatedRequests.Store(0) // on a busy machine, a request may have timed out before the frame began
	time.Sleep(catchupRetryInterval * 3 / 4)
	s.arriving.Store(false)
	s.arrived.Store(true)
}

func TestNode_ATransferIsNotRestartedWhileAFrameArrives(t *testing.T) {
	t.Parallel()
	for name, historyBytes := range map[string]int64{"a catch-up": 32 << 10, "an election's fetch": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			slow := &slowFrame{}
			c := newTrio(t, func(o *NodeOptions) {
				withSeparateLanes(o)
				o.Peers, o.HistoryBytes = slowFramePeers{o.Peers.(meshPeers), slow}, historyBytes
			})
			topic := c.declare("orders", 1).TopicID
			away := c.leader()%3 + 1
			c.awaitInSync("before", away)
			c.stop(away)
			for n := 1; n <= 10; n++ {
				c.commitAll(topic, n, n, 20_000)
			}
			if historyBytes == 0 {
				c.stop(c.leader())
				for _, n := range c.nodes {
					n.refuseToLead()
				}
			}
			c.start(away)
			c.eventually("the slow frame arrives", slow.arrived.Load)
			c.awaitInSync("afterwards", away)
			if n := slow.repeatedRequests.Load(); n > 0 {
				t.Errorf("the request was repeated %d times", n)
			}
		})
	}
}

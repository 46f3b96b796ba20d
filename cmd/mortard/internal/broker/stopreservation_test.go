package broker

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/peer"
)

// stopLinks connects a reservation to those of the other nodes. A nil one declines calls.
type stopLinks struct {
	neighbors []peer.Neighbor
	nodes     *[3]*stopReservation
}

func (l stopLinks) Neighbors() []peer.Neighbor { return l.neighbors }

func (l stopLinks) Call(ctx context.Context, to replica.NodeID, request []byte) ([]byte, error) {
	if l.nodes[to-1] == nil {
		return nil, peer.ErrDeclined
	}
	response, _ := l.nodes[to-1].serve(nil)(ctx, request)
	return response, nil
}

func newStopCluster(now func() time.Time) *[3]*stopReservation {
	nodes := new([3]*stopReservation)
	for i := range nodes {
		links := stopLinks{nodes: nodes}
		for _, other := range []int{(i + 1) % 3, (i + 2) % 3} {
			links.neighbors = append(links.neighbors,
				peer.Neighbor{ID: replica.NodeID(other + 1), Connected: true, MaxLevel: uint8(feature.Newest)})
		}
		nodes[i] = &stopReservation{peers: links, now: now, stopping: new(atomic.Bool)}
	}
	return nodes
}

func TestStopReservation_HoldsOtherNodesUntilItExpiresAndTheNodeStays(t *testing.T) {
	now := time.Now()
	nodes := newStopCluster(func() time.Time { return now })
	want := func(node int, granted bool) {
		t.Helper()
		if err := nodes[node].reserve(t.Context()); (err == nil) != granted {
			t.Fatalf("node %d: %v, want granted %v", node, err, granted)
		}
	}
	want(0, true)
	want(1, false)
	want(0, true) // the refused attempt has left no mark
	now = now.Add(stopReservationTime - 1)
	want(2, false)
	now = now.Add(1)
	want(2, true)
	nodes[2].stopping.Store(true)
	now = now.Add(stopReservationTime)
	want(1, false)
}

func TestStopReservation_GoesToAtMostOneOfThreeAtOnce(t *testing.T) {
	for range 1000 {
		var granted atomic.Int32
		var wg sync.WaitGroup
		for _, node := range newStopCluster(time.Now) {
			wg.Go(func() {
				if node.reserve(t.Context()) == nil {
					granted.Add(1)
				}
			})
		}
		wg.Wait()
		if granted.Load() > 1 {
			t.Fatalf("%d nodes may stop", granted.Load())
		}
	}
}

func TestStopReservation_NeedsAResponseUnlessThePeerIsTooOld(t *testing.T) {
	nodes := newStopCluster(time.Now)
	nodes[1] = nil
	if err := nodes[0].reserve(t.Context()); !errors.Is(err, peer.ErrDeclined) {
		t.Errorf("a peer that does not respond: %v", err)
	}
	nodes[0].peers.Neighbors()[0].MaxLevel = stopRequestLevel - 1
	if err := nodes[0].reserve(t.Context()); err != nil {
		t.Errorf("a peer of an older release: %v", err)
	}
}

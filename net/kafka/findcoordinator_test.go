package kafka

import (
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestFindCoordinator_ATransactionWaitsForAnElectionButNotForever(t *testing.T) {
	b := startBroker(t, Options{Nodes: threeNodes})
	c := b.dial()
	find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: transactionKeyType, CoordinatorKey: "app"}
	b.distort.Store(new(func(v *engine.View) { v.Engine, v.Writable, v.Leader = nil, false, -1 }))
	if r := ask[*kmsg.FindCoordinatorResponse](c, find); r.ErrorCode != api.ErrCoordinatorNotAvailable {
		t.Errorf("without a leader: %+v", r)
	}

	var views atomic.Int32
	b.distort.Store(new(func(v *engine.View) {
		v.Engine, v.Writable, v.Leader = nil, false, -1
		if views.Add(1) > 2 {
			v.Leader = 2
		}
	}))
	if r := ask[*kmsg.FindCoordinatorResponse](c, find); r.ErrorCode != 0 || r.NodeID != 2 {
		t.Errorf("during an election: %+v", r)
	}
}

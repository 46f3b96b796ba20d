package broker

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/peer"
)

const (
	// stopReservationTime covers the time from a reservation until its holder begins to stop the node.
	stopReservationTime = 15 * time.Second
	// stopRequest is the peer call that asks whether a node is about to stop. It is shorter than a relayed or forwarded
	// request, so nodes that do not know it decline it.
	stopRequest = "mortarmq about to stop\n"
	// stopRequestLevel is the highest feature level of the first release that serves stopRequest.
	stopRequestLevel = 7
	// The responses to stopRequest.
	willStop, willStay = "yes", "no"
)

// stopPeers is what a stopReservation needs of the peer transport.
type stopPeers interface {
	Neighbors() []peer.Neighbor
	Call(ctx context.Context, to replica.NodeID, request []byte) ([]byte, error)
}

// stopReservation lets one node of a cluster at a time be about to stop. A node marks itself first and then asks the
// others, so of two that try at once, at least one sees the other's mark and withdraws. Only the node itself holds its
// mark, which therefore ends with its restart, and does not depend on a leader.
type stopReservation struct {
	peers    stopPeers
	now      func() time.Time
	stopping *atomic.Bool

	asking atomic.Int32 // attempts in progress
	until  atomic.Pointer[time.Time]
}

// ReserveStop implements admin.StopReserver. A standalone broker has nobody to ask.
func (s *source) ReserveStop(ctx context.Context) (time.Duration, error) {
	if ok, state := s.Ready(admin.ReadyCluster); !ok {
		return 0, errors.New(state)
	}
	if n := s.clusterNode(); n != nil {
		return stopReservationTime, n.stops.reserve(ctx)
	}
	return stopReservationTime, nil
}

// reserve takes this node's reservation, or renews it.
func (r *stopReservation) reserve(ctx context.Context) error {
	r.asking.Add(1)
	defer r.asking.Add(-1)
	for _, n := range r.peers.Neighbors() {
		if err := r.checkStays(ctx, n); err != nil {
			return err
		}
	}
	r.until.Store(new(r.now().Add(stopReservationTime)))
	return nil
}

// checkStays returns an error unless a peer confirms that it is not about to stop.
func (r *stopReservation) checkStays(ctx context.Context, n peer.Neighbor) error {
	if n.Connected && n.MaxLevel < stopRequestLevel { // it cannot be asked, and must not hold up its own upgrade
		return nil
	}
	response, err := r.peers.Call(ctx, n.ID, []byte(stopRequest))
	switch {
	case err != nil:
		return fmt.Errorf("node %s did not confirm that it stays: %w", config.NodeName(n.ID), err)
	case string(response) != willStay:
		return fmt.Errorf("node %s is about to stop", config.NodeName(n.ID))
	}
	return nil
}

// serve responds to stopRequest, and passes other calls to next.
func (r *stopReservation) serve(next callServer) callServer {
	return func(ctx context.Context, request []byte) ([]byte, bool) {
		switch {
		case string(request) != stopRequest:
			return next(ctx, request)
		case r.isMarked():
			return []byte(willStop), true
		}
		return []byte(willStay), true
	}
}

// isMarked reads asking first, because an attempt that succeeds sets until before it ends.
func (r *stopReservation) isMarked() bool {
	if r.asking.Load() > 0 || r.stopping.Load() {
		return true
	}
	until := r.until.Load()
	return until != nil && r.now().Before(*until)
}

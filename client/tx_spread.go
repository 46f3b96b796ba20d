package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// spreadTxRouter is the txRouter of a spread topic. A transaction lives in one replica group, and the global partition
// in its handle says which.
type spreadTxRouter struct {
	*placementSessions[txSession]
	producerGroup string
	opts          TxProducerOptions
	checkSchedule protocol.TxSchedule
}

func (c *Client) newSpreadTxRouter(
	route *Route, group string, opts *TxProducerOptions, schedule protocol.TxSchedule,
) *spreadTxRouter {
	r := &spreadTxRouter{producerGroup: group, opts: *opts, checkSchedule: schedule}
	r.placementSessions = newPlacementSessions(c, route, r.openSession, awaitTxSessionEnd)
	return r
}

// connect starts the sessions, and waits until transactions can be prepared.
func (r *spreadTxRouter) connect(ctx context.Context) error {
	r.start(true)
	if err := r.awaitSessions(ctx, otherPlacementsTimeout); err != nil {
		r.close()
		return err
	}
	context.AfterFunc(r.ctx, r.close)
	return nil
}

func (r *spreadTxRouter) close() { closeTxSessions(r) }

func (r *spreadTxRouter) openSession(
	ctx context.Context, share *Client, slot *placementSlot[txSession],
) (*txSession, error) {
	t, err := share.lookUpLocal(ctx, r.route().Topic)
	if err != nil {
		return nil, err
	}
	s := newTxSession(share, t, r.producerGroup, r.checkSchedule)
	s.replicaGroup, s.placementPartitionBase = slot.replicaGroup, slot.placementPartitionBase
	if err := s.open(ctx, r.opts.Check); err != nil {
		return nil, err
	}
	return s, nil
}

func awaitTxSessionEnd(ctx context.Context, s *txSession) error {
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return ErrClosed
	}
}

// choosePartition returns the global partition for a message. For a message without a key, it avoids the replica groups
// that are not connected.
func (r *spreadTxRouter) choosePartition(key []byte) uint16 {
	v := r.currentView.Load()
	if len(key) > 0 {
		return r.opts.route(key, v.route.KeyPartitions)
	}
	partition := r.opts.route(nil, uint16(v.route.Partitions()))
	down := func(slot *placementSlot[txSession]) bool {
		s := slot.session.Load()
		return s == nil || !s.isConnected()
	}
	if i, _, _ := v.route.Locate(int(partition)); r.opts.Route != nil || !down(v.slots[i]) {
		return partition
	}
	up := slices.DeleteFunc(slices.Clone(v.slots), down)
	if len(up) == 0 {
		return partition
	}
	slot := up[rand.N(len(up))]
	return slot.placementPartitionBase + rand.N(v.route.Shares[slot.index].Partitions)
}

func (r *spreadTxRouter) sessionOf(ctx context.Context, partition uint16) (*txSession, error) {
	if known := r.route(); int(partition) >= known.Partitions() { // the handle may come from a newer route
		route, err := r.client.Route(ctx, known.Topic)
		if err != nil {
			return nil, err
		}
		if route.ID == known.ID {
			r.applyRoute(&route, nil)
		}
	}
	v := r.currentView.Load()
	i, _, ok := v.route.Locate(int(partition))
	if !ok {
		return nil, checkPartitions([]uint16{partition}, v.route.Partitions())
	}
	select {
	case <-v.slots[i].opened:
		return v.slots[i].session.Load(), nil
	case <-ctx.Done():
		return nil, &ShareError{Group: v.slots[i].replicaGroup, Err: fmt.Errorf("not connected: %w", ctx.Err())}
	case <-r.ctx.Done():
		return nil, r.err()
	}
}

func (r *spreadTxRouter) wrapError(s *txSession, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrClosed) && r.ctx.Err() != nil:
		return r.err()
	default:
		return &ShareError{Group: s.replicaGroup, Err: err}
	}
}

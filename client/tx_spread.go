package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// spreadTxProducer passes the calls of a TxProducer on to one ordinary TxProducer for each share. A transaction lives in one replica group, and
// the global partition in its handle says which.
type spreadTxProducer struct {
	group    string
	opts     TxProducerOptions
	schedule protocol.TxSchedule
	shares   *shareSessions[TxProducer]
}

func (c *Client) newSpreadTxProducer(ctx context.Context, route *Route, group string, opts *TxProducerOptions, schedule protocol.TxSchedule) (*TxProducer, error) {
	s := &spreadTxProducer{group: group, opts: *opts, schedule: schedule}
	if opts.Check != nil {
		s.opts.Check = limitChecks(opts.Check)
	}
	s.shares = newShareSessions(c, route, s.open, serveTxShare)
	s.shares.start(true)
	if err := s.shares.awaitAny(ctx, joinGrace); err != nil {
		s.close()
		return nil, err
	}
	context.AfterFunc(s.shares.ctx, s.close)
	return &TxProducer{spread: s}, nil
}

// limitChecks applies the limit of concurrent checks to all shares together.
func limitChecks(check TxChecker) TxChecker {
	running := make(chan struct{}, txCheckers)
	return func(ctx context.Context, c TxCheck) (TxDecision, error) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			return check(ctx, c)
		case <-ctx.Done():
			return TxUndecided, ctx.Err()
		}
	}
}

func (s *spreadTxProducer) open(ctx context.Context, share *Client, slot *shareSlot[TxProducer]) (*TxProducer, error) {
	t, err := share.lookUpLocal(ctx, s.shares.route().Topic)
	if err != nil {
		return nil, err
	}
	return share.openTxProducer(ctx, t, s.group, &s.opts, s.schedule, slot.first)
}

func serveTxShare(ctx context.Context, p *TxProducer) error {
	select {
	case <-p.done:
		return p.session.err
	case <-ctx.Done():
		return ErrClosed
	}
}

func (s *spreadTxProducer) close() {
	shares := s.shares.stop()
	for _, p := range shares {
		p.cancel() // first all of them, since their checks wait for each other
	}
	for _, p := range shares {
		_ = p.Close() // always nil
	}
}

// choose returns the global partition for a message. One without a key avoids the replica groups that are not connected.
func (s *spreadTxProducer) choose(key []byte) uint16 {
	v := s.shares.view.Load()
	if len(key) > 0 {
		return s.opts.route(key, v.route.KeyPartitions)
	}
	partition := s.opts.route(nil, uint16(v.route.Partitions()))
	down := func(slot *shareSlot[TxProducer]) bool {
		p := slot.session.Load()
		return p == nil || !p.session.isConnected()
	}
	if i, _, _ := v.route.Locate(int(partition)); s.opts.Route != nil || !down(v.slots[i]) {
		return partition
	}
	up := slices.DeleteFunc(slices.Clone(v.slots), down)
	if len(up) == 0 {
		return partition
	}
	slot := up[rand.N(len(up))]
	return slot.first + rand.N(v.route.Shares[slot.index].Partitions)
}

// with calls use with the producer of the share that holds a partition, once that is open.
func (s *spreadTxProducer) with(ctx context.Context, partition uint16, use func(*TxProducer) error) error {
	if known := s.shares.route(); int(partition) >= known.Partitions() { // the handle may come from a producer with a newer route
		route, err := s.shares.client.Route(ctx, known.Topic)
		if err != nil {
			return err
		}
		if route.ID == known.ID {
			s.shares.grow(&route, nil)
		}
	}
	v := s.shares.view.Load()
	i, _, ok := v.route.Locate(int(partition))
	if !ok {
		return checkPartitions([]uint16{partition}, v.route.Partitions())
	}
	slot := v.slots[i]
	var err error
	select {
	case <-slot.opened:
		err = use(slot.session.Load())
	case <-ctx.Done():
		err = fmt.Errorf("not connected: %w", ctx.Err())
	case <-s.shares.ctx.Done():
		err = ErrClosed
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrClosed) && s.shares.ctx.Err() != nil:
		return s.shares.err()
	default:
		return &ShareError{Group: slot.group, Err: err}
	}
}

func (s *spreadTxProducer) prepare(ctx context.Context, m *Record) (h TxHandle, err error) {
	partition := s.choose(m.Key)
	err = s.with(ctx, partition, func(p *TxProducer) (err error) {
		h, err = p.prepare(ctx, m, partition)
		return err
	})
	return h, err
}

func (s *spreadTxProducer) end(ctx context.Context, h TxHandle, decision TxDecision) (sequence uint64, err error) {
	if err := h.belongsTo(s.shares.route().Topic, s.group); err != nil {
		return 0, err
	}
	err = s.with(ctx, h.Partition, func(p *TxProducer) (err error) {
		sequence, err = p.end(ctx, h, decision)
		return err
	})
	return sequence, err
}

// txLister yields pending transactions until the application has had enough.
type txLister struct {
	filter  TxFilter
	yield   func(PendingTx) bool
	stopped bool
}

// list covers the Client's replica group and then the shares of spread topics, with one listing for each replica group.
func (l *txLister) list(ctx context.Context, c *Client) error {
	if l.filter.Topic != "" {
		var t Topic
		route, err := c.plainOrRoute(ctx, l.filter.Topic, func(ctx context.Context) (err error) {
			t, err = c.lookUpLocal(ctx, l.filter.Topic)
			return err
		})
		switch {
		case err != nil:
			return err
		case route == nil:
			return c.listTxs(ctx, uint32(t.ID), l.filter.Group, l.emit)
		default:
			return l.listShares(ctx, c, []Route{*route})
		}
	}
	var routes []Route
	if !c.cfg.LocalShares {
		var err error
		if routes, err = c.Routes(ctx); err != nil {
			return err
		}
	}
	spread := map[string]bool{}
	for _, r := range routes {
		spread[r.Topic] = true
	}
	if err := c.listTxs(ctx, protocol.AllTopics, l.filter.Group, func(tx PendingTx) bool { return spread[tx.Handle.Topic] || l.emit(tx) }); err != nil {
		return err
	}
	return l.listShares(ctx, c, slices.DeleteFunc(routes, func(r Route) bool { return r.State != protocol.RouteActive }))
}

func (l *txLister) emit(tx PendingTx) bool {
	l.stopped = !l.yield(tx)
	return !l.stopped
}

func (l *txLister) listShares(ctx context.Context, c *Client, routes []Route) error {
	var groups []Share
	firsts := map[string]map[string]uint16{} // by replica group and topic
	for _, r := range routes {
		for i, s := range r.Shares {
			if firsts[s.Group] == nil {
				groups, firsts[s.Group] = append(groups, s), map[string]uint16{}
			}
			firsts[s.Group][r.Topic] = uint16(r.FirstPartition(i))
		}
	}
	for _, s := range groups {
		if l.stopped {
			break
		}
		if err := l.listShare(ctx, c, s, firsts[s.Group]); err != nil {
			return &ShareError{Group: s.Group, Err: err}
		}
	}
	return nil
}

func (l *txLister) listShare(ctx context.Context, c *Client, s Share, firsts map[string]uint16) error {
	share, err := c.ShareClient(s)
	if err != nil {
		return err
	}
	topicID := uint32(protocol.AllTopics)
	if l.filter.Topic != "" {
		t, err := share.lookUpLocal(ctx, l.filter.Topic)
		if err != nil {
			return err
		}
		topicID = uint32(t.ID)
	}
	return share.listTxs(ctx, topicID, l.filter.Group, func(tx PendingTx) bool {
		first, spread := firsts[tx.Handle.Topic]
		tx.Handle.Partition += first
		return !spread || l.emit(tx)
	})
}

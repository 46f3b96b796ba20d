package client

import (
	"context"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// txLister yields pending transactions until yield returns false.
type txLister struct {
	filter  TxFilter
	yield   func(PendingTx) bool
	stopped bool
}

// list yields the transactions of plain topics in the Client's own replica group, and then those in the shares of
// spread topics. It requests the shares' transactions once per replica group.
func (l *txLister) list(ctx context.Context, c *Client) error {
	if l.filter.Topic != "" {
		var t Topic
		route, err := c.runPlainOrGetRoute(ctx, l.filter.Topic, func(ctx context.Context) (err error) {
			t, err = c.lookUpLocal(ctx, l.filter.Topic)
			return err
		})
		switch {
		case err != nil:
			return err
		case route == nil:
			return c.listTxs(ctx, uint32(t.ID), l.filter.Group, l.emit)
		default:
			return l.listPlacements(ctx, c, []Route{*route})
		}
	}
	var routes []Route
	if !c.cfg.ShowPlacementsAsTopics {
		var err error
		if routes, err = c.Routes(ctx); err != nil {
			return err
		}
	}
	spread := map[string]bool{}
	for _, r := range routes {
		spread[r.Topic] = true
	}
	emitPlain := func(tx PendingTx) bool { return spread[tx.Handle.Topic] || l.emit(tx) }
	if err := c.listTxs(ctx, protocol.AllTopics, l.filter.Group, emitPlain); err != nil {
		return err
	}
	active := slices.DeleteFunc(routes, func(r Route) bool { return r.State != protocol.RouteActive })
	return l.listPlacements(ctx, c, active)
}

func (l *txLister) emit(tx PendingTx) bool {
	l.stopped = !l.yield(tx)
	return !l.stopped
}

func (l *txLister) listPlacements(ctx context.Context, c *Client, routes []Route) error {
	var groups []Share
	firsts := map[string]map[string]uint16{} // each share's first global partition, by replica group and topic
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
		if err := l.listPlacement(ctx, c, s, firsts[s.Group]); err != nil {
			return &ShareError{Group: s.Group, Err: err}
		}
	}
	return nil
}

func (l *txLister) listPlacement(ctx context.Context, c *Client, s Share, firsts map[string]uint16) error {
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

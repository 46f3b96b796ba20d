package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// createAtLatest creates the group if it is new and starts at the latest messages. That fixes a position in every share, so all must respond.
// The founding shares come last: whoever finds the group in one of them knows that a share without it is newer than the group.
func (s *spreadConsumer) createAtLatest(ctx context.Context) error {
	if opts := &s.whole.opts; opts.Start != protocol.StartLatest || opts.Broadcast || opts.ContinueWithoutLeader {
		return nil
	}
	settings, err := s.whole.client.findGroup(ctx, s.members.awaitedRoute(), s.whole.group)
	if settings != nil {
		return nil
	}
	if err == nil {
		s.creating = true
		if err = s.members.openNow(ctx, foundingShares(s.members.route())); err == nil {
			err = s.members.openNow(ctx, 0)
		}
		s.creating = false
	}
	return explainLatest(err)
}

// inherit gives opts the group's settings if joining a share would create the group there, and reports whether to start at the oldest message.
func (s *spreadConsumer) inherit(ctx context.Context, share *Client, slot *shareSlot[Consumer], opts *ConsumerOptions) (fromOldest bool, err error) {
	route := s.members.route()
	if s.creating || slot.index < foundingShares(route) && !isDeadLetterTopic(route.Topic) {
		return false, nil
	}
	fromOldest = slot.late || !opts.Broadcast
	bounded, cancel := context.WithTimeout(ctx, share.cfg.dialTimeout)
	defer cancel()
	if !opts.ContinueWithoutLeader {
		bounded = ctx
	}
	_, err = share.groupSettings(bounded, route.Topic, s.whole.group)
	switch {
	case bounded.Err() != nil && ctx.Err() == nil: // no leader: the member continues without one
		return fromOldest, nil
	case !errors.Is(err, ErrUnknownGroup):
		return fromOldest, err
	}
	if isDeadLetterTopic(route.Topic) { // any of its shares may be empty or down, so the others are only worth a short wait
		ctx, cancel = context.WithTimeout(ctx, joinGrace/2)
		defer cancel()
	}
	answered := isDeadLetterTopic(route.Topic)
	err = s.whole.client.askFounders(ctx, route, s.whole.group, slot.index, func(settings []byte) bool {
		if answered = true; settings != nil {
			opts.GroupSettings = settings
		}
		return settings != nil || !isDeadLetterTopic(route.Topic)
	})
	if answered {
		return fromOldest, nil
	}
	return false, fmt.Errorf("read the group's settings: %w", err)
}

package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// A consumer group exists separately in each replica group. This file makes it start in a share that was added later as if it had always been
// there: with the same settings, and before the share's first message.

// foundingShares returns how many shares the topic was created with.
func foundingShares(route *Route) int {
	last, _, _ := route.Locate(int(route.KeyPartitions) - 1)
	return last + 1
}

// createAtLatest creates the group if it is new and starts at the latest messages. That fixes a position in every share, so all must respond.
// The founding shares come last: whoever finds the group in one of them knows that a share without it is newer than the group.
func (s *spreadConsumer) createAtLatest(ctx context.Context) error {
	if opts := &s.whole.opts; opts.Start != protocol.StartLatest || opts.Broadcast || opts.ContinueWithoutLeader {
		return nil
	}
	exists := false
	err := s.askFounders(ctx, -1, func(settings []byte) bool {
		exists = settings != nil
		return exists
	})
	if exists {
		return nil
	}
	if err == nil {
		s.creating = true
		if err = s.members.openNow(ctx, foundingShares(s.members.route())); err == nil {
			err = s.members.openNow(ctx, 0)
		}
		s.creating = false
	}
	if err != nil {
		return fmt.Errorf("a new group that starts at the latest messages must be created in every replica group: %w", err)
	}
	return nil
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
	err = s.askFounders(ctx, slot.index, func(settings []byte) bool {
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

// askFounders asks the founding shares, but for the one at index except, for the group's settings. It calls enough with each response, nil
// where the group does not exist, until that returns true. The error names the shares that did not respond.
func (s *spreadConsumer) askFounders(ctx context.Context, except int, enough func(settings []byte) bool) error {
	route := s.members.route()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan []byte, len(route.Shares))
	var err error
	go func() {
		defer close(responses)
		err = s.whole.client.EachShare(ctx, *route, func(ctx context.Context, i int, share *Client) error {
			if i == except || i >= foundingShares(route) {
				return nil
			}
			settings, err := share.groupSettings(ctx, route.Topic, s.whole.group)
			if err != nil && !errors.Is(err, ErrUnknownGroup) && !(errors.Is(err, ErrUnknownTopic) && isDeadLetterTopic(route.Topic)) {
				return err
			}
			responses <- settings
			return nil
		})
	}()
	for settings := range responses {
		if enough(settings) {
			return nil
		}
	}
	return err
}

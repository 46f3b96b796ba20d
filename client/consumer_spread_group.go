package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/netdial"
	"github.com/mortarmq/mortarmq/protocol"
)

// errGroupNotDefined makes a member retry joining. Only the topic's first share can create a consumer group, so the
// members in other shares must wait for that.
var errGroupNotDefined = errors.New("the topic's first share does not have the consumer group yet")

func (s *spreadConsumer) groupDefinition(route *Route) definitionPart {
	return s.client.definitionPart(route, protocol.DefinitionNewGroup, s.consumerGroup)
}

// createGroupAtLatest creates the consumer group if it is new and starts at the latest messages. That fixes a start
// position in every share, so all shares must respond.
//
// Other clients look for the group in the first share. If the topic has no definition, they look in the shares that the
// topic was created with. The group is created in those shares last. So a client that finds the group there knows that
// any share without it was added later.
func (s *spreadConsumer) createGroupAtLatest(ctx context.Context) error {
	if opts := &s.opts; opts.Start != protocol.StartLatest || opts.Broadcast || opts.ContinueWithoutLeader {
		return nil
	}
	part, deciding := s.groupDefinition(s.members.route()), 1
	defined, exists, err := part.lookUpExistence(ctx)
	if err == nil && !defined {
		var settings []byte
		settings, err = s.client.findGroupSettings(ctx, s.members.routeWithoutSkipped(), s.consumerGroup)
		exists, deciding = settings != nil, foundingPlacementCount(s.members.route())
	}
	if exists {
		return nil
	}
	s.creatingGroup = true
	defer func() { s.creatingGroup = false }()
	if err == nil {
		err = s.members.openNow(ctx, deciding)
	}
	if err == nil {
		err = s.members.openNow(ctx, 0)
	}
	// So far the other shares have only reserved the group. Copy the first share's definition of it to them.
	if err == nil && defined {
		err = part.forEachLaterPlacement(ctx, func(ctx context.Context, _ int, share *Client) error {
			if _, err := part.ensureGroup(ctx, share, nil); !errors.Is(err, definition.ErrIndependent) {
				return err
			}
			return nil
		})
	}
	return wrapStartLatestError(err)
}

// prepareGroup runs before a member joins the group in a share. It makes sure that the group has the same settings
// there as in the other shares. It reports whether the member must start at the oldest message.
func (s *spreadConsumer) prepareGroup(ctx context.Context, share *Client, slot *placementSlot[member],
	opts *ConsumerOptions,
) (fromOldest bool, err error) {
	if s.creatingGroup {
		return false, nil
	}
	route := s.members.route()
	added := slot.index >= foundingPlacementCount(route) || isDeadLetterTopic(route.Topic)
	fromOldest = added && (slot.addedLater || !opts.Broadcast)
	// Limit the wait for the first share. The controller may copy the group to this share meanwhile, and the next
	// attempt then finds it here.
	limit := share.cfg.DialTimeout
	if opts.ContinueWithoutLeader {
		limit = min(limit, otherPlacementsTimeout)
	}
	bounded, cancel := netdial.WithTimeout(ctx, limit)
	defer cancel()
	exists, err := s.groupDefinition(route).ensureGroup(bounded, share, func() {
		select {
		// the first share's member has joined, which creates a new group
		case <-s.members.currentView.Load().slots[0].opened:
		case <-time.After(otherPlacementsTimeout / 2):
		case <-bounded.Done():
		}
	})
	switch {
	case errors.Is(err, definition.ErrIndependent):
		return fromOldest, s.inheritGroupSettings(ctx, share, slot, opts, added)
	case link.ContextErr(bounded) != nil && ctx.Err() == nil && opts.ContinueWithoutLeader:
		return fromOldest, nil
	case err == nil && !exists && slot.index > 0:
		err = errGroupNotDefined
	}
	return fromOldest, err
}

// inheritGroupSettings handles a share that does not follow the topic's definition. If the share lacks the group,
// joining would create it there, so inheritGroupSettings copies the group's settings into opts. It reads them from the
// founding shares, which are those that the topic was created with. It fails for lack of a response from them only if
// this share was added later (the argument added) and the topic is not a dead-letter topic.
func (s *spreadConsumer) inheritGroupSettings(ctx context.Context, share *Client, slot *placementSlot[member],
	opts *ConsumerOptions, added bool,
) (err error) {
	route := s.members.route()
	bounded, cancel := netdial.WithTimeout(ctx, share.cfg.DialTimeout)
	defer cancel()
	if !opts.ContinueWithoutLeader {
		bounded = ctx
	}
	_, err = share.localGroupSettings(bounded, route.Topic, s.consumerGroup)
	switch {
	case bounded.Err() != nil && ctx.Err() == nil: // no leader: the member continues without one
		return nil
	case !errors.Is(err, ErrUnknownGroup):
		return err
	}
	optional := !added || isDeadLetterTopic(route.Topic)
	if optional { // the other shares may lack the group or be down, so they are only worth a short wait
		ctx, cancel = context.WithTimeout(ctx, otherPlacementsTimeout/2)
		defer cancel()
	}
	answered := optional
	err = s.client.queryFoundingPlacements(ctx, route, s.consumerGroup, slot.index, func(settings []byte) bool {
		if answered = true; settings != nil {
			opts.GroupSettings = settings
		}
		return settings != nil || !optional
	})
	if answered {
		return nil
	}
	return fmt.Errorf("read the group's settings: %w", err)
}

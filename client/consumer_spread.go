package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// spreadConsumer opens a member for each share of a spread topic, and connects it to the Consumer's inbox and slots.
type spreadConsumer struct {
	client            *Client // the application's Client, which follows routes
	consumerGroup     string
	opts              ConsumerOptions
	inbox             *inbox
	slots             *messageSlots
	cancelHandlersCtx context.CancelFunc // cancels the handlers
	members           *placementSessions[member]

	consumerID    uint64      // lets every replica group sort the consumers in the same order
	creatingGroup bool        // the group is new and starts at the latest messages; see createGroupAtLatest
	callbackMu    sync.Mutex  // serializes the members' calls of OnAssign and OnRevoke
	isOpen        atomic.Bool // openSpread has succeeded
}

// openSpread joins the group in the shares of route. After an error the Consumer is closed.
func (k *Consumer) openSpread(ctx context.Context, c *Client, route *Route, group string) error {
	s := &spreadConsumer{
		client: c, consumerGroup: group, opts: k.opts, inbox: k.inbox, slots: k.slots,
		cancelHandlersCtx: k.cancelHandlersCtx, consumerID: 1 + rand.Uint64N(math.MaxUint64),
	}
	s.members = newPlacementSessions(c, route, s.joinPlacement, awaitMemberEnd)
	k.members = s.members
	s.members.tolerateDenials = true
	s.members.skipUnrelatedPlacements(ctx)
	err := s.createGroupAtLatest(ctx)
	if err == nil {
		grace := otherPlacementsTimeout
		if k.opts.Broadcast { // a broadcast member may never get messages that were published before it joined
			grace = max(grace, c.cfg.DialTimeout)
		}
		s.members.start(true)
		err = s.members.awaitSessions(ctx, grace)
	}
	if err != nil {
		_ = k.Close(ctx) // the original error is the one to report
		return err
	}
	s.isOpen.Store(true)
	context.AfterFunc(s.members.ctx, s.onMembersEnded)
	return nil
}

// joinPlacement opens the member for a share.
func (s *spreadConsumer) joinPlacement(
	ctx context.Context, share *Client, slot *placementSlot[member],
) (*member, error) {
	opts := s.opts
	t, route, err := share.lookUpForConsumer(ctx, s.members.route().Topic, &opts)
	if err != nil {
		return nil, err
	}
	fromOldest, err := s.prepareGroup(ctx, share, slot, &opts)
	if err != nil {
		return nil, err
	}
	s.adaptCallbacksToPlacement(&opts, slot.placementPartitionBase)
	// The member is discarded if open fails, so it uses a private inbox until then. No handler sees its messages.
	mb := newMember(share, t, s.consumerGroup, &opts, s.slots, newInbox())
	mb.placementInfo = memberPlacementInfo{
		placementPartitionBase: slot.placementPartitionBase, consumerID: s.consumerID, startAtOldest: fromOldest,
		settingsMayBeStale: s.isOpen.Load() || !bytes.Equal(opts.GroupSettings, s.opts.GroupSettings),
	}
	mb.placementInfo.isForeignDeadLetterPlacement = s.client.isForeignDeadLetterPlacement(s.members.route(), slot.index)
	if err := mb.open(ctx, route); err != nil {
		return nil, err
	}
	context.AfterFunc(mb.handlersCtx, s.cancelHandlersCtx)
	mb.switchInbox(s.inbox)
	return mb, nil
}

// adaptCallbacksToPlacement makes OnAssign and OnRevoke get global partition numbers, and run one at a time across all
// shares. The argument first is the global number of the share's partition 0.
func (s *spreadConsumer) adaptCallbacksToPlacement(opts *ConsumerOptions, first uint16) {
	if assign := opts.OnAssign; assign != nil {
		opts.OnAssign = func(partition uint16) {
			s.callbackMu.Lock()
			defer s.callbackMu.Unlock()
			assign(first + partition)
		}
	}
	if revoke := opts.OnRevoke; revoke != nil {
		opts.OnRevoke = func(partition uint16, lost bool) {
			s.callbackMu.Lock()
			defer s.callbackMu.Unlock()
			revoke(first+partition, lost)
		}
	}
}

func awaitMemberEnd(ctx context.Context, mb *member) error {
	select {
	case <-mb.done:
	case <-ctx.Done():
	}
	return cmp.Or(mb.status().err, ErrClosed)
}

// onMembersEnded is called when the set of members has ended. Unless Close was the cause, it stops the Consumer at
// once: it cancels the handlers and ends the remaining members.
func (s *spreadConsumer) onMembersEnded() {
	err := s.members.err()
	if errors.Is(err, ErrClosed) {
		err = nil
	}
	if !s.inbox.stop(err) {
		return
	}
	s.cancelHandlersCtx()
	for _, mb := range s.members.stop() {
		mb.cancel()
	}
}

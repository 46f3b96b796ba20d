package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// This file serves topics without a definition (see definitionPart): those below feature level 3, and dead-letter
// topics.
//
// For those topics, a consumer group exists separately in each replica group. The founding shares are the shares that
// the topic was created with. In a share that was added after the consumer group was created, the group must start as
// if it had always been there. It gets the settings that it has in the founding shares, and starts at the share's first
// message. The controller arranges that with CopyGroups. Consumers and administration calls do the same when they find
// the group missing.

// foundingPlacementCount returns how many shares the topic was created with.
func foundingPlacementCount(route *Route) int {
	last, _, _ := route.Locate(int(route.KeyPartitions) - 1)
	return last + 1
}

// CopyGroups creates a spread topic's consumer groups in the share of the Client's own replica group, with their
// settings and starting at the first message. It reads them from the first of the given shares that responds, and
// leaves existing groups unchanged, so a call that failed can be repeated. The Client must have WithLocalShares. Like
// SetRoute, it is the controller's call.
func (c *Client) CopyGroups(ctx context.Context, topic string, from []Share) error {
	if err := c.copyConsumerGroups(ctx, topic, from); err != nil {
		return fmt.Errorf("copy the consumer groups of %q: %w", topic, err)
	}
	return nil
}

func (c *Client) copyConsumerGroups(ctx context.Context, topic string, from []Share) error {
	if len(from) == 0 {
		return errors.New("no share to copy from")
	}
	sources := make([]*Client, len(from))
	present, err := c.consumerGroupNames(ctx, topic)
	for i := 0; i < len(from) && err == nil; i++ {
		sources[i], err = c.ShareClient(from[i])
	}
	if err != nil {
		return err
	}
	type listing struct {
		source *Client
		names  []string
	}
	list, err := firstResponse(ctx, sources, func(ctx context.Context, source *Client) (listing, error) {
		names, err := source.consumerGroupNames(ctx, topic)
		return listing{source, names}, err
	})
	if err != nil {
		return &ShareError{from[0].Group, err}
	}
	for _, group := range list.names {
		if _, found := slices.BinarySearch(present, group); found {
			continue
		}
		settings, err := list.source.localGroupSettings(ctx, topic, group)
		if err == nil {
			err = c.createInheritedGroup(ctx, topic, group, settings)
		}
		if err != nil && !errors.Is(err, ErrUnknownGroup) { // an unknown group was deleted after it was listed
			return err
		}
	}
	return nil
}

// consumerGroupNames returns the sorted names of the consumer groups of the local share.
func (c *Client) consumerGroupNames(ctx context.Context, topic string) (names []string, err error) {
	text, err := c.ShareStats(ctx, protocol.Stats{Topic: topic})
	if err != nil {
		return nil, err
	}
	var report struct {
		Groups []struct {
			Name string `json:"group"`
		} `json:"groups"`
	}
	if err := json.Unmarshal(text, &report); err != nil {
		return nil, fmt.Errorf("decoding statistics: %w", err)
	}
	for _, g := range report.Groups {
		names = append(names, g.Name)
	}
	slices.Sort(names)
	return names, nil
}

// createInheritedGroup creates a group in the local share, at the first message, unless it exists.
func (c *Client) createInheritedGroup(ctx context.Context, topic, group string, settings []byte) error {
	_, err := c.declareLocal(ctx, fmt.Sprintf("create group %q of topic", group), &protocol.Declare{
		Topic: []byte(topic), Group: []byte(group), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagSettings,
		StartPolicy: protocol.StartEarliest, Settings: settings,
	})
	if errors.Is(err, protocol.CodeGroupExistsMismatch) {
		return nil
	}
	return err
}

// inheritGroup creates a consumer group in share i, with the settings that the group has in the founding shares, which
// are those that the topic was created with. It does nothing if share i is a founding share or already has the group.
// Nor does it do anything if the first founding share to respond lacks the group.
func (c *Client) inheritGroup(ctx context.Context, r *Route, i int, share *Client, group string) error {
	if i < foundingPlacementCount(r) {
		return nil
	}
	if _, err := share.localGroupSettings(ctx, r.Topic, group); !errors.Is(err, ErrUnknownGroup) {
		return err
	}
	var settings []byte
	err := c.queryFoundingPlacements(ctx, r, group, -1, func(response []byte) bool {
		settings = response
		return true
	})
	switch {
	case err != nil:
		return fmt.Errorf("read the settings of group %q: %w", group, err)
	case settings == nil:
		return nil
	}
	return share.createInheritedGroup(ctx, r.Topic, group, settings)
}

// findGroupSettings returns a consumer group's settings from any of the shares that the topic was created with. It
// returns nil and no error only if none of them has the group.
func (c *Client) findGroupSettings(ctx context.Context, r *Route, group string) (settings []byte, err error) {
	err = c.queryFoundingPlacements(ctx, r, group, -1, func(response []byte) bool {
		settings = response
		return settings != nil
	})
	return settings, err
}

// declareSpreadGroup sends the DECLARE of a group to every share, by calling the function send.
func (c *Client) declareSpreadGroup(ctx context.Context, r *Route, m *protocol.Declare, send func(context.Context, int, *Client) error) error {
	group, founders := string(m.Group), foundingPlacementCount(r)
	switch {
	case m.Flags&protocol.DeclareFlagDelete != 0 || founders == len(r.Shares):
		return c.EachShare(ctx, *r, send)
	case m.StartPolicy != protocol.StartLatest:
		return c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) error {
			if err := c.inheritGroup(ctx, r, i, share, group); err != nil {
				return err
			}
			return send(ctx, i, share)
		})
	}
	settings, err := c.findGroupSettings(ctx, r, group)
	if settings != nil {
		return c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) error {
			if i >= founders {
				if err := share.createInheritedGroup(ctx, r.Topic, group, settings); err != nil {
					return err
				}
			}
			return send(ctx, i, share)
		})
	}
	for _, founding := range []bool{false, true} { // the founding shares come last, as in createGroupAtLatest
		if err != nil {
			break
		}
		err = c.EachShare(ctx, *r, func(ctx context.Context, i int, share *Client) error {
			if founding != (i < founders) {
				return nil
			}
			return send(ctx, i, share)
		})
	}
	return wrapStartLatestError(err)
}

func wrapStartLatestError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("a new group that starts at the latest messages must be created in every replica group: %w", err)
}

// queryFoundingPlacements requests a consumer group's settings from the shares that the topic was created with. The
// argument except is the index of a share to leave out, or -1. Each response is passed to the function enough, until
// that returns true. A share that lacks the group responds with nil settings. If enough never returns true, the error
// names the shares that did not respond.
func (c *Client) queryFoundingPlacements(
	ctx context.Context, route *Route, group string, except int, enough func(settings []byte) bool,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan []byte, len(route.Shares))
	var err error
	go func() {
		defer close(responses)
		err = c.EachShare(ctx, *route, func(ctx context.Context, i int, share *Client) error {
			if i == except || i >= foundingPlacementCount(route) {
				return nil
			}
			settings, err := share.localGroupSettings(ctx, route.Topic, group)
			switch {
			case err == nil, errors.Is(err, ErrUnknownGroup), errors.Is(err, ErrUnknownTopic) && isDeadLetterTopic(route.Topic):
				responses <- settings
			case !isAuthOrAccessError(err) || !c.isForeignDeadLetterPlacement(route, i):
				return err
			}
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

package client

import (
	"context"
	"fmt"
)

// GroupSettings returns a consumer group's settings, as JSON for GroupOptions, ConsumerOptions or SetGroup. The error
// is ErrUnknownGroup if the topic has no such group. On a spread topic it asks the replica groups until one has it.
func (c *Client) GroupSettings(ctx context.Context, topic, group string) (settings []byte, err error) {
	var route *Route
	if err = validateGroup(topic, group); err == nil {
		route, err = c.runPlainOrGetReadRoute(ctx, topic, func(ctx context.Context) (err error) {
			settings, err = c.localGroupSettings(ctx, topic, group)
			return err
		})
	}
	if route != nil {
		if settings, err = c.findGroupSettings(ctx, route, group); settings == nil && err == nil {
			err = ErrUnknownGroup
		}
	}
	if err != nil {
		return nil, fmt.Errorf("settings of group %q of topic %q: %w", group, topic, err)
	}
	return settings, nil
}

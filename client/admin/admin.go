// Package admin manages MortarMQ's topics, consumer groups and dead letters with typed values. It works through a
// [client.Client], so it needs only the client port and has that Client's grants.
//
//	adm := admin.New(c)
//	_, err := adm.CreateTopic(ctx, "orders", 12, admin.TopicSettings{Retention: new(7 * 24 * time.Hour)})
//	err = adm.UpdateGroup(ctx, "orders", "billing", admin.GroupSettings{MaxAttempts: new(10)})
//	result, err := adm.Redrive(ctx, "billing", admin.RedriveOptions{})
//
// In [TopicSettings] and [GroupSettings], a nil or zero field is not set. A pointer to zero is set: Index: new(false)
// turns the index off. The broker checks the values.
//
// Errors are those of package client. Its Client also has the methods that delete, purge, grow, pause and reset.
package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
)

// Client manages a broker or cluster. It is safe for concurrent use.
type Client struct{ c *client.Client }

// New returns a Client that uses c, and works until c is closed.
func New(c *client.Client) *Client { return &Client{c} }

// CreateTopic creates a topic unless it exists. With 0 partitions a new topic gets the broker's default count.
//
// The error is client.ErrTopicExistsMismatch if the topic exists with another count or other settings. A count of 0 is
// not compared, and neither are the settings if none is set. Invalid settings are client.ErrInvalidTopic.
func (a *Client) CreateTopic(
	ctx context.Context, name string, partitions uint16, settings TopicSettings,
) (client.Topic, error) {
	text, err := encodeForCreate(settings)
	if err != nil {
		return client.Topic{}, fmt.Errorf("create %q: %w", name, err)
	}
	return a.c.Declare(ctx, name, client.DeclareOptions{Partitions: partitions, Settings: text})
}

// TopicSettings returns a topic's settings. Those that have their default are not set.
func (a *Client) TopicSettings(ctx context.Context, name string) (s TopicSettings, err error) {
	text, err := a.c.TopicSettings(ctx, name)
	if errors.Is(err, client.ErrSpreadTopic) {
		text, err = a.spreadTopicSettings(ctx, name)
	}
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	return s, err
}

// spreadTopicSettings asks the topic's first replica group, where changes are made.
func (a *Client) spreadTopicSettings(ctx context.Context, name string) ([]byte, error) {
	route, err := a.c.Route(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(route.Shares) == 0 {
		return nil, fmt.Errorf("settings of %q: %w", name, client.ErrUnknownTopic)
	}
	first, err := a.c.ShareClient(route.Shares[0])
	if err != nil {
		return nil, err
	}
	text, err := first.TopicSettings(ctx, name)
	if err != nil {
		return nil, &client.ShareError{Group: route.Shares[0].Group, Err: err}
	}
	return text, nil
}

// UpdateTopic changes the settings that are set, restores the defaults of those that the argument reset names, and
// keeps all others. The change is atomic. The error is client.ErrInvalidTopic if the settings are invalid.
func (a *Client) UpdateTopic(ctx context.Context, name string, settings TopicSettings, reset ...Setting) error {
	patch, err := encodePatch(settings, reset)
	if err != nil {
		return fmt.Errorf("update %q: %w", name, err)
	}
	return a.c.UpdateTopic(ctx, name, patch)
}

// CreateGroup creates a consumer group unless it exists, and reports whether it did.
//
// The error is client.ErrGroupExistsMismatch if the group exists with other settings, which are compared if any is set.
// Invalid settings are client.ErrInvalidGroupSettings.
func (a *Client) CreateGroup(
	ctx context.Context, topic, group string, start client.StartPolicy, settings GroupSettings,
) (created bool, err error) {
	text, err := encodeForCreate(settings)
	if err != nil {
		return false, fmt.Errorf("create group %q of topic %q: %w", group, topic, err)
	}
	return a.c.DeclareGroup(ctx, topic, group, client.GroupOptions{Start: start, Settings: text})
}

// GroupSettings returns a consumer group's settings. Those that have their default are not set.
func (a *Client) GroupSettings(ctx context.Context, topic, group string) (s GroupSettings, err error) {
	text, err := a.c.GroupSettings(ctx, topic, group)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	return s, err
}

// UpdateGroup is UpdateTopic for a consumer group. Members stay connected, and new settings apply from the next
// attempt. The error is client.ErrInvalidGroupSettings if the settings are invalid.
func (a *Client) UpdateGroup(ctx context.Context, topic, group string, settings GroupSettings, reset ...Setting) error {
	patch, err := encodePatch(settings, reset)
	if err != nil {
		return fmt.Errorf("update group %q of topic %q: %w", group, topic, err)
	}
	return a.c.UpdateGroup(ctx, topic, group, patch)
}

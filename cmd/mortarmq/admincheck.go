package main

import (
	"context"
	"errors"
	"strings"

	"github.com/mortarmq/mortarmq/client"
)

// topicIdentity is what both the client port and the admin port report about a topic. It is zero if the topic does not exist.
type topicIdentity struct {
	id, partitions uint16
	hasGroup       bool
}

// errSpread ends the comparison for a spread topic: app.collect compares cluster ids instead.
var errSpread = errors.New("the topic is spread")

// checkAdmin fails if a guessed admin address evidently belongs to another broker, as it can behind forwarded ports. Commands
// call it before they act on what the admin port reports. The client protocol carries no cluster id, so two brokers that agree
// on the topicIdentity cannot be told apart. Other failures are left for the command's own requests to report.
func (a *app) checkAdmin(ctx context.Context, topic, group string) error {
	if !a.adminGuessed() {
		return nil
	}
	ctx, cancel := a.sideContext(ctx)
	defer cancel()
	c, err := a.dial(ctx)
	if err != nil {
		return nil
	}
	defer c.Close()
	// Asking the client port twice rules out a concurrent creation or deletion.
	before, beforeErr := clientIdentity(ctx, c, topic, group)
	reported, adminErr := a.adminIdentity(ctx, topic, group)
	after, afterErr := clientIdentity(ctx, c, topic, group)
	hosts, err := a.adminHosts()
	if errors.Join(beforeErr, adminErr, afterErr, err) != nil || before != after || reported == before {
		return nil
	}
	return unreachablef("the admin port %s (guessed from --server) belongs to a different broker than %s: they disagree about topic %q; set --admin",
		strings.Join(hosts, ","), a.server, topic)
}

// sideContext bounds a request that the command can do without.
func (a *app) sideContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, a.timeout/3)
}

func clientIdentity(ctx context.Context, c *client.Client, topic, group string) (topicIdentity, error) {
	t, err := c.Lookup(ctx, topic)
	if errors.Is(err, client.ErrUnknownTopic) {
		return topicIdentity{}, nil
	}
	identity := topicIdentity{id: t.ID, partitions: t.Partitions}
	if err == nil && t.ID == 0 {
		err = errSpread
	}
	if err != nil || group == "" {
		return identity, err
	}
	_, err = c.ResetGroup(ctx, topic, group, client.Earliest(), client.ResetOptions{DryRun: true})
	if errors.Is(err, client.ErrUnknownGroup) {
		return identity, nil
	}
	identity.hasGroup = true
	return identity, err
}

func (a *app) adminIdentity(ctx context.Context, topic, group string) (topicIdentity, error) {
	s, err := a.leaderStats(ctx, about(topic, group))
	if errors.Is(err, errNotFound) {
		return topicIdentity{}, nil
	}
	if err != nil {
		return topicIdentity{}, err
	}
	if s.cluster != "" {
		return topicIdentity{}, errSpread
	}
	t, ok := s.topic(topic)
	if !ok || t.State == "deleting" {
		return topicIdentity{}, nil
	}
	_, hasGroup := s.group(topic, group)
	return topicIdentity{t.ID, t.PartitionNum, hasGroup}, nil
}

package admin

import (
	"context"
	"errors"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// topicIdentity is what both the client port and the admin port report about a topic. It is zero if the topic does not
// exist.
type topicIdentity struct {
	id, partitions uint16
	hasGroup       bool
}

// errSpread ends the comparison for a spread topic: Collect compares cluster ids instead.
var errSpread = errors.New("the topic is spread")

// CheckSameBroker fails if a guessed admin address evidently belongs to another broker, as it can behind forwarded
// ports. Commands call it before they act on what the admin port reports. The client protocol carries no cluster id, so
// two brokers that agree on the topicIdentity cannot be told apart. Other failures are left for the command's own
// requests to report.
func (c Client) CheckSameBroker(ctx context.Context, topic, group string) error {
	if !c.inv.AdminGuessed() {
		return nil
	}
	ctx, cancel := c.optionalContext(ctx)
	defer cancel()
	broker, err := c.inv.Dial(ctx)
	if err != nil {
		return nil
	}
	defer broker.Close()
	// Asking the client port twice rules out a concurrent creation or deletion.
	before, beforeErr := clientIdentity(ctx, broker, topic, group)
	reported, adminErr := c.adminIdentity(ctx, topic, group)
	after, afterErr := clientIdentity(ctx, broker, topic, group)
	hosts, err := c.inv.AdminHosts()
	if errors.Join(beforeErr, adminErr, afterErr, err) != nil || before != after || reported == before {
		return nil
	}
	return exit.Unreachablef("the admin port %s (guessed from --server) belongs to a different broker than %s: "+
		"they disagree about topic %q; set --admin",
		strings.Join(hosts, ","), c.inv.Server, topic)
}

// optionalContext bounds a request that the command can do without.
func (c Client) optionalContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.inv.Timeout/3)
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

func (c Client) adminIdentity(ctx context.Context, topic, group string) (topicIdentity, error) {
	s, err := c.leaderStats(ctx, statsQuery(topic, group))
	if errors.Is(err, ErrNotFound) {
		return topicIdentity{}, nil
	}
	if err != nil {
		return topicIdentity{}, err
	}
	if s.Cluster != "" {
		return topicIdentity{}, errSpread
	}
	t, ok := s.Topic(topic)
	if !ok || t.State == "deleting" {
		return topicIdentity{}, nil
	}
	_, hasGroup := s.Group(topic, group)
	return topicIdentity{t.ID, t.Partitions, hasGroup}, nil
}

// Package groupcheck has the rules for consumer groups that the broker leaves to its clients. The command line and the
// HTTP API share it.
package groupcheck

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// replicaGroupTimeout is how long another replica group has to report. It covers an election.
const replicaGroupTimeout = 3 * time.Second

// Refusal is the error of a request that breaks a rule. It wraps protocol.CodeGroupExistsMismatch.
type Refusal string

func (r Refusal) Error() string { return string(r) }
func (r Refusal) Unwrap() error { return protocol.CodeGroupExistsMismatch }

// Find returns the statistics of a group in the replica groups that respond, or nil if it does not exist.
func Find(ctx context.Context, c *client.Client, topic, group string) (*stat.Group, error) {
	// The lookup reports a missing grant, for which statistics would only leave the group out.
	if exists, err := c.HasGroup(ctx, topic, group); !exists {
		return nil, err
	}
	q := protocol.Stats{Topic: topic, Group: group, Routes: true}
	home, err := spread.Ask(ctx, c, q)
	if err != nil {
		return nil, err
	}
	groups := home.Groups
	if all := spread.Collect(ctx, c, home, q, replicaGroupTimeout); all.Covers(topic) {
		_, groups = all.Merge()
	}
	if len(groups) == 0 {
		return nil, nil
	}
	return &groups[0], nil
}

// SameStart refuses to declare an existing group with another start, which is earliest, latest or empty for any. The
// broker cannot compare it, because a DECLARE always has one. Call SameStart first, since a declaration changes a group
// that has no settings.
func SameStart(ctx context.Context, c *client.Client, topic, group, start string) error {
	if start == "" {
		return nil
	}
	g, err := Find(ctx, c, topic, group)
	// Each member of a broadcast group has its own start.
	if g == nil || g.Settings == nil || g.Settings.Broadcast || g.Settings.Start == start {
		return err
	}
	return Refusal(fmt.Sprintf("group %q of topic %q was created to start at %s, not %s: omit the start, "+
		"which never changes; to move the group, also run 'mortarmq groups reset %[1]s --topic %[2]s --to %[4]s'",
		group, topic, g.Settings.Start, start))
}

// Unused refuses to delete a group that has members. force is how the caller's user overrides that.
func Unused(g *stat.Group, force string) error {
	n, noun := g.MemberCount(), "members"
	switch n {
	case 0:
		return nil
	case 1:
		noun = "member"
	}
	// After a restart or failover, live members may not have reconnected yet.
	return Refusal(fmt.Sprintf("group %q of topic %q has %d %s, %d connected: "+
		"stop them first (a crashed member expires within seconds), or use %s",
		g.Group, g.Topic, n, noun, g.Connected(), force))
}

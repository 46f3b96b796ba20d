package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// lookGroup is how the groups begin that are there for one run only: those of sub and dlq where a Reader cannot serve. It is
// deleted at the end; a run that was killed leaves one behind, which does no harm and can be deleted ('mortarmq groups delete').
const lookGroup = protocol.LookPrefix

// lookSettings keep what a lost connection brings back from becoming a dead letter, whose topic would stay.
const lookSettings = `{"max_attempts":65535}`

func newLookGroup() string { return fmt.Sprintf("%s%016x", lookGroup, rand.Uint64()) }

// endLook deletes the group of a run, also after an interrupt. Where it wasn't made for sure, it says nothing if it can't: what has kept
// the group from being made has been said.
func (a *app) endLook(ctx context.Context, c *client.Client, topic, group string, made *bool) {
	a.tidy(ctx, func(ctx context.Context) {
		if _, err := c.DeleteGroup(ctx, topic, group); err != nil && *made && !errors.Is(err, protocol.CodeUnknownTopic) {
			a.note("could not delete the temporary group (%v); remove it with: mortarmq groups delete %s --topic '%s'", err, group, topic)
		}
	})
}

// beginGroup creates a group that begins at a position, and reports whether it did: one that exists stays where it is.
func (a *app) beginGroup(ctx context.Context, c *client.Client, topic, group string, at client.ResetTarget, settings string) (created bool, err error) {
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	opts := client.GroupOptions{Settings: []byte(settings)}
	if at == client.Latest() {
		opts.Start = protocol.StartLatest
	}
	created, err = c.DeclareGroup(ctx, topic, group, opts)
	created = created || strings.HasPrefix(group, lookGroup) // the answer that said so may have been lost
	if err != nil || !created || at == client.Earliest() || at == client.Latest() {
		return created, a.brokerError(err)
	}
	if _, err = c.ResetGroup(ctx, topic, group, at, client.ResetOptions{DropDelayed: true}); err != nil {
		err = fmt.Errorf("group %q was created but could not be moved, so it starts at the oldest message: %w", group, a.brokerError(err))
	}
	return true, err
}

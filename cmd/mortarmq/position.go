package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// parseTarget reads a flag that names a position in a topic.
func (a *app) parseTarget(flag, s string) (client.ResetTarget, error) {
	switch s {
	case "earliest":
		return client.Earliest(), nil
	case "latest":
		return client.Latest(), nil
	}
	if seq, err := strconv.ParseUint(strings.TrimSpace(s), 10, 63); err == nil {
		if seq == 0 {
			return client.ResetTarget{}, usagef("--%s is 0: sequences begin with 1", flag)
		}
		return client.AtSequence(seq), nil
	}
	t, err := a.parseTime(flag, s)
	if err != nil {
		return client.ResetTarget{}, fmt.Errorf("%w; or use earliest, latest or a sequence number", err)
	}
	if t.After(now()) {
		a.note("warning: --%s %s is in the future; like latest, it skips every message stored so far", flag, t.Format(time.RFC3339))
	}
	return client.AtTime(t), nil
}

// checkSequence refuses a sequence beyond the end of every partition. It is usually a Unix time or a typing error, and the
// broker would skip the whole backlog. The group must exist and is not moved.
func (a *app) checkSequence(ctx context.Context, c *client.Client, topic, group, flag string, target client.ResetTarget, opts client.ResetOptions) error {
	seq, ok := target.Sequence()
	if !ok {
		return nil
	}
	opts.DryRun, opts.DropDelayed = true, true // only the positions matter, and this bounds the search for delayed messages
	moves, err := c.ResetGroup(ctx, topic, group, target, opts)
	if err != nil || slices.ContainsFunc(moves, func(m client.CursorMove) bool { return m.To+1 >= seq }) {
		return a.brokerError(err)
	}
	return beyondEnd(flag, seq)
}

func beyondEnd(flag string, seq uint64) error {
	return refusedf("sequence %d is beyond the end of every partition and would skip all unread messages: use --%s latest to do that, "+
		"or write a time as 2026-01-31T12:00:00Z or 90m", seq, flag)
}

// checkStart is checkSequence for a group that is about to be created. It asks through a temporary group, because the real one
// would outlive a refusal and then ignore the corrected --from.
func (a *app) checkStart(ctx context.Context, c *client.Client, topic, group string, start client.ResetTarget) error {
	if _, ok := start.Sequence(); !ok {
		return nil
	}
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	if _, err := c.ResetGroup(ctx, topic, group, client.Earliest(), client.ResetOptions{DryRun: true}); !errors.Is(err, client.ErrUnknownGroup) {
		return a.brokerError(err) // an existing group ignores --from
	}
	probe, made := newLookGroup(), false
	defer a.endLook(ctx, c, topic, probe, &made)
	if _, err := a.beginGroup(ctx, c, topic, probe, client.Latest(), ""); err != nil {
		return err
	}
	made = true
	return a.checkSequence(ctx, c, topic, probe, "from", start, client.ResetOptions{})
}

package messages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

// ParsePosition reads a flag that names a position in a topic.
func ParsePosition(inv *invocation.Invocation, flag, s string) (client.ResetTarget, error) {
	switch s {
	case "earliest":
		return client.Earliest(), nil
	case "latest":
		return client.Latest(), nil
	}
	if seq, err := strconv.ParseUint(strings.TrimSpace(s), 10, 63); err == nil {
		if seq == 0 {
			return client.ResetTarget{}, exit.Usagef("--%s is 0: sequences begin with 1", flag)
		}
		return client.AtSequence(seq), nil
	}
	t, err := inv.ParseTime(flag, s)
	if err != nil {
		return client.ResetTarget{}, fmt.Errorf("%w; or use earliest, latest or a sequence number", err)
	}
	if err := parse.CheckPast(t, time.Now()); err != nil {
		return client.ResetTarget{}, exit.Usagef("--%s %w", flag, err)
	}
	return client.AtTime(t), nil
}

// CheckSequence refuses a sequence beyond the end of every partition. It is usually a Unix time or a typing error, and
// the broker would skip the whole backlog. The group must exist and is not moved.
func CheckSequence(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, group, flag string,
	target client.ResetTarget, opts client.ResetOptions) error {
	seq, ok := target.Sequence()
	if !ok {
		return nil
	}
	// only the positions matter, and this bounds the search for delayed messages
	opts.DryRun, opts.DropDelayed = true, true
	moves, err := c.ResetGroup(ctx, topic, group, target, opts)
	if err != nil || slices.ContainsFunc(moves, func(m client.CursorMove) bool { return m.To+1 >= seq }) {
		return inv.BrokerError(err)
	}
	return beyondEnd(flag, seq)
}

func beyondEnd(flag string, seq uint64) error {
	return exit.Refusedf("sequence %d is beyond the end of every partition and would skip all unread messages: "+
		"use --%s latest to do that, or write a time as 2026-01-31T12:00:00Z or 90m", seq, flag)
}

// checkStart is CheckSequence for a group that is about to be created. It uses a temporary group, because the real one
// would outlive a refusal and then ignore the corrected --from.
func checkStart(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, group string,
	start client.ResetTarget) error {
	if _, ok := start.Sequence(); !ok {
		return nil
	}
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	_, err := c.ResetGroup(ctx, topic, group, client.Earliest(), client.ResetOptions{DryRun: true})
	if !errors.Is(err, client.ErrUnknownGroup) {
		return inv.BrokerError(err) // an existing group ignores --from
	}
	probe, exists := newTempGroup(), false
	defer deleteTempGroup(ctx, inv, c, topic, probe, &exists)
	if _, err := beginGroup(ctx, inv, c, topic, probe, client.Latest(), ""); err != nil {
		return err
	}
	exists = true
	return CheckSequence(ctx, inv, c, topic, probe, "from", start, client.ResetOptions{})
}

// beginGroup creates a group at a position and reports whether it did. An existing group is not moved.
func beginGroup(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, group string,
	at client.ResetTarget, settings string) (created bool, err error) {
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	opts := client.GroupOptions{Settings: []byte(settings)}
	if at == client.Latest() {
		opts.Start = protocol.StartLatest
	}
	created, err = c.DeclareGroup(ctx, topic, group, opts)
	created = created || strings.HasPrefix(group, tempGroupPrefix) // the first response may have been lost
	if err != nil || !created || at == client.Earliest() || at == client.Latest() {
		return created, inv.BrokerError(err)
	}
	if _, err = c.ResetGroup(ctx, topic, group, at, client.ResetOptions{DropDelayed: true}); err != nil {
		err = fmt.Errorf("group %q was created but could not be moved, so it starts at the oldest message: %w",
			group, inv.BrokerError(err))
	}
	return true, err
}

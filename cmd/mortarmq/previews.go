package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
	"github.com/mortarmq/mortarmq/protocol"
)

// changeFlags are --dry-run and --yes, for a command that can remove, skip or repeat messages.
type changeFlags struct {
	inv         *invocation.Invocation
	dryRun, yes bool
}

func addChangeFlags(inv *invocation.Invocation, c *cobra.Command) *changeFlags {
	f := &changeFlags{inv: inv}
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the effect without changing anything")
	c.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	return f
}

// asks reports whether the change is to be confirmed on the terminal.
func (f *changeFlags) asks() bool { return !f.dryRun && !f.yes && f.inv.Interactive() }

// confirm fails if the user is asked, and does not agree.
func (f *changeFlags) confirm(ctx context.Context, format string, args ...any) error {
	if f.asks() && !f.inv.Confirm(ctx, fmt.Sprintf(format, args...)) {
		return errors.New("canceled; nothing was changed")
	}
	return nil
}

// previewer asks the broker for the effect of a change.
type previewer func(context.Context) (*preview.Report, error)

// effectFunc asks the broker for the effect of a change, on the caller's connection.
type effectFunc func(context.Context, *client.Client) (client.Effect, error)

// previewWith returns a previewer that runs on a connection of its own.
func previewWith(
	inv *invocation.Invocation, ask func(context.Context, *client.Client) (*preview.Report, error),
) previewer {
	return func(ctx context.Context) (r *preview.Report, err error) {
		err = inv.Request(ctx, func(ctx context.Context, c *client.Client) (err error) {
			r, err = ask(ctx, c)
			return err
		})
		return r, err
	}
}

// previewRemoval returns the previewer of a change that removes messages from a topic.
func previewRemoval(inv *invocation.Invocation, cause preview.Cause, topic string, effectOf effectFunc) previewer {
	return func(ctx context.Context) (*preview.Report, error) {
		c, err := inv.Dial(ctx)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		asking, cancel := inv.RequestContext(ctx)
		defer cancel()
		e, err := effectOf(asking, c)
		if err != nil {
			return nil, err
		}
		counting, cancel := inv.RequestContext(ctx)
		defer cancel()
		return preview.Removal(counting, c, cause, topic, &e)
	}
}

// noteEffect prints the summary of a preview on standard error.
func noteEffect(inv *invocation.Invocation, r *preview.Report) {
	for _, sentence := range r.Summary {
		inv.Note("%s", sentence)
	}
}

// refusalOf returns the error with which a dry run ends if the change would be refused, or nil.
func refusalOf(r *preview.Report) error {
	if r.Refusal != "" {
		return exit.Refusedf("without --dry-run this would be refused: %s", r.Refusal)
	}
	return nil
}

// dryRunRow is the result of a dry run, for a command whose only column is result.
type dryRunRow struct {
	Result string          `json:"result"`
	Effect *preview.Report `json:"effect" column:"-"`
}

func printDryRun(inv *invocation.Invocation, r *preview.Report) error {
	noteEffect(inv, r)
	if err := invocation.PrintRow(inv, dryRunRow{"dry_run", r}); err != nil {
		return err
	}
	return refusalOf(r)
}

// errNothingToDelete is a previewer's error for a topic or group that does not exist.
var errNothingToDelete = errors.New("it does not exist")

// confirmDeletion makes the dry run of a deletion, or has it confirmed. It reports whether to go on and delete.
func (f *changeFlags) confirmDeletion(ctx context.Context, effect previewer, question string) (bool, error) {
	if !f.dryRun && !f.asks() {
		return true, nil
	}
	r, err := effect(ctx)
	missing := errors.Is(err, errNothingToDelete) || errors.Is(err, client.ErrUnknownTopic) ||
		errors.Is(err, client.ErrUnknownGroup)
	switch {
	case f.dryRun && missing:
		return false, invocation.PrintRow(f.inv, deletion(false))
	case f.dryRun && err != nil:
		return false, f.inv.BrokerError(err)
	case f.dryRun:
		return false, printDryRun(f.inv, r)
	case err != nil: // a deletion is also the remedy for a topic that cannot be read
		f.inv.Note("cannot preview the deletion: %v", err)
	default:
		noteEffect(f.inv, r)
	}
	err = f.confirm(ctx, "%s", question)
	return err == nil, err
}

// confirmSettings makes the dry run of a change of settings, or has it confirmed if it can lose or reorder messages,
// now or later. It reports whether to go on and make the change. explain words the broker's errors.
func (f *changeFlags) confirmSettings(
	ctx context.Context, effect previewer, explain func(error) error, question string,
) (bool, error) {
	if !f.dryRun && !f.asks() {
		return true, nil
	}
	r, err := effect(ctx)
	switch {
	case err != nil && (f.dryRun || refusesChange(err)):
		return false, explain(err)
	case f.dryRun:
		return false, printDryRun(f.inv, r)
	case err != nil: // the change may work all the same, for example while a replica group is down
		f.inv.Note("cannot preview the change: %v", err)
	case r.Risky || r.Loses() || r.Approximate:
		noteEffect(f.inv, r)
	default:
		return true, nil
	}
	err = f.confirm(ctx, "%s", question)
	return err == nil, err
}

// refusesChange reports whether a preview has failed for a reason that would also stop the change.
func refusesChange(err error) bool {
	return exit.Code(err) == exit.Refused || errors.Is(err, client.ErrAccessDenied) ||
		errors.Is(err, client.ErrUnknownTopic) || errors.Is(err, client.ErrInvalidTopic) ||
		errors.Is(err, client.ErrUnknownGroup) || errors.Is(err, protocol.CodeGroupExistsMismatch)
}

// confirmTopicSettings is confirmSettings for a topic.
func (f *changeFlags) confirmTopicSettings(
	ctx context.Context, topic string, settings []byte, edits kafkaConfigEdits,
	effectOf func(*client.Client, context.Context, string, []byte) (client.Effect, error),
) (bool, error) {
	warnRetention(ctx, f.inv, topic, settings)
	effect := previewRemoval(f.inv, preview.Retention, topic,
		func(ctx context.Context, c *client.Client) (client.Effect, error) {
			settings, err := edits.keepOthers(ctx, c, topic, settings)
			if err != nil {
				return client.Effect{}, err
			}
			return effectOf(c, ctx, topic, settings)
		})
	explain := func(err error) error { return f.inv.TopicError(topic, err) }
	return f.confirmSettings(ctx, effect, explain, fmt.Sprintf("Change the settings of topic %q?", topic))
}

// confirmGroupSettings is confirmSettings for a group.
func (f *changeFlags) confirmGroupSettings(
	ctx context.Context, topic, group string, effectOf effectFunc,
) (bool, error) {
	effect := previewWith(f.inv, func(ctx context.Context, c *client.Client) (*preview.Report, error) {
		e, err := effectOf(ctx, c)
		return preview.GroupUpdate(topic, group, &e), err
	})
	explain := func(err error) error { return groupChangeError(ctx, f.inv, topic, group, err) }
	return f.confirmSettings(ctx, effect, explain, fmt.Sprintf("Change the settings of group %q?", group))
}

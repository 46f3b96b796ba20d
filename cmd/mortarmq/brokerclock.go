package main

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// clockRow is the result of broker accept-clock.
type clockRow struct {
	Result string `json:"result"` // accepted, unchanged or dry_run
	StepMs int64  `json:"step_ms"`
	Time   string `json:"time"`
}

func brokerAcceptClock(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "accept-clock",
		Short: "Make a standalone broker use its host's clock at once",
		Long: `A standalone broker waits an hour before it follows its host's clock back, or forward by over 24 hours.
If the clock is right, this command ends the wait. Messages do not age by the step, but delayed messages
that are due by the new time are delivered.

If standard input is a terminal, the command asks for confirmation unless --yes is given. It uses the
admin port, and needs the admin grant for "*". A node with peers refuses, because they agree on the time.

Columns: result (accepted, unchanged or dry_run), step_ms, time (of the broker's host).`,
		Example: `  mortarmq broker accept-clock --dry-run
  mortarmq broker accept-clock --yes`,
		Args: cli.Names(0),
	}
	dryRun := c.Flags().Bool("dry-run", false, "show the step without taking it")
	yes := c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		row, err := acceptClock(ctx, inv, true)
		if err != nil {
			return err
		}
		noteClockStep(inv, row)
		if *dryRun || row.StepMs == 0 {
			return invocation.PrintRow(inv, row)
		}
		if !*yes && inv.Interactive() && !inv.Confirm(ctx, "Is that the right time?") {
			return errors.New("canceled; the broker's time is unchanged")
		}
		if row, err = acceptClock(ctx, inv, false); err != nil {
			return err
		}
		return invocation.PrintRow(inv, row)
	})
	return c
}

func acceptClock(ctx context.Context, inv *invocation.Invocation, dryRun bool) (row clockRow, err error) {
	err = admin.New(inv).Change(ctx, http.MethodPost, "/clock/accept", map[string]bool{"dry_run": dryRun}, &row)
	return row, err
}

// noteClockStep says what a step does to messages.
func noteClockStep(inv *invocation.Invocation, row clockRow) {
	switch step := (time.Duration(row.StepMs) * time.Millisecond).Round(time.Second); {
	case step > 0:
		inv.Note("accepting moves the broker's time forward by %v, to %s; delayed messages that are due by then "+
			"are delivered at once, even if they were published just now", step, row.Time)
	case step < 0:
		inv.Note("accepting moves the broker's time back by %v, to %s; partitions with later timestamps "+
			"give them to new messages too", -step, row.Time)
	default:
		inv.Note("the broker already uses its host's clock")
	}
}

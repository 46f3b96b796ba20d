package messages

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/clientkit/stall"
	"github.com/mortarmq/mortarmq/protocol"
)

// traceRow is a line of trace.
type traceRow struct {
	Group       string `json:"group"`
	State       string `json:"state"`
	Detail      string `json:"detail"`
	Member      uint64 `json:"member,omitempty" column:"-"`
	Addr        string `json:"addr,omitempty" column:"-"`
	Failures    int    `json:"failures,omitempty" column:"-"`
	LastFailure string `json:"last_failure,omitempty" column:"-"`
	At          string `json:"at,omitempty" column:"-"`
	DeadLetter  uint64 `json:"dead_letter,omitempty" column:"-"`
	Paused      bool   `json:"paused,omitempty" column:"-"`
	Excluded    bool   `json:"excluded,omitempty" column:"-"`
	Inferred    bool   `json:"inferred,omitempty" column:"-"`
	Error       string `json:"error,omitempty" column:"-"`
	Behind      bool   `json:"behind,omitempty" column:"-"`
	Redriven    bool   `json:"redriven,omitempty" column:"-"`
	ForOthers   bool   `json:"for_others,omitempty" column:"-"`
	TooOld      bool   `json:"too_old,omitempty" column:"-"`
	Stall       *Stall `json:"stall,omitempty" column:"-"`
}

// TraceCommand returns the command trace.
func TraceCommand(inv *invocation.Invocation) *cobra.Command {
	var opts client.TraceOptions
	c := &cobra.Command{
		Use:   "trace TOPIC PARTITION SEQUENCE",
		Short: "Show what each consumer group has done with a message",
		Long: `Show the state of one message in each consumer group of its topic. 'mortarmq find' prints the partition and
sequence of a message. A broadcast group has a line for each member.

  waiting          it can be delivered, or waits for an earlier message of its key
  delayed          its delay has not expired
  in-flight        a member is working on it
  retrying         an attempt has failed and another will follow
  dead-lettering   it is on its way to the dead-letter topic
  acknowledged     a member has acknowledged it
  dead-lettered    it was written to the dead-letter topic
  dropped          it was given up without a dead letter, or retention removed it first
  filtered         the group passed over it for its tag or age, or because it was redriven for another group
  skipped          the group started after it, or was reset past it
  finished         it will not be delivered again, but the broker can no longer tell why
  compacted        a later message with its key replaced it before the group reached it
  aborted          its Kafka transaction was aborted
  cancelled        'mortarmq cancel' or a client has withdrawn it

For a waiting message, a note says what holds up its group in that partition. It names a stuck key
if you may consume the topic.

Columns: group, state, detail. The detail is for people; --json has its parts as fields.`,
		Example: `  mortarmq trace orders 2 1042
  mortarmq trace orders 2 1042 --group billing --json`,
		Args:              cli.Names(3),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	c.Flags().StringVarP(&opts.Group, "group", "g", "", "show only this group")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		partition, err := strconv.ParseUint(args[1], 10, 16)
		if err != nil {
			return exit.Usagef("PARTITION is %q: use a number from 0 to %d", args[1], invocation.MaxPartitions-1)
		}
		sequence, err := strconv.ParseUint(args[2], 10, 63)
		if err != nil || sequence == 0 {
			return exit.Usagef("SEQUENCE is %q: use a number from 1", args[2])
		}
		return inv.Request(ctx, func(ctx context.Context, c *client.Client) error {
			t, err := c.Trace(ctx, args[0], uint16(partition), sequence, opts)
			if err != nil {
				return searchError(inv, args[0], err)
			}
			stalls := make([]*Stall, len(t.Groups))
			for i, s := range stall.OfTrace(ctx, c, args[0], int(partition), &t) {
				if s != nil {
					stalls[i] = &Stall{Stall: *s}
					stalls[i].NameKey(ctx, c, args[0])
				}
			}
			return printTrace(inv, &t, stalls)
		})
	})
	return c
}

func printTrace(inv *invocation.Invocation, t *client.MessageTrace, stalls []*Stall) error {
	switch {
	case t.Compacted:
		inv.Note("compaction has removed the message from its partition")
	case t.Aborted:
		inv.Note("the message's transaction was aborted")
	case t.Cancelled:
		inv.Note("the message is cancelled, so no consumer group will start it")
	case t.Removed:
		inv.Note("retention or a purge has removed the message from its partition")
	}
	if len(t.Groups) == 0 {
		inv.Note("no consumer group reads the message's partition; Kafka groups are not traced")
	}
	if t.Omitted > 0 {
		inv.Note("%s omitted; choose a group with --group", cli.Count(t.Omitted, "more line"))
	}
	var rows []traceRow
	for i := range t.Groups {
		g := &t.Groups[i]
		if stalls[i] != nil && !g.Paused {
			inv.Note("group %q is held up: %s", g.Group, stalls[i])
		}
		rows = append(rows, traceRow{
			Group: g.Group, State: g.State.String(), Detail: traceDetail(g), Stall: stalls[i],
			Member: g.Member, Addr: g.Addr,
			Failures: g.Failures, LastFailure: g.LastFailure, At: msgjson.Time(g.At), DeadLetter: g.DeadLetter,
			Paused: g.Paused, Excluded: g.Excluded, Inferred: g.Inferred,
			Error: g.Error, Behind: g.Behind, Redriven: g.Redriven, ForOthers: g.ForOthers, TooOld: g.TooOld,
		})
	}
	return invocation.PrintRows(inv, rows)
}

// traceTimes says what GroupTrace.At means in each state.
var traceTimes = map[client.TraceState]string{
	protocol.TraceDelayed: "due at", protocol.TraceInFlight: "lease until", protocol.TraceRetrying: "next attempt at",
	protocol.TraceDeadLettered: "written at",
}

func traceDetail(g *client.GroupTrace) string {
	var parts []string
	add := func(applies bool, format string, args ...any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(g.Member != 0, "member %d (%s)", g.Member, cmp.Or(g.Addr, "not connected"))
	add(g.DeadLetter != 0, "sequence %d of %s%s", g.DeadLetter, protocol.DLQPrefix, g.Group)
	add(!g.At.IsZero(), "%s %s", cmp.Or(traceTimes[g.State], "at"), msgjson.Time(g.At))
	add(g.Failures > 0, "%s (last: %s)", cli.Count(g.Failures, "failed attempt"), g.LastFailure)
	add(g.State < protocol.TraceAcknowledged && g.Paused, "the group is paused")
	add(g.State < protocol.TraceAcknowledged && g.Excluded, "the group's tag filter does not match it")
	add(g.Inferred, "unless the group's tags have changed since")
	add(g.Behind, "an earlier message of its key is unfinished")
	add(g.ForOthers, "it was redriven for another group only")
	add(g.TooOld && g.State != protocol.TraceAcknowledged, "it is now beyond the group's maximum age")
	add(g.Redriven, "redriven")
	add(g.Error != "", "error: %q", g.Error)
	return cmp.Or(strings.Join(parts, ", "), "-")
}

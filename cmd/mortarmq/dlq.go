package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// letterRow is a line of dlq list and of redrive's dry run.
type letterRow struct {
	Sequence  uint64      `json:"sequence"` // in the dead-letter topic
	Topic     string      `json:"topic"`
	Partition uint16      `json:"partition"`
	Source    uint64      `json:"source_sequence"`
	Reason    string      `json:"reason"`
	Attempts  uint16      `json:"attempts"`
	Ended     string      `json:"ended"`
	Key       cli.Payload `json:"key"`
	Bytes     int         `json:"value_bytes"`
	State     string      `json:"state"`

	ReplicaGroup string `json:"replica_group,omitempty" column:"-"`
	ByOperator   bool   `json:"by_operator,omitempty" column:"-"`
	spread       bool   `column:"-"`
}

func (letterRow) WhenEmpty() string {
	return "no matching dead letters; a message becomes one when it is rejected or has used all its attempts"
}

// ExtraColumn adds the replica group. For a plain topic of the queried broker, it does so only on a terminal.
func (r letterRow) ExtraColumn(terminal bool) (name, value string) {
	if r.ReplicaGroup == "" || (!terminal && !r.spread) {
		return "", ""
	}
	return "REPLICA GROUP", r.ReplicaGroup
}

func rowOfLetter(l *dlq.Letter) letterRow {
	return letterRow{
		Sequence: l.Sequence, Topic: string(l.Envelope.Topic), Partition: l.Partition(), Source: l.Envelope.Sequence,
		Reason: l.Envelope.Reason.String(), Attempts: l.Envelope.Attempts, Ended: msgjson.UnixMilli(l.Envelope.EndedMs),
		Key: cli.Payload{Bytes: l.Key}, Bytes: len(l.Value),
		State: l.State(), ReplicaGroup: l.ReplicaGroup, ByOperator: l.ByOperator, spread: l.Spread,
	}
}

// letterFilter selects dead letters.
type letterFilter struct {
	dlq.Filter
	key, reason, since, until string // as given
	replicaGroup              string
	// allGroups is dlq.Redrive.AllGroups.
	allGroups bool
	// unique requires Sequence to name a single dead letter, although each replica group numbers its own.
	unique bool

	// ofTopic records that a dead letter from Topic was seen, whether or not it matched the other conditions.
	ofTopic bool
	// unreachable names the replica groups that could not be searched.
	unreachable []stat.Unreachable
}

func (f *letterFilter) flags(fs *pflag.FlagSet) {
	fs.Uint64Var(&f.Sequence, "sequence", 0, "only the dead letter with this sequence, the first column of 'dlq list'")
	fs.StringVarP(&f.Topic, "topic", "t", "", "only messages from this topic")
	fs.StringVarP(&f.key, "key", "k", "", "only messages with this key")
	fs.StringVar(&f.reason, "reason", "", "only this reason: nack, expired, connection, rejected or undecided")
	fs.StringVar(&f.since, "since", "", "only messages dead-lettered at or after this `time`")
	fs.StringVar(&f.until, "until", "", "only messages dead-lettered before this `time`")
	f.replicaGroupFlag(fs)
}

func (f *letterFilter) replicaGroupFlag(fs *pflag.FlagSet) {
	fs.StringVar(&f.replicaGroup, "replica-group", "",
		"with spread topics: only the dead letters in the replica group of this `name`")
}

// stateFlag adds --state. A redrive has no such flag, because it handles only open dead letters.
func (f *letterFilter) stateFlag(c *cobra.Command) {
	c.Flags().StringVar(&f.State, "state", "", "only this state: open or redriven")
	cli.Keywords(c, "state", dlq.StateOpen, dlq.StateRedriven)
}

// parse checks the flags. fs tells an empty key from none.
func (f *letterFilter) parse(inv *invocation.Invocation, fs *pflag.FlagSet) error {
	if fs.Changed("sequence") && f.Sequence == 0 {
		return exit.Usagef("--sequence is 0: sequences start at 1")
	}
	if fs.Changed("key") {
		f.Key = &f.key
	}
	for _, name := range []string{"reason", "since", "until", "replica-group"} {
		if fs.Changed(name) && fs.Lookup(name).Value.String() == "" { // an unset variable would select everything
			return exit.Usagef("--%s is empty: omit it to select all messages", name)
		}
	}
	if f.State != "" && f.State != dlq.StateOpen && f.State != dlq.StateRedriven {
		return exit.Usagef("--state is %q: use %s or %s", f.State, dlq.StateOpen, dlq.StateRedriven)
	}
	var err error
	if f.reason != "" {
		f.Reason, err = deadletter.ParseReason(strings.ToLower(f.reason))
		if err != nil {
			return exit.Usagef("--%w", err)
		}
	}
	for _, p := range []struct {
		flag, text string
		t          *time.Time
	}{{"since", f.since, &f.Since}, {"until", f.until, &f.Until}} {
		if p.text == "" {
			continue
		}
		*p.t, err = inv.ParseTime(p.flag, p.text)
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *letterFilter) match(l *dlq.Letter) bool {
	f.ofTopic = f.ofTopic || f.Topic == string(l.Envelope.Topic)
	return f.Match(l)
}

func (f *letterFilter) matchRedrive(l *dlq.Letter) bool { return f.match(l) && f.MatchRedrive(l) }

// checkTopic fails if the selected topic has no dead letters and does not exist. Dead letters of a deleted topic can
// still be selected.
func checkTopic(ctx context.Context, inv *invocation.Invocation, f *letterFilter, group string) error {
	if f.Topic == "" || f.ofTopic || len(f.unreachable) > 0 {
		return nil
	}
	_, err := admin.New(inv).LocalStats(ctx, f.Topic, group)
	switch {
	case errors.Is(err, admin.ErrNotFound):
		return invocation.NoTopic(f.Topic)
	case errors.Is(err, admin.ErrDenied): // dead letters can be read without a grant on their topic
		return nil
	}
	return err
}

func dlqCommand(inv *invocation.Invocation) *cobra.Command {
	return cli.Group("dlq", "Inspect, redrive and export dead letters", dlqList(inv), dlqShow(inv),
		dlqRedrive(inv), dlqExport(inv))
}

func dlqList(inv *invocation.Invocation) *cobra.Command {
	var f letterFilter
	c := &cobra.Command{
		Use:   "list GROUP",
		Short: "List a group's dead letters",
		Long: `List the messages in a group's dead-letter topic. The state is open until 'dlq redrive' republishes
a message, and redriven afterwards.

Columns: sequence, topic, partition, source_sequence, reason, attempts, ended, key, value_bytes, state.

With spread topics, each replica group numbers its own dead letters, and a last column names it. An unreachable
replica group is named on standard error, and the exit code is 3 unless it holds none of the group's topics.`,
		Example: `  mortarmq dlq list billing --since 2h
  mortarmq dlq list billing --state open
  mortarmq dlq list billing --topic orders --reason rejected --json`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	f.flags(c.Flags())
	f.stateFlag(c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if err := f.parse(inv, c.Flags()); err != nil {
			return err
		}
		out := invocation.NewRowWriter[letterRow](inv)
		err := eachLetter(ctx, inv, args[0], &f, 1, func(_ *client.Client, l *dlq.Letter) error {
			if !f.match(l) {
				return nil
			}
			return out.Row(rowOfLetter(l))
		})
		if err == nil {
			err = checkTopic(ctx, inv, &f, args[0])
		}
		if err != nil {
			return cmp.Or(out.Flush(), err)
		}
		return f.finish(out.End())
	})
	return c
}

func dlqExport(inv *invocation.Invocation) *cobra.Command {
	var f letterFilter
	c := &cobra.Command{
		Use:   "export GROUP",
		Short: "Export a group's dead letters as JSON lines",
		Long: `Write a group's dead letters to standard output, one JSON object per line, without removing them.
Bytes that are not UTF-8 appear as key_base64 or value_base64. 'pub --format json' reads this format.`,
		Example: `  mortarmq dlq export billing > letters.jsonl
  mortarmq dlq export billing --key customer-7 | jq -r .value`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	f.flags(c.Flags())
	f.stateFlag(c)
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		if err := f.parse(inv, c.Flags()); err != nil {
			return err
		}
		err := eachLetter(ctx, inv, args[0], &f, 1, func(_ *client.Client, l *dlq.Letter) error {
			if !f.match(l) {
				return nil
			}
			return inv.PrintJSON(msgjson.DeadLetterOf(l))
		})
		if err != nil {
			return err
		}
		return f.finish(checkTopic(ctx, inv, &f, args[0]))
	})
	return c
}

func dlqShow(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "show GROUP SEQUENCE",
		Short: "Show one dead letter",
		Long: `Show one dead letter with its key, value and properties. SEQUENCE is the first column of 'dlq list'.
If a consumer gave a reason for a failure, the last one is in a last row, error.

Columns: name, value.`,
		Example: `  mortarmq dlq show billing 17
  mortarmq dlq show billing 17 --json`,
		Args:              cli.Names(2),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).GroupNames),
	}
	f := letterFilter{unique: true}
	f.replicaGroupFlag(c.Flags())
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		seq, err := strconv.ParseUint(args[1], 10, 63)
		if err != nil || seq == 0 {
			return exit.Usagef("the sequence is %q: use a whole number of at least 1", args[1])
		}
		found := false
		f.Sequence = seq
		err = eachLetter(ctx, inv, args[0], &f, seq, func(_ *client.Client, l *dlq.Letter) error {
			if l.Sequence != seq {
				return dlq.Stop
			}
			found = true
			if err := showLetter(inv, l); err != nil {
				return err
			}
			return dlq.Stop
		})
		if err = f.finish(err); err == nil && !found {
			err = exit.Refusedf("group %q has no dead letter with sequence %d: see 'mortarmq dlq list %s'",
				args[0], seq, args[0])
		}
		return err
	})
	return c
}

func showLetter(inv *invocation.Invocation, l *dlq.Letter) error {
	if inv.JSON {
		return inv.PrintJSON(msgjson.DeadLetterOf(l))
	}
	var b bytes.Buffer
	for _, line := range [][2]any{
		{"sequence", l.Sequence}, {"topic", string(l.Envelope.Topic)}, {"topic_id", l.Envelope.TopicID},
		{"partition", l.Partition()}, {"source_sequence", l.Envelope.Sequence},
		{"reason", l.Envelope.Reason}, {"attempts", l.Envelope.Attempts},
		{"published", msgjson.UnixMilli(l.Envelope.PublishedMs)}, {"ended", msgjson.UnixMilli(l.Envelope.EndedMs)},
		{"producer_id", l.Envelope.ProducerID}, {"producer_seq", l.Envelope.ProducerSeq}, {"state", l.State()},
		{"key", cli.Payload{Bytes: l.Key}}, {"value", cli.Payload{Bytes: l.Value}},
	} {
		fmt.Fprintf(&b, "%v\t%v\n", line[0], line[1])
	}
	if l.Spread {
		fmt.Fprintf(&b, "replica_group\t%s\n", l.ReplicaGroup)
	}
	writeProperties(&b, l.Properties)
	if l.Error != "" {
		fmt.Fprintf(&b, "error\t%q\n", l.Error)
	}
	if l.ByOperator {
		b.WriteString("by_operator\ttrue\n")
	}
	return inv.WritePairs(b.Bytes())
}

// writeProperties writes a line with a name and a value for each property that a message has.
func writeProperties(b *bytes.Buffer, p client.Properties) {
	for _, h := range p.Headers {
		if h.Value == nil {
			fmt.Fprintf(b, "header\t%q=null\n", h.Name)
		} else {
			fmt.Fprintf(b, "header\t%q=%q\n", h.Name, h.Value)
		}
	}
	if p.Tag != "" {
		fmt.Fprintf(b, "tag\t%q\n", p.Tag)
	}
	if p.ID != "" {
		fmt.Fprintf(b, "id\t%q\n", p.ID)
	}
	if !p.Time.IsZero() {
		fmt.Fprintf(b, "produced_at\t%s\n", msgjson.Time(p.Time))
	}
	if p.NullValue {
		b.WriteString("null_value\ttrue\n")
	}
}

// deadLetterTopic is the name of a group's dead-letter topic.
func deadLetterTopic(group string) (string, error) {
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return "", exit.Usagef("%w", err)
	}
	return protocol.DLQPrefix + group, nil
}

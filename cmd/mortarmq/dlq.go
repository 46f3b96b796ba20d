package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/protocol"
)

// letterRow is a line of dlq list and of redrive's dry run.
type letterRow struct {
	Sequence  uint64  `json:"sequence"` // of the letter
	Topic     string  `json:"topic"`
	Partition uint16  `json:"partition"`
	Source    uint64  `json:"source_sequence"`
	Reason    string  `json:"reason"`
	Attempts  uint16  `json:"attempts"`
	Ended     string  `json:"ended"`
	Key       payload `json:"key"`
	Bytes     int     `json:"value_bytes"`
	State     string  `json:"state"`
}

// letterObject is a dead letter as show and export print it.
type letterObject struct {
	Sequence    uint64 `json:"sequence"`
	Topic       string `json:"topic"`
	TopicID     uint16 `json:"topic_id"`
	Partition   uint16 `json:"partition"`
	Source      uint64 `json:"source_sequence"`
	Reason      string `json:"reason"`
	Attempts    uint16 `json:"attempts"`
	Published   string `json:"published"`
	Ended       string `json:"ended"`
	ProducerID  uint64 `json:"producer_id"`
	ProducerSeq uint64 `json:"producer_seq"`
	State       string `json:"state"`
	contentJSON
}

// row describes a letter in one line.
func (l *letter) row() letterRow {
	return letterRow{
		Sequence: l.sequence, Topic: string(l.env.Topic), Partition: l.env.Partition, Source: l.env.Sequence,
		Reason: l.env.Reason.String(), Attempts: l.env.Attempts, Ended: utc(l.env.EndedMs), Key: payload{bytes: l.key}, Bytes: len(l.value),
		State: l.state(),
	}
}

func (l *letter) object() letterObject {
	return letterObject{
		Sequence: l.sequence, Topic: string(l.env.Topic), TopicID: l.env.TopicID, Partition: l.env.Partition, Source: l.env.Sequence,
		Reason: l.env.Reason.String(), Attempts: l.env.Attempts, Published: utc(l.env.PublishedMs), Ended: utc(l.env.EndedMs),
		ProducerID: l.env.ProducerID, ProducerSeq: l.env.ProducerSeq, State: l.state(), contentJSON: contentOf(l.key, l.value, l.properties),
	}
}

// The states of a letter: a redrive puts open ones back into their topics.
const (
	stateOpen     = "open"
	stateRedriven = "redriven"
)

func (l *letter) state() string {
	if l.redriven {
		return stateRedriven
	}
	return stateOpen
}

func utc(ms uint64) string {
	return time.UnixMilli(int64(ms)).UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// letterFilter chooses letters.
type letterFilter struct {
	topic, key, reason string
	since, until       string
	state              string

	byKey      bool
	reasonCode deadletter.Reason
	from, to   time.Time

	// ofTopic: a letter of topic has come, whatever else was asked for.
	ofTopic bool
}

func (f *letterFilter) flags(fs *pflag.FlagSet) {
	fs.StringVar(&f.topic, "topic", "", "only messages from this topic")
	fs.StringVar(&f.key, "key", "", "only messages with this key")
	fs.StringVar(&f.reason, "reason", "", "only this reason: nack, expired, connection, rejected or undecided")
	fs.StringVar(&f.since, "since", "", "only messages dead-lettered at or after this `time`")
	fs.StringVar(&f.until, "until", "", "only messages dead-lettered before this `time`")
}

// stateFlag is for those who look at letters: a redrive is about open ones only.
func (f *letterFilter) stateFlag(a *app, c *cobra.Command) {
	c.Flags().StringVar(&f.state, "state", "", "only this state: open or redriven")
	a.keywords(c, "state", stateOpen, stateRedriven)
}

// parse checks the flags; fs says whether a key was given, for it may be empty.
func (f *letterFilter) parse(a *app, fs *pflag.FlagSet) error {
	f.byKey = fs.Changed("key")
	for _, name := range []string{"reason", "since", "until"} {
		if fs.Changed(name) && fs.Lookup(name).Value.String() == "" { // a variable that isn't set would choose everything
			return usagef("--%s is empty: omit it to select all messages", name)
		}
	}
	if f.state != "" && f.state != stateOpen && f.state != stateRedriven {
		return usagef("--state is %q: use %s or %s", f.state, stateOpen, stateRedriven)
	}
	var err error
	if f.reason != "" {
		if f.reasonCode, err = deadletter.ParseReason(strings.ToLower(f.reason)); err != nil {
			return usagef("--%w", err)
		}
	}
	for _, p := range []struct {
		flag, text string
		t          *time.Time
	}{{"since", f.since, &f.from}, {"until", f.until, &f.to}} {
		if p.text == "" {
			continue
		}
		if *p.t, err = a.parseTime(p.flag, p.text); err != nil {
			return err
		}
	}
	return nil
}

func (f *letterFilter) match(l *letter) bool {
	f.ofTopic = f.ofTopic || f.topic == string(l.env.Topic)
	ended := time.UnixMilli(int64(l.env.EndedMs))
	return (f.topic == "" || f.topic == string(l.env.Topic)) &&
		(!f.byKey || f.key == string(l.key)) &&
		(f.reasonCode == 0 || f.reasonCode == l.env.Reason) &&
		(f.state == "" || f.state == l.state()) &&
		(f.from.IsZero() || !ended.Before(f.from)) &&
		(f.to.IsZero() || ended.Before(f.to))
}

// checkTopic is an error if none of a group's letters is of the topic that was asked for, because that does not exist. Letters of one that
// was deleted are as good as others.
func (a *app) checkTopic(ctx context.Context, f *letterFilter, group string) error {
	if f.topic == "" || f.ofTopic {
		return nil
	}
	_, err := a.stats(ctx, f.topic, group)
	if errors.Is(err, errNotFound) {
		return noTopic(f.topic)
	}
	return err
}

func (a *app) dlqCommand() *cobra.Command {
	return group("dlq", "Inspect, redrive and export dead letters", a.dlqList(), a.dlqShow(), a.dlqRedrive(), a.dlqExport())
}

func (a *app) dlqList() *cobra.Command {
	var f letterFilter
	c := &cobra.Command{
		Use:   "list GROUP",
		Short: "List a group's dead letters",
		Long: `List the messages in a group's dead-letter topic. The state is open until 'dlq redrive' republishes
a message, and redriven afterwards.

Columns: sequence, topic, partition, source_sequence, reason, attempts, ended, key, value_bytes, state.`,
		Example: `  mortarmq dlq list billing --since 2h
  mortarmq dlq list billing --state open
  mortarmq dlq list billing --topic orders --reason rejected --json`,
		Args:              names(1),
		ValidArgsFunction: a.completeGroups,
	}
	f.flags(c.Flags())
	f.stateFlag(a, c)
	c.RunE = does(func(ctx context.Context, args []string) error {
		if err := f.parse(a, c.Flags()); err != nil {
			return err
		}
		out := newRowWriter[letterRow](a)
		err := a.eachLetter(ctx, args[0], func(l *letter) error {
			if !f.match(l) {
				return nil
			}
			return out.row(l.row())
		})
		if err == nil {
			err = a.checkTopic(ctx, &f, args[0])
		}
		if err != nil {
			return err
		}
		return out.end()
	})
	return c
}

func (a *app) dlqExport() *cobra.Command {
	var f letterFilter
	c := &cobra.Command{
		Use:   "export GROUP",
		Short: "Export a group's dead letters as JSON lines",
		Long: `Write a group's dead letters to standard output, one JSON object per line, without removing them.
Bytes that are not UTF-8 appear as key_base64 or value_base64. 'pub --format json' reads this format.`,
		Example: `  mortarmq dlq export billing > letters.jsonl
  mortarmq dlq export billing --key customer-7 | jq -r .value`,
		Args:              names(1),
		ValidArgsFunction: a.completeGroups,
	}
	f.flags(c.Flags())
	f.stateFlag(a, c)
	c.RunE = does(func(ctx context.Context, args []string) error {
		if err := f.parse(a, c.Flags()); err != nil {
			return err
		}
		err := a.eachLetter(ctx, args[0], func(l *letter) error {
			if !f.match(l) {
				return nil
			}
			return a.printJSON(l.object())
		})
		if err != nil {
			return err
		}
		return a.checkTopic(ctx, &f, args[0])
	})
	return c
}

func (a *app) dlqShow() *cobra.Command {
	c := &cobra.Command{
		Use:   "show GROUP SEQUENCE",
		Short: "Show one dead letter",
		Long: `Show one dead letter with its key, value and properties. SEQUENCE is the first column of 'dlq list'.

Columns: name, value.`,
		Example: `  mortarmq dlq show billing 17
  mortarmq dlq show billing 17 --json`,
		Args:              names(2),
		ValidArgsFunction: a.completeGroups,
	}
	c.RunE = does(func(ctx context.Context, args []string) error {
		seq, err := strconv.ParseUint(args[1], 10, 63)
		if err != nil || seq == 0 {
			return usagef("the sequence is %q: use a whole number of at least 1", args[1])
		}
		found := false
		err = a.eachLetterFrom(ctx, args[0], seq, func(l *letter) error {
			if l.sequence != seq {
				return errEnough
			}
			found = true
			if err := a.show(l); err != nil {
				return err
			}
			return errEnough
		})
		if err == nil && !found {
			err = refusedf("group %q has no dead letter with sequence %d: see 'mortarmq dlq list %s'", args[0], seq, args[0])
		}
		return err
	})
	return c
}

func (a *app) show(l *letter) error {
	if a.json {
		return a.printJSON(l.object())
	}
	var b bytes.Buffer
	for _, line := range [][2]any{
		{"sequence", l.sequence}, {"topic", string(l.env.Topic)}, {"topic_id", l.env.TopicID}, {"partition", l.env.Partition},
		{"source_sequence", l.env.Sequence}, {"reason", l.env.Reason}, {"attempts", l.env.Attempts},
		{"published", utc(l.env.PublishedMs)}, {"ended", utc(l.env.EndedMs)},
		{"producer_id", l.env.ProducerID}, {"producer_seq", l.env.ProducerSeq}, {"state", l.state()},
		{"key", payload{bytes: l.key}}, {"value", payload{bytes: l.value}},
	} {
		fmt.Fprintf(&b, "%v\t%v\n", line[0], line[1])
	}
	for _, f := range propertyFields(l.properties) {
		fmt.Fprintf(&b, "%s\t%v\n", f.name, f.value)
	}
	return a.write(b.Bytes())
}

// deadLetterTopic is the name of a group's dead-letter topic.
func deadLetterTopic(group string) (string, error) {
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return "", usagef("%w", err)
	}
	return protocol.DLQPrefix + group, nil
}

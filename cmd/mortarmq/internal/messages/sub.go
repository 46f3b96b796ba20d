package messages

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outlet"
	"github.com/mortarmq/mortarmq/protocol"
)

// subOptions are the flags of sub.
type subOptions struct {
	topic, group     string
	count, last      uint64
	partition        int // -1: all
	exitEmpty        bool
	includeCancelled bool
	broadcast        bool
	leaderless       bool
	from             string
	fromGiven        bool
	start            client.ResetTarget // from
	format           string
	formatGiven      bool
	exec             execOptions
	queue            queueOptions
}

// Messages are written and then acknowledged in batches.
const (
	// subBatchBytes is the size of the output buffer.
	subBatchBytes = 1 << 20

	// The credit window holds several batches, so that the broker keeps sending while one is written.
	subCreditMessages = 8 << 10
	subCreditBytes    = 16 << 20
	// printCreditMessages is larger, to cover what waits in a pipe or for a flush.
	printCreditMessages = 1<<16 - 1
)

// spareAfter is how long a member waits for a partition before the user is told that it is a spare. It exceeds the
// duration of a normal rebalance.
var spareAfter = 8 * time.Second

const subHelp = `Read messages until interrupted, as a member of a consumer group or without one.

Without --group, sub changes nothing on the broker. Like a group, it leaves out cancelled messages. It holds
delayed ones in memory until they are due, and pauses when they take 256 MiB. With --exec, it uses a temporary
group. If sub is killed, that group (mortarmq.look.*) remains; remove it with 'groups delete'.

--last N starts with the N messages that were stored last, over all partitions or in --partition, oldest
first. They may take 256 MiB. New messages follow, unless you add --exit-empty.

In a group, a message is acknowledged when the reader of a pipe has read it, or when a file is flushed.
What the reader leaves in the pipe goes back to the group. A work queue puts one job into a pipe at a
time, or --batch of them. For jobs use --exec, which acknowledges each when it has succeeded.

--exec runs a command with /bin/sh (cmd.exe on Windows) for each message, with the value on standard
input. Exit status 0 acknowledges the message. Anything else retries it on the group's schedule until
it is dead-lettered. Message content is never inserted into the command; metadata is in the environment:

  MORTARMQ_TOPIC, MORTARMQ_GROUP, MORTARMQ_PARTITION, MORTARMQ_SEQUENCE, MORTARMQ_ATTEMPT,
  MORTARMQ_PRODUCER_ID, MORTARMQ_PRODUCER_SEQ, MORTARMQ_REDRIVEN, MORTARMQ_KEY_BASE64
  MORTARMQ_STORED_AT, MORTARMQ_KEY, MORTARMQ_TAG, MORTARMQ_ID, MORTARMQ_HEADERS (a JSON list)

Each of the last four is unset if it exceeds 100 KiB or contains NUL or, on Windows, anything but
A-Z a-z 0-9 _ . : -

The lease is renewed while a command runs, however long that takes. With
--concurrency, messages with the same key run one at a time. Commands cannot prompt on the terminal.
The last KiB of a failed command's standard error is kept as the reason; see 'trace' and 'dlq show'. To choose
the retry delay, end standard error with a line such as "retry-after: 30s" and exit with status 75.
To dead-letter the message at once, end it with a line such as "reject: no such user" and exit with 65.

A command gets SIGTERM, and SIGKILL 1s later, if it exceeds --exec-timeout or its partition moves to
another member. Use 'groups update --handover' to make a rebalance wait for long jobs.

On SIGINT or SIGTERM, sub waits for running commands, or up to --timeout for its pipe to be read. Then it
acknowledges what is finished and exits with 0. It exits with 3 or 4 if the broker did not confirm that;
the next run may then repeat messages. A second signal exits at once and, except on Windows, kills
running commands.

--from sets where a new group starts. An existing group resumes from its position; 'groups reset'
moves it. Members beyond the number of partitions wait as spares. With --broadcast every member gets
every message, nothing is retried, and no position is kept for the next run.

--shared asks for a work queue: a missing group is created as one, and a group of another kind is
refused. A work queue has no spares, and no order unless it is created with --ordered. Each member
holds one message per --concurrency, or those of --batch.

--format value prints the value and a newline. --format json (or --json) prints one object per line,
with key_base64 or value_base64 for bytes that are not UTF-8; time is the time of receipt and stored_at
that of the publish. headers, tag, id, produced_at and redriven appear if the message has them. Control
characters are escaped on a terminal only. Any other format is a template, with no newline added:

  %k key           %v value          %n topic         %p partition      %s sequence    %a attempt
  %K key length    %V value length   %i producer id   %q producer sequence             %% percent
  %t time received (RFC 3339)        %T time received (Unix milliseconds)
  %h headers, as name=value,name=value                 %{NAME} the value of one header
  %g tag           %I id
  \n newline       \t tab            \r carriage return                 \0 NUL         \\ backslash`

// SubCommand returns the command sub.
func SubCommand(inv *invocation.Invocation) *cobra.Command {
	var o subOptions
	c := &cobra.Command{
		Use:        "sub TOPIC [--group GROUP]",
		SuggestFor: []string{"receive", "read", "tail"},
		Short:      "Print a topic's messages, or run a command for each",
		Long:       subHelp,
		Example: `  mortarmq sub orders --from 5m
  mortarmq sub orders --last 10 --exit-empty --format '%{trace-id} %v\n'
  mortarmq sub orders --partition 3 --from 1200 --count 1 --json
  mortarmq sub jobs --group workers --shared --exec ./process.sh --concurrency 4
  mortarmq sub lines --group copy --exit-empty > words.txt
  mortarmq sub events --from latest --format '%p %s %k=%v\n'
  mortarmq sub prices --group tickers --broadcast --from latest`,
		Args:              cli.Names(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	f := c.Flags()
	f.StringVarP(&o.group, "group", "g", "", "consumer group to join, created if needed")
	f.Uint64VarP(&o.count, "count", "n", 0, "exit after this many messages; with --exec, after this many successes")
	f.Uint64VarP(&o.last, "last", "l", 0, "start with this many of the newest messages; not with --group or --exec")
	f.BoolVarP(&o.exitEmpty, "exit-empty", "e", false,
		"exit after the messages present at the start; with a group, this uses the admin port")
	f.StringVar(&o.from, "from", "earliest",
		"where to start, unless the group exists: earliest, latest or, without --broadcast, a sequence or a time")
	f.BoolVar(&o.broadcast, "broadcast", false,
		"join or create a broadcast group, in which every member gets every message")
	f.StringVarP(&o.format, "format", "f", "value", "output format: value, json or a template")
	f.IntVarP(&o.partition, "partition", "p", -1, "read only this partition; not with --group or --exec")
	f.BoolVar(&o.includeCancelled, "include-cancelled", false,
		"also print cancelled messages, which only --json marks; not with --group or --exec")
	f.Bool("skip-cancelled", false, "has no effect, because cancelled messages are left out by default")
	c.MarkFlagsMutuallyExclusive("include-cancelled", "skip-cancelled")
	o.exec.add(f)
	o.queue.add(f)
	inv.AddReadFrom(c)
	f.BoolVar(&o.leaderless, "continue-without-leader", false,
		"with --group: keep reading from the last node of a cluster; those messages are delivered again later")
	cli.CompleteFlag(c, "group", admin.New(inv).GroupNames)
	cli.Keywords(c, "from", "earliest", "latest")
	cli.Keywords(c, "format", "value", "json")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		o.topic, o.formatGiven, o.fromGiven = args[0], f.Changed("format"), f.Changed("from")
		switch {
		case !f.Changed("partition"):
		case o.partition < 0 || o.partition >= protocol.AnyPartition:
			return exit.Usagef("--partition is %d: use 0 to %d", o.partition, protocol.AnyPartition-1)
		case o.group != "" || o.exec.command != "":
			return exit.Usagef("--partition cannot be used with --group or --exec, where the broker assigns partitions")
		}
		switch {
		case !f.Changed("last"):
		case o.group != "" || o.exec.command != "" || o.fromGiven:
			return exit.Usagef("--last cannot be used with --group, --exec or --from")
		default:
			o.from = "latest"
		}
		if o.includeCancelled && (o.group != "" || o.exec.command != "") {
			return exit.Usagef("--include-cancelled cannot be used with --group or --exec, which never get them")
		}
		if err := o.exec.check(f); err != nil {
			return err
		}
		if err := o.queue.check(f, &o); err != nil {
			return err
		}
		if o.exitEmpty || o.count > 0 || o.exec.command != "" {
			return sub(ctx, inv, &o)
		}
		return whileOutputIsRead(ctx, inv.Stdout, func(ctx context.Context) error { return sub(ctx, inv, &o) })
	})
	return c
}

func consumerOptions(inv *invocation.Invocation, o *subOptions) (client.ConsumerOptions, error) {
	opts := client.ConsumerOptions{CreditCount: printCreditMessages, CreditBytes: subCreditBytes, Broadcast: o.broadcast,
		MaxProcessing: math.MaxInt64} // a slow reader, such as a pager, must not cost an attempt
	opts.ContinueWithoutLeader = o.leaderless
	if o.exec.command != "" {
		o.exec.configure(&opts)
	}
	var err error
	o.start, err = ParsePosition(inv, "from", o.from)
	switch {
	case err != nil:
		return opts, err
	case o.start == client.Latest():
		opts.Start = protocol.StartLatest
	case o.broadcast && o.start != client.Earliest():
		return opts, exit.Usagef("--from is %q: a member of a broadcast group starts with earliest or latest", o.from)
	}
	if o.group == "" {
		if o.leaderless {
			return opts, exit.Usagef(
				"--continue-without-leader needs --group; without a group, sub already reads from any healthy node")
		}
		if o.broadcast {
			return opts, exit.Usagef("--broadcast needs --group; without a group, sub already reads every message")
		}
		return opts, nil
	}
	if err := protocol.ValidateGroup([]byte(o.group)); err != nil {
		return opts, exit.Usagef("--group: %w", err)
	}
	return opts, nil
}

func sub(ctx context.Context, inv *invocation.Invocation, o *subOptions) error {
	opts, err := consumerOptions(inv, o)
	if err != nil {
		return err
	}
	if inv.JSON {
		if o.formatGiven && o.format != "json" {
			return exit.Usagef("--json and --format %s cannot be used together", o.format)
		}
		o.format = "json"
	}
	format, err := parseFormat(o.format, inv.Terminal)
	if err != nil {
		return err
	}
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if o.group == "" && o.exec.command == "" {
		r, err := openReader(ctx, inv, c, o)
		if err != nil {
			return err
		}
		defer r.Close()
		return peek(ctx, inv, c, r, o, newPrinter(inv.Stdout, format))
	}
	return subAsMember(ctx, inv, c, o, opts, format)
}

// subAsMember reads through the named group, or through a temporary one.
func subAsMember(ctx context.Context, inv *invocation.Invocation, c *client.Client, o *subOptions,
	opts client.ConsumerOptions, format formatter) (err error) {
	temporary, exists := o.group == "", false
	if temporary {
		o.group = newTempGroup()
		defer deleteTempGroup(ctx, inv, c, o.topic, o.group, &exists)
	}
	s := &member{inv: inv, o: o}
	if o.exitEmpty {
		s.end, err = findEnd(ctx, inv, c, o.topic, o.group)
		if err != nil {
			return err
		}
		defer s.end.stop()
	}
	out := outlet.New(inv.Stdout)
	if o.exec.command == "" {
		opts.SharedCreditCount = o.queue.credit(out)
	}
	s.consumer, err = joinFrom(ctx, inv, c, o, opts, temporary)
	if err != nil {
		return err
	}
	exists = true
	if s.end != nil {
		s.end.begin(ctx) // only after joining: a broadcast group's progress is that of its slowest member
	}
	s.announce(temporary)
	if o.exec.command != "" {
		err = runWorker(ctx, s)
	} else {
		err = newSubscription(s, out, format).follow(ctx)
	}
	bounded, cancelClose := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancelClose()
	if closeErr := s.consumer.Close(bounded); err == nil && closeErr != nil {
		err = inv.CloseError(closeErr)
	}
	return err
}

// joinFrom joins the group, creating it first if SUB cannot express its start or settings. It notes a --from that has
// no effect.
func joinFrom(ctx context.Context, inv *invocation.Invocation, c *client.Client, o *subOptions,
	opts client.ConsumerOptions, temporary bool) (*client.Consumer, error) {
	created := true
	err := checkStart(ctx, inv, c, o.topic, o.group, o.start)
	switch {
	case err != nil:
	case temporary:
		_, err = beginGroup(ctx, inv, c, o.topic, o.group, o.start, tempGroupSettings)
	case o.queue.shared:
		created, err = o.queue.require(ctx, inv, c, o)
	case o.fromGiven && !o.broadcast:
		created, err = beginGroup(ctx, inv, c, o.topic, o.group, o.start, "")
	}
	switch {
	case errors.Is(err, protocol.CodeUnknownTopic):
		return nil, nothingToRead(o.topic)
	case err != nil:
		return nil, err
	}
	k, err := consume(ctx, inv, c, o.topic, o.group, opts)
	if err == nil && !created && o.fromGiven {
		inv.Note("group %q exists and resumes from its position, so --from has no effect; to move it, "+
			"stop its members and run: mortarmq groups reset %s --topic %s --to '%s'", o.group,
			o.group, o.topic, o.from)
	}
	return k, err
}

// member is sub's membership of a group, whether it prints the messages or runs a command for them.
type member struct {
	inv      *invocation.Invocation
	o        *subOptions
	consumer *client.Consumer
	end      *endWatch // nil without --exit-empty
}

// announce tells a person at a terminal that the command runs until it is interrupted.
func (m *member) announce(temporary bool) {
	switch {
	case m.end != nil || m.o.count > 0:
	case temporary:
		m.inv.Hint("reading topic %q through a temporary group; press Ctrl-C to stop", m.o.topic)
	default:
		m.inv.Hint("reading topic %q as a member of group %q; press Ctrl-C to stop", m.o.topic, m.o.group)
	}
}

// ended delivers the result of --exit-empty. Without that flag it blocks forever.
func (m *member) ended() <-chan error {
	if m.end == nil {
		return nil
	}
	return m.end.done
}

// noteProgress tells --exit-empty that messages have been finished.
func (m *member) noteProgress() {
	if m.end != nil {
		m.end.wake()
	}
}

// tellSpare explains why nothing arrives if other members own all partitions.
func (m *member) tellSpare() {
	if len(m.consumer.Partitions()) > 0 {
		return
	}
	m.inv.Note("other members of group %q own all of topic %q (%s); waiting as a spare until one leaves or hands a "+
		"partition over. Use a different --group to receive every message",
		m.o.group, m.o.topic, cli.Count(int(m.consumer.Topic().Partitions), "partition"))
}

// consume joins a group, with a large credit window unless opts sets one.
func consume(ctx context.Context, inv *invocation.Invocation, c *client.Client, topic, name string,
	opts client.ConsumerOptions) (*client.Consumer, error) {
	if opts.CreditCount == 0 {
		opts.CreditCount, opts.CreditBytes = subCreditMessages, subCreditBytes
	}
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	k, err := c.NewConsumer(ctx, topic, name, opts)
	if err != nil {
		return nil, inv.BrokerError(err)
	}
	return k, nil
}

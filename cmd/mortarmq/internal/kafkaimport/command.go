package kafkaimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/kafkalogin"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	defaultWatch = 5 * time.Second
	// logEvery is how often progress is written if standard error is not a terminal.
	logEvery = 10 * time.Second

	exampleSides = " --from kafka:9092 --to mq:9092"
)

// Command returns the command import.
func Command(inv *invocation.Invocation) *cobra.Command {
	kafka := copyCommand(inv)
	kafka.AddCommand(verifyCommand(inv), finishCommand(inv), revertCommand(inv), openCommand(inv), aclsCommand(inv))
	return cli.Group("import", "Move from another broker", kafka)
}

// moveFlags are the flags from which a move is made. Each command offers those that apply to it.
type moveFlags struct {
	// from is nil for a command that works without Kafka.
	from              *kafkalogin.Flags
	to                string
	topics            selection
	ignored           groupFilter
	dryRun, overwrite bool
}

// withTarget gives a command the flags for MortarMQ, and an action that gets it connected.
func withTarget(inv *invocation.Invocation, c *cobra.Command, action func(context.Context, *move) error) *moveFlags {
	flags, f := new(moveFlags), c.Flags()
	f.StringVar(&flags.to, "to", "", "the `addresses` of MortarMQ's Kafka listener, comma-separated")
	f.StringSliceVar(&flags.topics.include, "topic", nil,
		"only the topics that match these `patterns`; * matches any text")
	f.StringSliceVar(&flags.topics.exclude, "exclude", nil, "leave out the topics that match these `patterns`")
	_ = c.MarkFlagRequired("to") // it fails only for an unknown flag
	c.Args = cli.Names(0)
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		return orInterrupted(ctx, flags.run(ctx, inv, action))
	})
	return flags
}

// withMove is withTarget for both sides.
func withMove(inv *invocation.Invocation, c *cobra.Command, action func(context.Context, *move) error) *moveFlags {
	from := addSourceFlags(c)
	flags := withTarget(inv, c, action)
	flags.from = from
	c.Flags().StringArrayVar(&flags.ignored.names, "exclude-group", nil,
		"leave out the group with this `id`; can be repeated")
	return flags
}

func (f *moveFlags) run(ctx context.Context, inv *invocation.Invocation,
	action func(context.Context, *move) error,
) error {
	if err := f.topics.validate(); err != nil {
		return err
	}
	target, err := kafkalogin.ForListener(inv, "--to", f.to, clientID)
	if err != nil {
		return err
	}
	m := &move{selection: f.topics, retry: newRetrier(inv), note: inv.Note, dryRun: f.dryRun, overwrite: f.overwrite}
	if f.from != nil {
		m.kafka, err = connectSource(ctx, inv, f.from)
		if err != nil {
			return err
		}
		defer m.kafka.client.Close()
		m.kafka.isSource, m.kafka.ignored = true, f.ignored
	}
	m.mortar, err = connect(ctx, target, inv.Timeout)
	if err != nil {
		return err
	}
	defer m.mortar.client.Close()
	m.mortar.ignored = f.ignored
	if f.dryRun {
		defer inv.Note("dry run: nothing was changed")
	}
	return action(ctx, m)
}

func (f *moveFlags) addDryRun(c *cobra.Command) {
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "run the checks and show the warnings without changing anything")
}

func (f *moveFlags) addOverwrite(c *cobra.Command) {
	c.Flags().BoolVar(&f.overwrite, "overwrite-positions", false,
		"also replace the positions that groups have committed on the destination")
}

func newRetrier(inv *invocation.Invocation) retrier {
	return retrier{limit: max(inv.Timeout, minRetryTime), note: inv.Note}
}

func orInterrupted(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return invocation.ErrInterrupted
	}
	return err
}

// showing runs work with a status line on a terminal, and otherwise with a line now and then for the log.
func showing(ctx context.Context, inv *invocation.Invocation, status fmt.Stringer,
	work func(context.Context) error,
) error {
	defer inv.Progress(status.String)()
	var logger sync.WaitGroup
	defer logger.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !cli.IsTerminal(inv.Stderr) {
		logger.Go(func() {
			for ctxtime.Sleep(ctx, logEvery) == nil {
				inv.Note("%s", strings.TrimSpace(status.String()))
			}
		})
	}
	return work(ctx)
}

// addSwitch adds the flags of finish and revert. side is the one that the applications leave.
func (f *moveFlags) addSwitch(c *cobra.Command, path *string, watch *time.Duration, side string) {
	f.addDryRun(c)
	f.addOverwrite(c)
	c.Flags().BoolVar(&f.ignored.shares, "skip-share-groups", false, "neither check nor move share groups")
	*watch = defaultWatch
	c.Flags().StringVar(path, "file", "", "the `file` with Kafka's end offsets at the switch")
	c.Flags().Var(cli.Duration{Value: watch}, "watch", "how long "+side+" must be without new messages")
	_ = c.MarkFlagRequired("file") // it fails only for an unknown flag
}

func copyCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "kafka --from ADDRESSES --to ADDRESSES",
		Short: "Copy topics and group positions from Kafka, keeping every offset",
		Long: `Copy topics and the positions of consumer groups from a running Kafka, with every offset kept. It
follows Kafka until 'import kafka finish'. Until then the topics refuse other producers, and have no
retention or compaction. The command waits out failures of either side, and resumes if it is run again.
A topic that cannot be copied is named, and the others go on; the exit code is then 4. A position that
was committed in MortarMQ stays.

The token and the TLS flags apply to --to, and need the grants publish, consume and admin.

Columns: topic, partitions, messages and bytes that this run copied, missed (offsets that Kafka removed
before they were copied). It exits with 1 if it has missed any.`,
		Example: "  mortarmq import kafka" + exampleSides + "\n" +
			"  mortarmq import kafka" + exampleSides + " --topic 'orders.*' --once",
	}
	once := c.Flags().Bool("once", false, "stop after catching up")
	flags := withMove(inv, c, func(ctx context.Context, m *move) error {
		copier := newCopier(m)
		err := showing(ctx, inv, copier.progress, func(ctx context.Context) error {
			if *once {
				return copier.copyOnce(ctx)
			}
			return copier.follow(ctx)
		})
		if err != nil {
			return err
		}
		if err := invocation.PrintRows(inv, copier.progress.rows()); err != nil {
			return err
		}
		return errors.Join(copier.refused.err(), copier.progress.checkComplete())
	})
	flags.addOverwrite(c)
	return c
}

func verifyCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "verify --from ADDRESSES --to ADDRESSES",
		Short: "Compare the imported topics with Kafka's",
		Long: `Read both sides, and compare their starts, ends, offsets, keys, values, headers and timestamps, and the
positions of groups without members. A running import gets --timeout to reach Kafka's present ends.
Run it before 'import kafka finish', which turns retention and compaction on.

It lists up to 1,000 differences, and exits with 1 if there is any.

Columns: topic, partition, offset, difference (missing, extra, changed, start, end, position or
partition), detail.`,
		Example: "  mortarmq import kafka verify" + exampleSides,
	}
	withMove(inv, c, func(ctx context.Context, m *move) error {
		v := &verifier{move: m, wait: inv.Timeout, rows: []differenceRow{}}
		if err := showing(ctx, inv, v, v.run); err != nil {
			return err
		}
		if v.differences > 0 || inv.JSON {
			if err := invocation.PrintRows(inv, v.rows); err != nil {
				return err
			}
		}
		switch {
		case v.differences > 0:
			differing := exit.With(exit.Local, fmt.Errorf("%v, %s", v, cli.Count(v.differences, "difference")))
			return errors.Join(v.refused.err(), differing)
		case len(v.refused) > 0:
			inv.Note("%v and equal, but %s could not be compared", v, cli.Count(len(v.refused), "topic"))
		case v.held > 0:
			inv.Note("%v and equal, but open transactions hold back %s", v, cli.Count(int(v.held), "offset"))
		default:
			inv.Note("%v, no differences", v)
		}
		return v.refused.err()
	})
	return c
}

func finishCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "finish --from ADDRESSES --to ADDRESSES --file FILE",
		Short: "Copy the rest from Kafka, and admit producers",
		Long: `Complete the move, after the applications have stopped. It refuses while Kafka has new messages, open
transactions or group members. It copies the rest and the share groups, saves Kafka's offsets in FILE,
applies the topics' configs and admits producers. Keep FILE for 'import kafka revert'.

It switches no topic unless all topics and groups pass its checks. Use --dry-run first: that names every
obstacle, and whatever would be left behind or expire.

If it finds that Kafka has removed offsets before they were copied, it exits with 1 and admits no
producers. Run it again to finish without those offsets.

It does not lock producers out of Kafka. Running it again is harmless, and fails if Kafka has got
messages since.

Columns: topic, partitions, messages, bytes and missed, as for 'import kafka'.`,
		Example: "  mortarmq import kafka finish" + exampleSides + " --file switch.json",
	}
	f := new(finisher)
	flags := withMove(inv, c, func(ctx context.Context, m *move) error {
		f.copier = newCopier(m)
		f.finishing = true
		if err := showing(ctx, inv, f.progress, f.run); err != nil {
			return err
		}
		if m.dryRun {
			inv.Note("ready to finish, with %s still to copy", cli.Count(int(f.progress.behind()), "offset"))
		} else {
			inv.Note("finished; start the applications with MortarMQ's address, and keep %s", f.path)
		}
		return invocation.PrintRows(inv, f.progress.rows())
	})
	flags.addSwitch(c, &f.path, &f.watch, "Kafka")
	return c
}

func revertCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "revert --from ADDRESSES --to ADDRESSES --file FILE",
		Short: "Go back to Kafka with the messages published since the switch",
		Long: `Append what was published since 'import kafka finish' to Kafka's topics, and move the positions of Kafka
groups there. Stop the applications first. --from is still Kafka, and --to is MortarMQ. Each message gets
the header mortarmq-offset, from which an interrupted run resumes.

It refuses a topic if others have written to it in Kafka, if Kafka does not accept a message, if one is
not due yet, or if messages or tombstones may have expired in MortarMQ. The other topics still go back, so
use --dry-run first. Afterwards, delete the state directories of Kafka Streams applications.

Topics that were created after the switch go along only if --topic names them.

Columns: topic, partition, messages that this run appended, same_offsets (false if a message has
another offset in Kafka, or the partition another end).`,
		Example: "  mortarmq import kafka revert" + exampleSides + " --file switch.json",
	}
	r := new(reverter)
	c.Flags().BoolVar(&r.acceptLoss, "accept-loss", false,
		"go back without delays, expired messages and tombstones, and keyless messages of compacted topics")
	flags := withMove(inv, c, func(ctx context.Context, m *move) error {
		r.move = m
		var obstacles []error
		err := showing(ctx, inv, r, func(ctx context.Context) (err error) {
			obstacles, err = r.run(ctx)
			return err
		})
		if err != nil {
			return err
		}
		if len(r.tails) == 0 {
			return errors.Join(obstacles...)
		}
		if len(obstacles) > 0 && !m.dryRun {
			inv.Note("only the listed topics are back in Kafka; start nothing that needs a refused topic or group")
		}
		return errors.Join(append(obstacles, invocation.PrintRows(inv, r.rows()))...)
	})
	flags.addSwitch(c, &r.path, &r.watch, "MortarMQ")
	return c
}

func openCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "open --to ADDRESSES --topic PATTERNS",
		Short: "Admit producers to the copies when Kafka is gone",
		Long: `End the import of topics without Kafka, and say what may be missing. It cannot be undone. While Kafka
still has the topics, use 'import kafka finish' instead.

Columns: topic, partition, end (the first offset that was not copied), last_time (the timestamp of the
last messages that were).`,
		Example: "  mortarmq import kafka open --to mq:9092 --topic '*' --dry-run",
	}
	flags := withTarget(inv, c, func(ctx context.Context, m *move) error {
		o := &opener{move: m}
		if err := o.run(ctx); err != nil {
			return err
		}
		return invocation.PrintRows(inv, o.rows)
	})
	flags.addDryRun(c)
	_ = c.MarkFlagRequired("topic") // it fails only for an unknown flag
	return c
}

func aclsCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "acls --from ADDRESSES",
		Short: "Print Kafka's ACLs as grants for the auth file",
		Long: `Print an auth file with a user for each principal in Kafka's ACLs. The users have no logins yet, because
Kafka does not reveal passwords.

Standard error names every rule that grants cannot express, and says whether it was left out, or is
narrower or wider. An ALLOW that overlaps a DENY or names a host is left out.`,
		Example: "  mortarmq import kafka acls --from kafka:9092 > kafka-users.json",
		Args:    cli.Names(0),
	}
	from := addSourceFlags(c)
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		return orInterrupted(ctx, printGrants(ctx, inv, from))
	})
	return c
}

func printGrants(ctx context.Context, inv *invocation.Invocation, from *kafkalogin.Flags) error {
	kafka, err := connectSource(ctx, inv, from)
	if err != nil {
		return err
	}
	defer kafka.client.Close()
	var all []acl
	err = newRetrier(inv).do(ctx, func() (err error) {
		all, err = kafka.acls(ctx)
		return err
	})
	if err != nil {
		return err
	}
	file, notes := convertACLs(all)
	for _, line := range notes {
		inv.Note("%s", line)
	}
	inv.Note("wider for all users: any grant on a topic also allows reading its configs")
	inv.Note("Kafka's super.users and allow.everyone.if.no.acl.found are not ACLs, and are not converted")
	text, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return err
	}
	return inv.Write(append(text, '\n'))
}

package kafkaimport

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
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
	kafka.AddCommand(verifyCommand(inv), finishCommand(inv), revertCommand(inv), aclsCommand(inv))
	return cli.Group("import", "Move from another broker", kafka)
}

// withMove gives a command the flags for both sides, and an action that gets them connected.
func withMove(inv *invocation.Invocation, c *cobra.Command, action func(context.Context, *move) error) {
	var from sourceFlags
	var to string
	var topics selection
	from.add(c)
	f := c.Flags()
	f.StringVar(&to, "to", "", "the `addresses` of MortarMQ's Kafka listener, comma-separated")
	f.StringSliceVar(&topics.include, "topic", nil, "only the topics that match these `patterns`; * matches any text")
	f.StringSliceVar(&topics.exclude, "exclude", nil, "leave out the topics that match these `patterns`")
	_ = c.MarkFlagRequired("to") // it fails only for an unknown flag
	c.Args = cli.Names(0)
	c.RunE = cli.Action(func(ctx context.Context, _ []string) (err error) {
		defer func() { err = orInterrupted(ctx, err) }()
		if err := topics.validate(); err != nil {
			return err
		}
		target, err := targetLogin(inv, to)
		if err != nil {
			return err
		}
		m := &move{selection: topics, retry: newRetrier(inv), note: inv.Note}
		m.kafka, err = from.connect(ctx, inv)
		if err != nil {
			return err
		}
		defer m.kafka.client.Close()
		m.mortar, err = target.connect(ctx, inv.Timeout)
		if err != nil {
			return err
		}
		defer m.mortar.client.Close()
		return action(ctx, m)
	})
}

func (s *sourceFlags) connect(ctx context.Context, inv *invocation.Invocation) (*cluster, error) {
	l, err := s.login(inv.Logger())
	if err != nil {
		return nil, err
	}
	return l.connect(ctx, inv.Timeout)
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

func switchFlags(c *cobra.Command, path *string, watch *time.Duration, side string) {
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

The token and the TLS flags apply to --to, and need the grants publish, consume and admin.

Columns: topic, partitions, messages and bytes that this run copied, missed (offsets that Kafka removed
before they were copied). It exits with 1 if it has missed any.`,
		Example: "  mortarmq import kafka" + exampleSides + "\n" +
			"  mortarmq import kafka" + exampleSides + " --topic 'orders.*' --once",
	}
	once := c.Flags().Bool("once", false, "stop after catching up")
	withMove(inv, c, func(ctx context.Context, m *move) error {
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
		return copier.progress.checkComplete()
	})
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
		if v.differences > 0 {
			return exit.With(exit.Local, fmt.Errorf("%v, %s", v, cli.Count(v.differences, "difference")))
		}
		inv.Note("%v, no differences", v)
		return nil
	})
	return c
}

func finishCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "finish --from ADDRESSES --to ADDRESSES --file FILE",
		Short: "Copy the rest from Kafka, and admit producers",
		Long: `Complete the move, after the applications have stopped. It refuses while Kafka has new messages, open
transactions or group members. It copies the rest, saves Kafka's end offsets in FILE, applies the topics'
configs and admits producers. Keep FILE for 'import kafka revert'.

If it finds that Kafka has removed offsets before they were copied, it exits with 1 and admits no
producers. Run it again to finish without those offsets.

It does not lock producers out of Kafka. Running it again is harmless, and fails if Kafka has got
messages since.

Columns: topic, partitions, messages, bytes and missed, as for 'import kafka'.`,
		Example: "  mortarmq import kafka finish" + exampleSides + " --file switch.json",
	}
	f := new(finisher)
	switchFlags(c, &f.path, &f.watch, "Kafka")
	withMove(inv, c, func(ctx context.Context, m *move) error {
		f.copier = newCopier(m)
		f.finishing = true
		if err := showing(ctx, inv, f.progress, f.run); err != nil {
			return err
		}
		inv.Note("finished; start the applications with MortarMQ's address, and keep %s", f.path)
		return invocation.PrintRows(inv, f.progress.rows())
	})
	return c
}

func revertCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "revert --from ADDRESSES --to ADDRESSES --file FILE",
		Short: "Go back to Kafka with the messages published since the switch",
		Long: `Append what was published since 'import kafka finish' to Kafka's topics, and move the positions of Kafka
groups there. Stop the applications first. --from is still Kafka, and --to is MortarMQ. Each message gets
the header mortarmq-offset, from which an interrupted run resumes.

It refuses if others have written to Kafka, or if messages or tombstones may have expired in MortarMQ.
Topics that were created after the switch go along only if --topic names them.

Columns: topic, partition, messages that this run appended, same_offsets (false if a message has
another offset in Kafka, or the partition another end).`,
		Example: "  mortarmq import kafka revert" + exampleSides + " --file switch.json",
	}
	r := new(reverter)
	switchFlags(c, &r.path, &r.watch, "MortarMQ")
	c.Flags().BoolVar(&r.acceptLoss, "accept-loss", false, "go back even if messages or tombstones have expired")
	withMove(inv, c, func(ctx context.Context, m *move) error {
		r.move = m
		if err := showing(ctx, inv, r, r.run); err != nil {
			return err
		}
		return invocation.PrintRows(inv, r.rows())
	})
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
	var from sourceFlags
	from.add(c)
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		return orInterrupted(ctx, printGrants(ctx, inv, &from))
	})
	return c
}

func printGrants(ctx context.Context, inv *invocation.Invocation, from *sourceFlags) error {
	kafka, err := from.connect(ctx, inv)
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

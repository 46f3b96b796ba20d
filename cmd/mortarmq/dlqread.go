package main

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/protocol"
)

// letterVisitor gets a dead letter and a client of the replica group that holds it.
type letterVisitor func(*client.Client, *dlq.Letter) error

// eachLetter visits each of a group's current dead letters once, from a sequence on. Of f, only the replica group
// applies.
func eachLetter(ctx context.Context, inv *invocation.Invocation, group string, f *letterFilter, from uint64,
	visit letterVisitor) error {
	topic, err := deadLetterTopic(group)
	if err != nil {
		return err
	}
	first, last, err := letterRange(ctx, inv, group, topic)
	if s := (*spreadLetters)(nil); errors.As(err, &s) {
		return eachSpreadLetter(ctx, inv, s.cluster, group, f, from, visit)
	}
	if err == nil && f.replicaGroup != "" {
		return errNoReplicaGroups
	}
	if err != nil || last < from {
		return err
	}
	redriven, err := redrivenLetters(ctx, inv, topic)
	if err != nil {
		return err
	}
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	gaps := letterGaps{next: max(first, from), end: last + 1}
	each := func(m client.StoredMessage) error {
		l, err := dlq.Decode(topic, m)
		if err != nil {
			return err
		}
		l.Redriven = redriven(l.Sequence)
		err = visit(c, l)
		gaps.add(l.Sequence, errors.Is(err, dlq.Stop))
		return exit.OrLocal(err)
	}
	err = dlq.Read(ctx, c, topic, from, inv.Timeout, each)
	if hidden := gaps.total(); err == nil && hidden > 0 {
		inv.Note("%s", dlq.HiddenText(hidden))
	}
	return letterError(inv, err)
}

// letterGaps counts the sequences before end that a read of dead letters has left out, because the user may not consume
// their source topics.
type letterGaps struct{ next, end, passed uint64 }

// add notes the dead letter that was read next, and whether the read stops there.
func (g *letterGaps) add(sequence uint64, stops bool) {
	g.passed += sequence - min(g.next, sequence)
	g.next = sequence + 1
	if stops {
		g.end = g.next
	}
}

func (g *letterGaps) total() uint64 { return g.passed + g.end - min(g.next, g.end) }

// letterError gives an error of package dlq its exit code.
func letterError(inv *invocation.Invocation, err error) error {
	switch {
	case errors.Is(err, dlq.ErrSilence):
		return exit.Unreachablef("%w for %v: check whether another redrive is running, or raise --timeout",
			err, inv.Timeout)
	case errors.As(err, new(dlq.Refusal)):
		return exit.With(exit.Refused, err)
	case errors.Is(err, dlq.ErrUnconfirmed) && !errors.Is(err, context.Canceled):
		return inv.CloseError(err)
	}
	return inv.BrokerError(err)
}

// letterRange returns the first and last sequence of a group's dead-letter topic, 0 if it has none. A group that does
// not exist is an error, unless it has left dead letters. The error is a *spreadLetters if other replica groups may
// have more.
func letterRange(ctx context.Context, inv *invocation.Invocation, group, topic string) (first, last uint64, err error) {
	if err := admin.New(inv).CheckSameBroker(ctx, topic, ""); err != nil {
		return 0, 0, err
	}
	s, err := admin.New(inv).LocalStats(ctx, topic, "")
	switch {
	case errors.Is(err, admin.ErrNotFound):
		return 0, 0, checkLetterGroup(ctx, inv, group)
	case err != nil:
		return 0, 0, err
	case s.Cluster != "":
		return 0, 0, &spreadLetters{s.Cluster}
	}
	if t, ok := s.Topic(topic); ok && len(t.PartitionStats) == 1 {
		if p := t.PartitionStats[0]; p.FirstSeq <= p.LastSeq { // otherwise all have been removed
			return p.FirstSeq, p.LastSeq, nil
		}
	}
	return 0, 0, nil
}

// checkLetterGroup fails if a group that has no dead-letter topic does not exist either.
func checkLetterGroup(ctx context.Context, inv *invocation.Invocation, group string) error {
	_, err := admin.New(inv).Stats(ctx, "", group)
	if errors.Is(err, admin.ErrNotFound) || errors.Is(err, admin.ErrDenied) {
		return exit.Refusedf("there is no group %q and no dead-letter topic for it: see 'mortarmq groups list', "+
			"which shows only the groups that your grants cover", group)
	}
	return err
}

// redrivenLetters returns a function that reports whether the dead letter with a sequence has been redriven.
func redrivenLetters(ctx context.Context, inv *invocation.Invocation, topic string) (func(seq uint64) bool, error) {
	s, err := admin.New(inv).Unsettled(ctx, topic, protocol.RedriveGroup)
	if err != nil {
		return nil, err
	}
	g, ok := s.Group(topic, protocol.RedriveGroup)
	if !ok || len(g.Partitions) != 1 {
		return func(uint64) bool { return false }, nil
	}
	return func(seq uint64) bool { return admin.Settled(&g.Partitions[0], seq) }, nil
}

package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
)

// errNoReplicaGroups refuses --replica-group where it would select nothing.
var errNoReplicaGroups = exit.Usagef("--replica-group was given, but the broker has no spread topics: omit it")

// spreadLetters is the error of an admin query about a dead-letter topic that other replica groups may have too.
type spreadLetters struct{ cluster string }

func (*spreadLetters) Error() string { return "the dead letters are in several replica groups" }

// letterStores finds a group's dead-letter topic in the replica groups that f selects.
func letterStores(ctx context.Context, inv *invocation.Invocation, c *client.Client, cluster, group string,
	f *letterFilter) (dlq.Stores, error) {
	topic, err := deadLetterTopic(group)
	if err != nil {
		return dlq.Stores{}, err
	}
	all, err := admin.New(inv).Collect(ctx, c, cluster, dlq.Query(topic))
	if err != nil {
		return dlq.Stores{}, err
	}
	if topics, _ := all.Merge(); len(topics) == 0 && len(all.Unreachable())+len(all.Skipped()) == 0 {
		if err := checkLetterGroup(ctx, inv, group); err != nil {
			return dlq.Stores{}, err
		}
	}
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	stores, err := dlq.SpreadStores(ctx, c, topic, all, f.replicaGroup, f.Topic)
	admin.NoteSkipped(inv, stores.Skipped)
	if err == nil && f.unique {
		err = stores.CheckUnique(f.Sequence)
	}
	if errors.As(err, new(dlq.Refusal)) {
		return stores, exit.Usagef("--replica-group: %w", err)
	}
	return stores, inv.BrokerError(err)
}

// eachSpreadLetter is eachLetter for one replica group after another. Those that are unreachable are left in f.
func eachSpreadLetter(ctx context.Context, inv *invocation.Invocation, cluster, group string, f *letterFilter,
	from uint64, visit letterVisitor) error {
	c, err := inv.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	stores, err := letterStores(ctx, inv, c, cluster, group, f)
	if err != nil {
		return err
	}
	f.unreachable = stores.Unreachable
	for _, s := range stores.List {
		if f.Sequence != 0 && (f.Sequence < s.First || f.Sequence > s.Last) {
			continue
		}
		err := s.Each(ctx, from, inv.Timeout, func(l *dlq.Letter) error { return exit.OrLocal(visit(s.Client, l)) })
		if errors.Is(err, dlq.Stop) {
			return nil
		}
		if err != nil {
			return letterError(inv, err)
		}
	}
	return nil
}

func redriveSpread(ctx context.Context, inv *invocation.Invocation, cluster, group string, f *letterFilter,
	r *dlq.Redrive) (dlq.Result, error) {
	c, err := inv.Dial(ctx)
	if err != nil {
		return dlq.Result{}, err
	}
	defer c.Close()
	stores, err := letterStores(ctx, inv, c, cluster, group, f)
	if err != nil {
		return dlq.Result{}, err
	}
	f.unreachable = stores.Unreachable
	return r.RunEach(ctx, stores.List)
}

// finish returns the error that ends a dlq command after its output.
func (f *letterFilter) finish(outputErr error) error {
	return cmp.Or(outputErr, admin.Incomplete(f.unreachable))
}

package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
)

// RedriveOptions are the options of Redrive. The zero value redrives everything to the group that failed it.
type RedriveOptions struct {
	// Filter selects the dead letters. Dead letters of undecided transactions are left out, because the work that they
	// belong to may have been rolled back. To include them, select them with Filter.Sequence or Filter.Reason.
	Filter Filter
	// Limit, if not 0, is the most dead letters to redrive.
	Limit uint64
	// AllGroups also gives the messages to every other consumer of their topics, which has usually had them already.
	// Dead letters of a compacted topic then fail, because they would replace the newer values of their keys.
	AllGroups bool
	// OnlyThisGroup states the default, and cannot be combined with AllGroups.
	OnlyThisGroup bool
	// DryRun counts what would happen, and changes nothing.
	DryRun bool
	// OnWarning, if not nil, is called before a message is republished in a way that may be unexpected: out of its
	// key's order, with a tag that the group skips, or to other groups too. It is called once for each kind of warning,
	// also in a dry run.
	OnWarning func(text string)
}

// RedriveResult counts the dead letters that had not been redriven before the call.
type RedriveResult struct {
	Redriven uint64
	// Left counts those that the filter or the limit left out.
	Left uint64
	// Failed counts those that could not be republished, for example because their topic was deleted. They are kept.
	Failed uint64
	// Unknown counts the failed ones that timed out and may have been republished. Another redrive could duplicate
	// them.
	Unknown uint64
}

// Redrive republishes a consumer group's dead letters to their original topics and partitions, as new messages with
// client.Message.Redriven set. Only that group gets them, but all groups get the message of an undecided transaction.
// The dead letters stay in their topic, marked as redriven.
//
// If a message's key maps to another partition since partitions were added, the message goes to that partition. That
// needs the consume grant on the topic, and OnWarning is called if the right partition is uncertain.
//
// The broker records the progress, so a call that was interrupted can be repeated. If the program is killed, that may
// duplicate up to 256 messages. None are lost. Run one redrive per group at a time.
//
// The result is valid even with an error. If dead letters failed, the error wraps the first cause. With spread topics
// it includes a *client.ShareError for each replica group that is needed but unreachable.
func (a *Client) Redrive(ctx context.Context, group string, opts RedriveOptions) (RedriveResult, error) {
	r, err := a.redrive(ctx, group, &opts)
	if r.Failed > 0 {
		err = errors.Join(err,
			fmt.Errorf("%d dead letters failed and are kept; first error: %w", r.Failed, r.FirstFailure))
	}
	if err != nil {
		err = fmt.Errorf("redrive group %q: %w", group, err)
	}
	return RedriveResult{r.Redriven, r.Left, r.Failed, r.Unknown}, err
}

func (a *Client) redrive(ctx context.Context, group string, opts *RedriveOptions) (r dlq.Result, err error) {
	if opts.AllGroups && opts.OnlyThisGroup {
		return r, errors.New("AllGroups contradicts OnlyThisGroup: set at most one")
	}
	f := &opts.Filter
	conditions, err := f.toDLQFilter()
	if err != nil {
		return r, err
	}
	stores, err := a.deadLetterStores(ctx, group, f)
	if err != nil {
		return r, err
	}
	if err := stores.CheckUnique(f.Sequence); err != nil {
		return r, err
	}
	run := dlq.Redrive{
		Topic: client.DeadLetterTopic(group), Limit: opts.Limit, AllGroups: opts.AllGroups, Timeout: deadLetterTimeout,
		Warnings: dlq.NewWarnings(group, opts.OnWarning),
		Match:    func(l *dlq.Letter) bool { return conditions.MatchRedrive(l) && f.passesCustomMatch(l) },
	}
	if f.Sequence != 0 {
		run.Limit = 1
	}
	if opts.DryRun {
		r, err = run.Preview(ctx, stores.List, f.Sequence)
	} else {
		r, err = run.RunEach(ctx, stores.List)
	}
	return r, errors.Join(err, unreachableError(stores.Unreachable))
}

package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/dlq"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxLettersScanned bounds the work of one list request whose filter matches little.
	maxLettersScanned = 100_000
	// redriveTimeout bounds one redrive. Its progress is kept, so it can be repeated.
	redriveTimeout = 2 * time.Minute
)

func readsLetters(_, group string) (access.Need, bool) {
	return access.Need{Action: access.Read, Topic: letterTopic(group)}, true
}

// redrivesLetters is not all that a redrive needs: the client port also checks each publish to a source topic.
func redrivesLetters(_, group string) (access.Need, bool) {
	return access.Need{Action: access.Join, Topic: letterTopic(group), Group: dlq.RedriveGroup}, true
}

// LetterQuery selects dead letters.
type LetterQuery struct {
	Sequence uint64 `query:"sequence" doc:"Only the dead letter with this sequence"`
	Topic    string `query:"topic" doc:"Only messages from this topic"`
	Key      string `query:"key"`
	Reason   string `query:"reason" doc:"nack, expired, connection, rejected or undecided"`
	Since    string `query:"since" doc:"Dead-lettered at or after an RFC 3339 time, or an age such as 90m"`
	Until    string `query:"until"`
}

func (q *LetterQuery) filter(state string) (f dlq.Filter, err error) {
	f = dlq.Filter{Sequence: q.Sequence, Topic: q.Topic, State: state}
	if q.Key != "" {
		f.Key = &q.Key
	}
	if q.Reason != "" {
		if f.Reason, err = deadletter.ParseReason(q.Reason); err != nil {
			return f, invalid("%v", err)
		}
	}
	f.Since, f.Until, err = parseRange(q.Since, q.Until)
	return f, err
}

// letterBox is the state of a dead-letter topic.
type letterBox struct {
	topic      string
	last, open uint64
	// progress is that of dlq.RedriveGroup; it is zero before the first redrive.
	progress admin.GroupPartition
}

func (a *API) letterBox(ctx context.Context, group string) (letterBox, error) {
	box := letterBox{topic: letterTopic(group)}
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return box, invalid("%v", err)
	}
	snap, err := a.snapshot(ctx, coord.Query{Topics: true, Groups: true, Unsettled: true, Topic: box.topic, Group: dlq.RedriveGroup})
	if err != nil {
		return box, err
	}
	for _, t := range snap.Topics() {
		if p := t.PartitionStats[0]; t.State == "active" && p.LastSeq > 0 {
			box.last, box.open = p.LastSeq, p.LastSeq+1-p.FirstSeq
		}
	}
	for _, g := range snap.Groups() {
		if g.State != "deleting" {
			box.open, box.progress = min(box.open, g.InFlight+g.Waiting), g.Partitions[0]
		}
	}
	return box, nil
}

func (b *letterBox) redriven(seq uint64) bool {
	open := b.progress.Unsettled
	i, _ := slices.BinarySearchFunc(open, seq, func(r admin.Range, seq uint64) int { return cmp.Compare(r.Last, seq) })
	return seq <= b.progress.LastSeq && (i == len(open) || seq < open[i].First)
}

// each visits the letters from a sequence on.
func (b *letterBox) each(ctx context.Context, c *client.Client, from uint64, visit func(*dlq.Letter) error) error {
	if b.last < from {
		return nil
	}
	return dlq.Read(ctx, c, b.topic, from, requestTimeout, func(m client.StoredMessage) error {
		l, err := dlq.Decode(b.topic, m)
		if err != nil {
			return err
		}
		l.Redriven = b.redriven(l.Sequence)
		return visit(l)
	})
}

type listLettersInput struct {
	Group string `path:"group" maxLength:"255"`
	LetterQuery
	State string `query:"state" enum:"open,redriven"`
	From  uint64 `query:"from" doc:"The sequence to start at"`
	Limit int    `query:"limit" minimum:"1" maximum:"1000" default:"100"`
}

type letterPage struct {
	Letters []dlq.DeadLetter `json:"dead_letters"`
	Next    uint64           `json:"next,omitempty" doc:"Present while there may be more: the value of from for the next page"`
	Open    uint64           `json:"open" doc:"Dead letters that have not been redriven, whatever the filter"`
}

func (a *API) listLetters(ctx context.Context, c *client.Client, in *listLettersInput) (letterPage, error) {
	f, err := in.filter(in.State)
	if err != nil {
		return letterPage{}, err
	}
	box, err := a.letterBox(ctx, in.Group)
	if err != nil {
		return letterPage{}, err
	}
	out := letterPage{Letters: []dlq.DeadLetter{}, Open: box.open}
	scanned, size := 0, 0
	err = box.each(ctx, c, max(in.From, f.Sequence, 1), func(l *dlq.Letter) error {
		if f.Sequence != 0 && l.Sequence > f.Sequence {
			return dlq.Stop
		}
		if scanned++; scanned > maxLettersScanned || size >= maxPageBytes || len(out.Letters) == in.Limit {
			out.Next = l.Sequence
			return dlq.Stop
		}
		if f.Match(l) {
			out.Letters = append(out.Letters, l.JSON())
			size += sizeOf(l.Key, l.Value, l.Properties)
		}
		return nil
	})
	return out, err
}

type redriveInput struct {
	Group string `path:"group" maxLength:"255"`
	LetterQuery
	Limit  uint64 `query:"limit" doc:"Default: all"`
	DryRun bool   `query:"dry_run" doc:"Count what would happen, and change nothing"`
}

type redriveResult struct {
	Redriven uint64 `json:"redriven"`
	Left     uint64 `json:"left" doc:"Filtered out, or beyond the limit"`
	Failed   uint64 `json:"failed" doc:"Kept because they could not be republished"`
	Unknown  uint64 `json:"unknown,omitempty" doc:"Of the failed ones, those that timed out and may have been republished"`
	Error    string `json:"error,omitempty" doc:"The cause of the first failure"`
}

func (a *API) redrive(ctx context.Context, in *redriveInput) (out redriveResult, err error) {
	f, err := in.filter(dlq.StateOpen)
	if err != nil {
		return out, err
	}
	if f.Sequence != 0 {
		in.Limit = 1
	}
	var r dlq.Result
	if in.DryRun {
		r, err = connected(a, a.previewRedrive)(ctx, &redrivePlan{in.Group, f, in.Limit})
	} else {
		r, err = a.runRedrive(ctx, &redrivePlan{in.Group, f, in.Limit})
	}
	out = redriveResult{Redriven: r.Redriven, Left: r.Left, Failed: r.Failed, Unknown: r.Unknown}
	if r.FirstFailure != nil {
		out.Error = r.FirstFailure.Error()
	}
	return out, err
}

type redrivePlan struct {
	group string
	dlq.Filter
	limit uint64
}

func (a *API) runRedrive(ctx context.Context, plan *redrivePlan) (dlq.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, redriveTimeout)
	defer cancel()
	run := dlq.Redrive{
		Topic: letterTopic(plan.group), Match: plan.MatchRedrive, Limit: plan.limit, Timeout: requestTimeout, PublishTimeout: requestTimeout,
		Backlog: func(ctx context.Context) (last, open uint64, err error) {
			box, err := a.letterBox(ctx, plan.group)
			return box.last, box.open, err
		},
	}
	r, err := run.Run(ctx, a.dial)
	if err != nil {
		err = fmt.Errorf("the redrive stopped after %d messages; repeat it to continue, unless another one is running: %w", r.Redriven, err)
	}
	return r, err
}

func (a *API) previewRedrive(ctx context.Context, c *client.Client, plan *redrivePlan) (r dlq.Result, err error) {
	box, err := a.letterBox(ctx, plan.group)
	if err != nil {
		return r, err
	}
	origins := dlq.Origins{Client: c}
	err = box.each(ctx, c, max(plan.Sequence, box.progress.AckFloor+1), func(l *dlq.Letter) error {
		if !plan.MatchRedrive(l) {
			return nil
		}
		switch err := origins.Check(ctx, l); {
		case errors.As(err, new(dlq.Refusal)), errors.Is(err, protocol.CodeAccessDenied):
			r.Failed, r.FirstFailure = r.Failed+1, cmp.Or(r.FirstFailure, err)
		case err != nil:
			return err
		default:
			r.Redriven++
		}
		if r.Redriven+r.Failed == plan.limit {
			return dlq.Stop
		}
		return nil
	})
	r.Left = box.open - min(box.open, r.Redriven+r.Failed)
	return r, err
}

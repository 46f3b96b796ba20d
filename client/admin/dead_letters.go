package admin

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/internal/clientkit/spread"
	"github.com/mortarmq/mortarmq/protocol"
)

// deadLetterTimeout bounds each request about dead letters, and each wait for the next dead letter.
const deadLetterTimeout = 30 * time.Second

// DeadLetter is a message that a consumer group could not process.
type DeadLetter struct {
	// Sequence is the position in the group's dead-letter topic. Once there are spread topics, each replica group has
	// its own sequences, and ReplicaGroup names the one that holds the dead letter.
	Sequence     uint64
	ReplicaGroup string

	// Topic, Partition and SourceSequence locate the original message. SourceSequence is 0 for ReasonUndecided.
	Topic          string
	Partition      uint16
	SourceSequence uint64
	// Key, Value and Properties are those of the original message. Dead letters that were fetched together share about
	// 1 MiB of memory, so copy what you keep for long.
	Key, Value []byte
	Properties client.Properties
	// StoredAt is when the original message was stored, and DeadLetteredAt when it became a dead letter.
	StoredAt, DeadLetteredAt time.Time

	Reason Reason
	// Attempts counts the failed deliveries, or the checks of an undecided transaction.
	Attempts int
	// Error is the text of the last error that a consumer reported, if any.
	Error string
	// ByOperator reports that DeadLetterNow made the message a dead letter. The broker records that from feature level
	// 6 on.
	ByOperator bool
	// Redriven reports that the message has been republished.
	Redriven bool
}

// Reason says why a message became a dead letter.
type Reason string

// The values of DeadLetter.Reason.
const (
	ReasonNack       Reason = "nack"       // the last attempt failed
	ReasonExpired    Reason = "expired"    // the lease of the last attempt expired
	ReasonConnection Reason = "connection" // the connection was lost during the last attempt
	ReasonRejected   Reason = "rejected"   // a consumer rejected the message
	ReasonUndecided  Reason = "undecided"  // no producer decided the message's transaction
)

func deadLetterOf(l *dlq.Letter) DeadLetter {
	e := &l.Envelope
	return DeadLetter{
		Sequence: l.Sequence, ReplicaGroup: l.ReplicaGroup,
		Topic: string(e.Topic), Partition: l.Partition(), SourceSequence: e.Sequence,
		Key: l.Key, Value: l.Value, Properties: l.Properties,
		StoredAt: time.UnixMilli(int64(e.PublishedMs)), DeadLetteredAt: time.UnixMilli(int64(e.EndedMs)),
		Reason: Reason(e.Reason.String()), Attempts: int(e.Attempts), Error: l.Error, Redriven: l.Redriven,
		ByOperator: l.ByOperator,
	}
}

// Filter selects the dead letters that meet all of its conditions. The zero value selects all.
type Filter struct {
	// Sequence, ReplicaGroup, Topic, Key and Reason are compared with the fields of DeadLetter. A Key that is empty but
	// not nil selects messages without a key.
	Sequence     uint64
	ReplicaGroup string
	Topic        string
	Key          []byte
	Reason       Reason
	// Since and Until select by DeadLetteredAt. Until is exclusive.
	Since, Until time.Time
	// NotRedriven leaves out the dead letters that have been redriven. Redrive always does.
	NotRedriven bool
	// Match is a condition of your own. It is called last, for one dead letter at a time.
	Match func(DeadLetter) bool
}

// toDLQFilter returns the part of f that package dlq evaluates.
func (f *Filter) toDLQFilter() (*dlq.Filter, error) {
	c := &dlq.Filter{Sequence: f.Sequence, Topic: f.Topic, Since: f.Since, Until: f.Until}
	if f.Key != nil {
		c.Key = new(string(f.Key))
	}
	if f.NotRedriven {
		c.State = dlq.StateOpen
	}
	return c, c.SetReason(string(f.Reason))
}

func (f *Filter) passesCustomMatch(l *dlq.Letter) bool {
	return f.Match == nil || f.Match(deadLetterOf(l))
}

// DeadLetters yields the dead letters that a consumer group has now, oldest first, or ends with an error. It changes
// nothing. Groups of the same name share their dead letters across topics. An unknown group has none.
//
// With spread topics it reads one replica group after another, and ends with a *client.ShareError for each that it
// needs but cannot reach.
func (a *Client) DeadLetters(ctx context.Context, group string, filter Filter) iter.Seq2[DeadLetter, error] {
	return func(yield func(DeadLetter, error) bool) {
		err := a.eachDeadLetter(ctx, group, &filter, func(l DeadLetter) bool { return yield(l, nil) })
		if err != nil {
			yield(DeadLetter{}, fmt.Errorf("dead letters of group %q: %w", group, err))
		}
	}
}

// eachDeadLetter calls visit for each dead letter that f selects. It returns nil as soon as visit returns false.
func (a *Client) eachDeadLetter(ctx context.Context, group string, f *Filter, visit func(DeadLetter) bool) error {
	conditions, err := f.toDLQFilter()
	if err != nil {
		return err
	}
	stores, err := a.deadLetterStores(ctx, group, f)
	if err != nil {
		return err
	}
	for _, s := range stores.List {
		stopped := false
		err := s.Each(ctx, max(f.Sequence, 1), deadLetterTimeout, func(l *dlq.Letter) error {
			stopped = conditions.Match(l) && f.passesCustomMatch(l) && !visit(deadLetterOf(l))
			if stopped || f.Sequence != 0 {
				return dlq.Stop
			}
			return nil
		})
		if stopped {
			return nil
		}
		if err != nil && !errors.Is(err, dlq.Stop) {
			return err
		}
	}
	return unreachableError(stores.Unreachable)
}

// deadLetterStores finds a group's dead-letter topic in the replica groups that f selects.
func (a *Client) deadLetterStores(ctx context.Context, group string, f *Filter) (dlq.Stores, error) {
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return dlq.Stores{}, err
	}
	topic := client.DeadLetterTopic(group)
	q := dlq.Query(topic)
	q.Routes = true
	home, err := spread.Ask(ctx, a.c, q)
	switch {
	case err != nil:
		return dlq.Stores{}, err
	case len(home.ReplicaGroups) > 0:
		all := spread.Collect(ctx, a.c, home, q, replicaGroupTimeout)
		if err := ctx.Err(); err != nil {
			return dlq.Stores{}, err
		}
		return dlq.SpreadStores(ctx, a.c, topic, all, f.ReplicaGroup, f.Topic)
	case len(home.Topics) == 0: // statistics omit a topic that the user may not see, without saying so
		if _, err := a.c.Lookup(ctx, topic); err != nil && !errors.Is(err, client.ErrUnknownTopic) {
			return dlq.Stores{}, err
		}
	}
	if f.ReplicaGroup != "" {
		return dlq.Stores{}, errors.New("the filter has a ReplicaGroup, but there are no spread topics: omit it")
	}
	return dlq.Stores{List: []*dlq.Store{dlq.NewStore(a.c, topic, home)}}, nil
}

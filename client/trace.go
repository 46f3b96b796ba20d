package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// TraceState is the state of a message in a consumer group: one of TraceWaiting, TraceInFlight and so on.
type TraceState = protocol.TraceState

// ErrNoSuchMessage reports that a partition has never had a message with the sequence.
var ErrNoSuchMessage = errors.New("no such message")

// TraceOptions are the options of Trace.
type TraceOptions struct {
	// Group is the only group to report. Empty means all groups of the topic.
	Group string
}

// MessageTrace says what the consumer groups have done with a message.
type MessageTrace struct {
	// StoredAt is the broker's time of the publish, and DueAt when its delay expires, if it has one. Both are zero if
	// Removed.
	StoredAt, DueAt time.Time
	// Removed reports that the message can no longer be read. Compacted says that a later message with its key has
	// replaced it, and Aborted that its transaction was aborted. If neither is set, retention has removed it.
	Removed, Compacted, Aborted bool
	// Cancelled reports that Cancel has withdrawn the message. It can still be read.
	Cancelled bool
	// Groups is ordered by name. A broadcast group has an element for each member. Omitted counts those beyond
	// protocol.MaxTraceGroups.
	Groups  []GroupTrace
	Omitted int
}

// GroupTrace is the state of a message in one group.
type GroupTrace struct {
	Group string
	State TraceState
	// Member is the id of the member that holds the message or, in a broadcast group, of the member that this element
	// describes. Otherwise it is 0. Addr is the address from which that member is connected.
	Member uint64
	Addr   string
	// Failures counts the failed attempts, and LastFailure is nack, expired, connection or rejected. The broker forgets
	// both when the message is finished, unless it has a dead letter.
	Failures    int
	LastFailure string
	// At is when the delay or the lease expires, the retry is due, or the dead letter was written. It is zero if none
	// applies.
	At time.Time
	// DeadLetter is the message's sequence in the group's dead-letter topic, or 0 if it was not found there. On a
	// spread topic, that is the dead-letter topic of the message's replica group.
	DeadLetter uint64
	// Paused reports that the group is paused, and Excluded that its current tag filter does not match the message.
	Paused, Excluded bool
	// Inferred reports that State is right only if the group had its current tag filter when it reached the message.
	Inferred bool
	// Error is the last reason that a consumer gave for a failure (NackOptions.Error). The broker keeps it for as long
	// as it keeps Failures, and shows it only to users who may read the topic.
	Error string
	// Behind reports that the message waits for an earlier one of its key.
	Behind bool
	// Redriven reports that the message's dead letter has been redriven. For a message of a dead-letter topic, the
	// group protocol.RedriveGroup reports that.
	Redriven bool
	// ForOthers reports that the message was redriven for another group only, and TooOld that it is now beyond the
	// group's maximum age.
	ForOthers, TooOld bool
}

// Trace reports the state of one message in each consumer group of its topic, all at the same moment. In a cluster it
// needs the leader.
//
// The error is ErrNoSuchMessage for a sequence beyond the end of the partition or in a gap of an import, and
// ErrUnknownGroup if the group does not exist.
func (c *Client) Trace(ctx context.Context, topic string, partition uint16, sequence uint64, opts TraceOptions) (MessageTrace, error) {
	r, err := c.trace(ctx, topic, &protocol.Trace{Incarnation: protocol.UnknownIncarnation, Partition: partition, Sequence: sequence, Group: []byte(opts.Group)})
	if err != nil {
		return MessageTrace{}, fmt.Errorf("trace in %q: %w", topic, err)
	}
	t := MessageTrace{StoredAt: optionalTime(int64(r.StoredAtMs)), Removed: r.StoredAtMs == 0, Omitted: int(r.Omitted)}
	t.Compacted, t.Aborted = r.Cause == protocol.TraceCompacted, r.Cause == protocol.TraceAborted
	t.Cancelled = r.Cause == protocol.TraceCancelled
	if r.DelayMs > 0 {
		t.DueAt = t.StoredAt.Add(time.Duration(r.DelayMs) * time.Millisecond)
	}
	for _, g := range r.Groups {
		t.Groups = append(t.Groups, GroupTrace{
			Group: string(g.Name), State: g.State, Member: g.Member, Addr: string(g.Addr),
			Failures: int(g.Failures), LastFailure: g.LastFailure.String(), At: optionalTime(int64(g.AtMs)), DeadLetter: g.DeadLetter,
			Paused: g.Flags&protocol.TraceFlagPaused != 0, Excluded: g.Flags&protocol.TraceFlagExcluded != 0, Inferred: g.Flags&protocol.TraceFlagInferred != 0,
			Error: string(g.Error), Behind: g.Flags&protocol.TraceFlagBehind != 0,
			Redriven:  g.Flags&protocol.TraceFlagRedriven != 0,
			ForOthers: g.Flags&protocol.TraceFlagForOthers != 0, TooOld: g.Flags&protocol.TraceFlagTooOld != 0,
		})
	}
	return t, nil
}

func (c *Client) trace(ctx context.Context, topic string, m *protocol.Trace) (r protocol.TraceResult, err error) {
	switch {
	case m.Sequence == 0:
		return r, invalidSearchError("sequences begin with 1")
	case len(m.Group) > protocol.MaxGroupLen:
		return r, invalidSearchError("the group's name has %d bytes; the limit is %d",
			len(m.Group), protocol.MaxGroupLen)
	}
	var t Topic
	route, err := c.runPlainOrGetReadRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, err = c.lookUpLocal(ctx, topic)
		return err
	})
	switch {
	case err != nil:
		return r, err
	case route == nil:
		return c.traceLocal(ctx, t, m, 0)
	}
	i, _, ok := route.Locate(int(m.Partition))
	if !ok {
		return r, checkPartitions([]uint16{m.Partition}, route.Partitions())
	}
	share, err := c.ShareClient(route.Shares[i])
	if err == nil {
		t, err = share.lookUpLocal(ctx, topic)
	}
	if err == nil {
		r, err = share.traceLocal(ctx, t, m, uint16(route.FirstPartition(i)))
	}
	if err != nil {
		return r, &ShareError{Group: route.Shares[i].Group, Err: err}
	}
	return r, nil
}

// traceLocal traces a message of topic t in the Client's own replica group. m.Partition is a global partition number,
// and first is the global number of t's partition 0.
func (c *Client) traceLocal(ctx context.Context, t Topic, m *protocol.Trace, first uint16) (r protocol.TraceResult, err error) {
	m.TopicID, m.Partition = uint32(t.ID), m.Partition-first
	if err := checkPartitions([]uint16{m.Partition}, int(t.Partitions)); err != nil {
		return r, err
	}
	m.Cause, m.Errors = true, true
	result, err := c.link.Call(ctx, m.AppendFrame(nil))
	if errors.Is(err, protocol.CodeUnknownMessage) {
		return r, fmt.Errorf("%w: %w", ErrNoSuchMessage, err)
	}
	if err == nil {
		err = r.Decode(result)
	}
	if err == nil && m.Sequence > r.Last {
		err = fmt.Errorf("%w: partition %d ends at sequence %d", ErrNoSuchMessage, first+m.Partition, r.Last)
	}
	return r, err
}

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// WaitingMessage is a message that has failed in a consumer group, and waits for its next attempt.
type WaitingMessage struct {
	Partition uint16
	Sequence  uint64
	// Failures counts its failed attempts, and LastFailure says how the last one ended.
	Failures    int
	LastFailure Reason
	// DueAt is the time of the next attempt. It is zero if the message is due and only lacks a consumer.
	DueAt time.Time
	// BlocksOthers reports that later messages of its key, or of its partition in an ordered group, wait for it. After
	// a restart or a change of leader, messages that block a key are recognized only once the group has a consumer.
	BlocksOthers bool
	// Error is the last reason that a consumer gave. It is empty unless the user may read the topic.
	Error string
}

// RetriesOptions are the options of Retries.
type RetriesOptions struct {
	// FromPartition and From are the position at which the page begins. OnePartition leaves out all other partitions.
	FromPartition uint16
	From          uint64
	OnePartition  bool
	// Limit is the most messages to return, up to 1,000, which is also the default.
	Limit int
}

func (o RetriesOptions) toRequest() (m protocol.Retries, err error) {
	if o.Limit < 0 || o.Limit > protocol.MaxListedRetries {
		return m, fmt.Errorf("the limit %d is outside 0..%d", o.Limit, protocol.MaxListedRetries)
	}
	m.Partition, m.Sequence, m.Limit = o.FromPartition, o.From, uint16(cmp.Or(o.Limit, protocol.MaxListedRetries))
	if !o.OnePartition {
		m.Flags = protocol.RetriesAllPartitions
	}
	return m, nil
}

// RetryPage is one page of the list of messages that wait for a retry.
type RetryPage struct {
	// Retries is ordered by partition and sequence.
	Retries []WaitingMessage
	// Total counts all waiting messages, including those on other pages. InFlight counts the messages that have failed
	// before and that a consumer is processing now. Those are not listed.
	Total, InFlight uint64
	// Next has the options for the next page, or is nil after the last.
	Next *RetriesOptions
}

// Retries lists the messages of a consumer group that wait for a retry. Broadcast groups are refused. With a spread
// topic, the page is valid even with an error, which has a *client.ShareError for each replica group that is missing.
func (a *Client) Retries(ctx context.Context, topic, group string, opts RetriesOptions) (page RetryPage, err error) {
	m, err := opts.toRequest()
	if err != nil {
		return page, fmt.Errorf("list retries: %w", err)
	}
	m.Flags |= protocol.RetriesErrors
	r, err := a.c.Retries(ctx, topic, group, m)
	if err != nil {
		err = fmt.Errorf("list the retries of group %q of topic %q: %w", group, topic, err)
	}
	page = RetryPage{Total: r.Messages, InFlight: r.InFlight}
	for _, w := range r.List {
		page.Retries = append(page.Retries, waitingMessageOf(w))
		opts.FromPartition, opts.From = w.Partition, w.Sequence+1
	}
	if r.More {
		page.Next = &opts
	}
	return page, err
}

func waitingMessageOf(w protocol.WaitingRetry) WaitingMessage {
	r := WaitingMessage{
		Partition: w.Partition, Sequence: w.Sequence, Failures: int(w.Failures),
		LastFailure: Reason(w.LastFailure.String()), BlocksOthers: w.Flags&protocol.RetryFlagBlocks != 0,
		Error: string(w.Error),
	}
	if w.DueMs != 0 {
		r.DueAt = time.UnixMilli(int64(w.DueMs))
	}
	return r
}

// Selection names the messages for RetryNow and DeadLetterNow. See OneMessage, AllWaiting and AllWaitingIn. The zero
// value is refused.
type Selection struct {
	partition    uint16
	sequence     uint64
	retriesFlags uint8
}

// OneMessage selects a message by its position. Sequences begin with 1.
func OneMessage(partition uint16, sequence uint64) Selection {
	return Selection{partition: partition, sequence: sequence}
}

// AllWaiting selects every message that waits for a retry.
func AllWaiting() Selection {
	return Selection{retriesFlags: protocol.RetriesAllMessages | protocol.RetriesAllPartitions}
}

// AllWaitingIn selects every message of a partition that waits for a retry.
func AllWaitingIn(partition uint16) Selection {
	return Selection{partition: partition, retriesFlags: protocol.RetriesAllMessages}
}

// RetryNowOptions are the options of RetryNow.
type RetryNowOptions struct {
	// DryRun counts the messages, and changes nothing.
	DryRun bool
}

// DeadLetterNowOptions are the options of DeadLetterNow.
type DeadLetterNowOptions struct {
	// DryRun counts the messages, and changes nothing.
	DryRun bool
	// Force also takes the message of OneMessage from a consumer that has it. Its handler is not stopped, so it may
	// still be running when the next message of its key starts.
	Force bool
}

// Intervention is the result of RetryNow and DeadLetterNow.
type Intervention struct {
	// Messages counts those that were made due or dead-lettered, or would be in a dry run.
	Messages uint64
	// InFlight counts the messages that AllWaiting or AllWaitingIn has left alone, because they have failed before but
	// are with a consumer now.
	InFlight uint64
	// Taken reports that Force has taken the message from a consumer.
	Taken bool
}

// RetryNow ends the wait of failed messages, so that the consumer group gets them at once and in their key's order.
// They keep their count of failed attempts. When it returns without an error, that is durable.
//
// For OneMessage, the error is client.ErrMessageInFlight or client.ErrMessageNotRetrying if the message is not waiting
// for a retry. After a lost connection, this call's own first attempt may have caused that state.
//
// It needs feature level 5 and the admin grant. Broadcast groups are refused. With a spread topic, the result is valid
// even with an error, which has a *client.ShareError for each replica group that failed.
func (a *Client) RetryNow(
	ctx context.Context, topic, group string, which Selection, opts RetryNowOptions,
) (Intervention, error) {
	r, err := a.sendRetryAction(ctx, topic, group, protocol.RetriesRetry, which, DeadLetterNowOptions{DryRun: opts.DryRun})
	if err != nil {
		err = fmt.Errorf("retry in group %q of topic %q: %w", group, topic, err)
	}
	return r, err
}

// DeadLetterNow is like RetryNow, but dead-letters the messages, so that later messages of their keys can be delivered.
// The dead letters have ReasonRejected and the messages' last errors. The call waits until the first 1,000 dead letters
// are stored; the others are stored later, even after a crash. The error protocol.CodeDLQUnavailable also means that
// the messages will not be retried, and the broker stores their dead letters as soon as it can.
func (a *Client) DeadLetterNow(
	ctx context.Context, topic, group string, which Selection, opts DeadLetterNowOptions,
) (Intervention, error) {
	r, err := a.sendRetryAction(ctx, topic, group, protocol.RetriesDeadLetter, which, opts)
	if err != nil {
		err = fmt.Errorf("dead-letter in group %q of topic %q: %w", group, topic, err)
	}
	return r, err
}

func (a *Client) sendRetryAction(
	ctx context.Context, topic, group string, action protocol.RetriesAction, which Selection, opts DeadLetterNowOptions,
) (Intervention, error) {
	m := protocol.Retries{
		Action: action, Partition: which.partition, Sequence: which.sequence, Flags: which.retriesFlags,
	}
	switch all := m.Has(protocol.RetriesAllMessages); {
	case !all && m.Sequence == 0:
		return Intervention{}, errors.New("no message is selected: sequences begin with 1")
	case all && opts.Force:
		return Intervention{}, errors.New("option Force applies to one message only")
	case opts.Force:
		m.Flags |= protocol.RetriesForce
	}
	if opts.DryRun {
		m.Flags |= protocol.RetriesDryRun
	}
	r, err := a.c.Retries(ctx, topic, group, m)
	return Intervention{Messages: r.Messages, InFlight: r.InFlight, Taken: r.Taken}, err
}

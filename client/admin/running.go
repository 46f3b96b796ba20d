package admin

import (
	"context"
	"fmt"
	"time"
)

// RunningMessage is a message that a consumer has, including one that it has prefetched.
type RunningMessage struct {
	Partition uint16
	Sequence  uint64
	// Attempt counts from 1.
	Attempt int
	// Member is the id of the member that has the message, and Client is the name of its program. Both are zero if the
	// member has left while the lease continues.
	Member uint64
	Client string
	// LeaseUntil is when the attempt fails, unless the consumer renews its lease.
	LeaseUntil time.Time
}

// RunningOptions are the options of Running.
type RunningOptions = RetriesOptions

// RunningPage is one page of the list of messages that consumers have.
type RunningPage struct {
	// Running is ordered by partition and sequence.
	Running []RunningMessage
	// Total counts all running messages, including those on other pages.
	Total uint64
	// Next has the options for the next page, or is nil after the last.
	Next *RunningOptions
}

// Running lists the messages that the members of a consumer group have. It treats broadcast groups and spread topics
// as Retries does.
func (a *Client) Running(ctx context.Context, topic, group string, opts RunningOptions) (page RunningPage, err error) {
	m, err := opts.toRequest()
	if err != nil {
		return page, fmt.Errorf("list running messages: %w", err)
	}
	r, err := a.c.Running(ctx, topic, group, m)
	if err != nil {
		err = fmt.Errorf("list the running messages of group %q of topic %q: %w", group, topic, err)
	}
	page.Total = r.Messages
	for _, m := range r.List {
		page.Running = append(page.Running, RunningMessage{
			Partition: m.Partition, Sequence: m.Sequence, Attempt: int(m.Attempt),
			Member: m.Member, Client: m.Client, LeaseUntil: time.UnixMilli(int64(m.LeaseUntilMs)),
		})
		opts.FromPartition, opts.From = m.Partition, m.Sequence+1
	}
	if r.More {
		page.Next = &opts
	}
	return page, err
}

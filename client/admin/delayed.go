package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	defaultDelayedLimit = 100
	// maxUnfinishedDelayedScans is how often a call of Delayed continues in a partition after the broker has reached its
	// limit on the work for one request.
	maxUnfinishedDelayedScans = 8
)

// DelayedMessage is a message that a consumer group will get when it is due.
type DelayedMessage struct {
	Partition uint16
	Sequence  uint64
	DueAt     time.Time
	// ID is empty if the message has none.
	ID string
	// Value is cut to DelayedOptions.ValueBytes. ValueSize is its whole length.
	Key, Value []byte
	ValueSize  int
}

// DelayedOptions are the options of Delayed.
type DelayedOptions struct {
	// FromPartition and From are the position at which the page begins. OnePartition leaves out later partitions.
	FromPartition uint16
	From          uint64
	OnePartition  bool
	// Limit is the most messages on a page: 100 if it is 0, and at most 1,000.
	Limit int
	// Match, unless it is empty, selects the messages that have exactly this id or key. It has at most 255 bytes.
	Match string
	// ValueBytes is the length to which values are cut: 64 KiB if it is 0, and at most that.
	ValueBytes int
}

// DelayedPage is one page of the list of delayed messages.
type DelayedPage struct {
	// Delayed is ordered by partition and sequence.
	Delayed []DelayedMessage
	// Next has the options for the next page, or is nil after the last. A page reads a bounded amount, so it may be
	// short or empty although others follow.
	Next *DelayedOptions
}

// Delayed lists the messages of a consumer group that are not due yet. It leaves out those that are cancelled, and
// those that the group has skipped or will filter out. Client.Cancel takes a message's position and id.
//
// It needs the consume grant, and the grant to describe the group. After an error, the page has the messages that were
// listed before it.
func (a *Client) Delayed(ctx context.Context, topic, group string, opts DelayedOptions) (page DelayedPage, err error) {
	if err := opts.validate(group); err != nil {
		return page, fmt.Errorf("list delayed messages: %w", err)
	}
	limit, size, unfinishedScans := cmp.Or(opts.Limit, defaultDelayedLimit), 0, 0
	for len(page.Delayed) < limit && size < protocol.MaxDelayedResultBytes &&
		unfinishedScans < maxUnfinishedDelayedScans {
		r, partitions, err := client.Internal.ListDelayed(ctx, a.c, topic, protocol.Delayed{
			Partition: opts.FromPartition, From: opts.From, Limit: uint16(limit - len(page.Delayed)),
			ValueBytes: uint32(cmp.Or(opts.ValueBytes, protocol.MaxDelayedValueBytes)),
			Match:      []byte(opts.Match), Group: []byte(group),
		})
		if err != nil {
			return page, fmt.Errorf("list the delayed messages of group %q of topic %q: %w", group, topic, err)
		}
		for _, m := range r.List {
			page.Delayed = append(page.Delayed, DelayedMessage{
				Partition: opts.FromPartition, Sequence: m.Sequence, DueAt: time.UnixMilli(int64(m.DueMs)),
				ID: string(m.ID), Key: m.Key, Value: m.Value, ValueSize: int(m.ValueSize),
			})
			size += len(m.ID) + len(m.Key) + len(m.Value)
		}
		switch {
		case r.Next != 0:
			opts.From = r.Next
			unfinishedScans++
		case opts.OnePartition || opts.FromPartition+1 >= partitions:
			return page, nil
		default:
			opts.FromPartition, opts.From = opts.FromPartition+1, 1
		}
	}
	page.Next = &opts
	return page, nil
}

func (o *DelayedOptions) validate(group string) error {
	switch {
	case o.Limit < 0 || o.Limit > protocol.MaxListedDelayed:
		return fmt.Errorf("%w: the limit is %d: use 1 to %d", client.ErrInvalidSearch, o.Limit, protocol.MaxListedDelayed)
	case o.ValueBytes < 0 || o.ValueBytes > protocol.MaxDelayedValueBytes:
		return fmt.Errorf("%w: values are to be cut to %d bytes: use 1 to %d",
			client.ErrInvalidSearch, o.ValueBytes, protocol.MaxDelayedValueBytes)
	case len(o.Match) > math.MaxUint8:
		return fmt.Errorf("%w: the id or key has %d bytes; the limit is %d",
			client.ErrInvalidSearch, len(o.Match), math.MaxUint8)
	}
	return protocol.ValidateGroup([]byte(group))
}

package messages

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/clientkit/cancelled"
	"github.com/mortarmq/mortarmq/protocol"
)

// openReader opens the Reader for a sub without a group.
func openReader(ctx context.Context, inv *invocation.Invocation, c *client.Client,
	o *subOptions) (*client.Reader, error) {
	ctx, cancel := inv.RequestContext(ctx)
	defer cancel()
	opts := client.ReaderOptions{From: o.start, StopAtEnd: o.exitEmpty}
	if o.partition >= 0 {
		opts.Partitions = []uint16{uint16(o.partition)}
	}
	r, err := c.NewReader(ctx, o.topic, opts)
	switch {
	case errors.Is(err, client.ErrUnknownTopic):
		return nil, nothingToRead(o.topic)
	case errors.Is(err, protocol.CodeUnknownPartition):
		return nil, exit.Usagef("--partition: %w", err)
	}
	return r, inv.BrokerError(err)
}

// peek prints messages without a group. Like a group, it withholds a delayed message until it is due.
func peek(ctx context.Context, inv *invocation.Invocation, c *client.Client, r *client.Reader, o *subOptions,
	out *printer) error {
	if seq, ok := o.start.Sequence(); ok &&
		!slices.ContainsFunc(r.Ranges(), func(p client.PartitionRange) bool { return p.Last+1 >= seq }) {
		return beyondEnd("from", seq)
	}
	if !o.exitEmpty && o.count == 0 {
		inv.Hint("reading topic %q without a group; press Ctrl-C to stop", o.topic)
	}
	due := dueReader{source: r, limit: maxWithheld, beforeWait: out.flush, note: inv.Note}
	set := cancelled.Of(r)
	defer set.Close()
	if !o.includeCancelled {
		due.isCancelled = set.Has
	}
	if o.last > 0 {
		var err error
		due.source, err = withLast(ctx, inv, c, r, o, due.skips)
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	for n := uint64(0); o.count == 0 || n < o.count; n++ {
		m, err := due.next(ctx)
		if err == nil && o.includeCancelled {
			m.Cancelled, err = set.Has(ctx, m.Partition, m.Sequence)
		}
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			break
		}
		if err == nil {
			err = out.print(received{m, o.topic, 1})
		}
		if err != nil {
			return cmp.Or(out.flush(), inv.BrokerError(err))
		}
	}
	return out.flush()
}

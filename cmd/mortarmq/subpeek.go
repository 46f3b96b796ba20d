package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// openReader opens the Reader for a sub without a group.
func (a *app) openReader(ctx context.Context, c *client.Client, o *subOptions) (*client.Reader, error) {
	ctx, cancel := a.requestContext(ctx)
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
		return nil, usagef("--partition: %w", err)
	}
	return r, a.brokerError(err)
}

// peek prints messages without a group. Like a group, it withholds a delayed message until it is due.
func (a *app) peek(ctx context.Context, r *client.Reader, o *subOptions, out *printer) error {
	if seq, ok := o.start.Sequence(); ok && !slices.ContainsFunc(r.Ranges(), func(p client.PartitionRange) bool { return p.Last+1 >= seq }) {
		return beyondEnd("from", seq)
	}
	if !o.exitEmpty && o.count == 0 {
		a.hint("reading topic %q without a group; press Ctrl-C to stop", o.topic)
	}
	due := dueReader{source: r, limit: maxWithheld, beforeWait: out.flush, note: a.note}
	for n := uint64(0); o.count == 0 || n < o.count; n++ {
		m, err := due.next(ctx)
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			break
		}
		if err == nil {
			err = out.print(received{m, o.topic, 1})
		}
		if err != nil {
			return cmp.Or(out.flush(), a.brokerError(err))
		}
	}
	return out.flush()
}

package kafkaimport

import (
	"context"
	"errors"
)

// reader returns the committed messages of one partition in order. It holds one response and one decoded batch.
type reader struct {
	cluster *cluster
	retry   retrier
	at      cursor
	end     int64
	// removedTo is above 0 if the offsets before it were removed before the reader got to them.
	removedTo int64

	located  bool
	node     int32
	current  fetched
	messages []message
}

func newReader(c *cluster, retry retrier, p partition, from, end int64) *reader {
	return &reader{cluster: c, retry: retry, at: cursor{p, anyEpoch, from}, end: end}
}

// next returns nil at the end.
func (r *reader) next(ctx context.Context) (*message, error) {
	for len(r.messages) == 0 {
		switch {
		case len(r.current.batches) > 0:
			b := r.current.batches[0]
			r.current.batches = r.current.batches[1:]
			list, err := b.messages(r.current.from)
			if err != nil {
				return nil, r.cluster.corrupt(r.at.partition, b.first(), err)
			}
			r.messages = list
		case r.at.offset >= r.end:
			return nil, nil
		default:
			if err := r.retry.do(ctx, func() error { return r.fill(ctx) }); err != nil {
				return nil, err
			}
		}
	}
	m := &r.messages[0]
	if m.offset >= r.end {
		return nil, nil
	}
	r.messages = r.messages[1:]
	return m, nil
}

func (r *reader) fill(ctx context.Context) (err error) {
	if !r.located {
		r.node, err = r.cluster.locate(ctx, r.at.partition)
		if err != nil {
			return err
		}
	}
	got, err := r.cluster.fetch(ctx, r.node, []cursor{r.at})
	r.located = err == nil
	if errors.Is(err, errOutOfRange) {
		starts, listErr := r.cluster.offsets(ctx, []partition{r.at.partition}, earliestOffset, readUncommitted)
		if start := starts[r.at.partition]; listErr == nil && start > r.at.offset {
			r.at.offset, r.removedTo = start, start
			return nil
		}
	}
	if err != nil || len(got) == 0 {
		return err
	}
	r.current, r.at.offset = got[0], got[0].next
	return nil
}

// each calls visit for the remaining messages, until it fails.
func (r *reader) each(ctx context.Context, visit func(*message) error) error {
	for {
		m, err := r.next(ctx)
		if m == nil {
			return err
		}
		if err := visit(m); err != nil {
			return err
		}
	}
}

package messages

import (
	"bytes"
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/parse"
)

// pacedBatch is how much of --rate is sent together. A round trip for each message could not reach a high rate.
const pacedBatch = 10 * time.Millisecond

var errSharedID = exit.Usagef(`--id with --dedup takes one message, because all others would be dropped as its ` +
	`duplicates: omit --id, and give each line its own "id" with --format json`)

// parseDedup sets o.window from --dedup.
func (o *pubOptions) parseDedup() (err error) {
	if o.dedup == "" {
		return nil
	}
	o.window, err = parse.Duration(o.dedup)
	switch {
	case err != nil || o.window < client.MinDedupWindow || o.window > client.MaxDedupWindow:
		return exit.Usagef("--dedup is %q: use a duration from 1s to 7d, such as 10m", o.dedup)
	case o.properties.id == "" && o.format != "json":
		return exit.Usagef(`--dedup needs an id: use --id, or --format json with an "id" on each line`)
	case o.compression != client.CompressionNone:
		return exit.Usagef("--dedup stores each message by itself, uncompressed: omit --compression")
	}
	return nil
}

// oncePublishing is a run of pub --dedup.
type oncePublishing struct {
	*publishing
	client     *client.Client
	opts       client.OnceOptions
	duplicates atomic.Uint64
}

// publishAllOnce is publishAll with --dedup.
func publishAllOnce(ctx context.Context, inv *invocation.Invocation, c *client.Client, o *pubOptions,
	in *pubInput) error {
	r := &oncePublishing{
		publishing: &publishing{o: o, start: time.Now()}, client: c,
		opts: client.OnceOptions{Window: o.window, Murmur2: o.murmur2, Route: o.route()},
	}
	send := r.sendAll
	if o.properties.id != "" {
		send = r.sendSole
	}
	stopProgress := r.showProgress(inv)
	err := sendUntil(ctx, in, send)
	stopProgress()
	row := r.summary()
	row.Duplicates = new(r.duplicates.Load())
	if *row.Duplicates > 0 && !inv.JSON {
		inv.Note("%s acknowledged, but not stored again", cli.Count(int(*row.Duplicates), "duplicate"))
	}
	return r.report(inv, row, err)
}

// sendSole publishes the message of --id, once it is known to be the only one.
func (r *oncePublishing) sendSole(ctx context.Context, in *pubInput) error {
	var sole []client.Record
	err := r.sendEach(ctx, in, func(_ context.Context, m client.Record) error {
		if len(sole) > 0 {
			return errSharedID
		}
		m.Key, m.Value = bytes.Clone(m.Key), bytes.Clone(m.Value)
		sole = append(sole, m)
		return r.opts.Validate(m)
	})
	if err != nil {
		return err
	}
	return r.store(ctx, sole)
}

// sendAll publishes messages that have their own ids, in batches.
func (r *oncePublishing) sendAll(ctx context.Context, in *pubInput) error {
	b := newPubBatch(func(records []client.Record) error { return r.store(ctx, records) })
	in.source = b.flushingReader(in.source)
	err := r.sendEach(ctx, in, func(_ context.Context, m client.Record) error {
		if err := r.opts.Validate(m); err != nil { // now, while the input's position is that of m
			return err
		}
		if err := b.add(m); err != nil {
			return err
		}
		if r.o.rate > 0 && float64(len(b.records)) >= r.o.rate*pacedBatch.Seconds() {
			return b.flush()
		}
		return nil
	})
	return cmp.Or(b.flush(), err)
}

// store publishes records, and counts their results.
func (r *oncePublishing) store(ctx context.Context, records []client.Record) error {
	if r.o.deliveryTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.o.deliveryTimeout)
		defer cancel()
	}
	r.sent.Add(uint64(len(records)))
	results, err := r.client.PublishOnceBatch(ctx, r.o.topic, records, r.opts)
	for i, result := range results {
		if result.Err != nil {
			continue
		}
		r.acked.Add(1)
		r.bytes.Add(records[i].Tag)
		if result.Duplicate {
			r.duplicates.Add(1)
		}
	}
	return err
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

// pubOptions are the flags of pub.
type pubOptions struct {
	topic        string
	values       []string
	file         string
	key          string
	keySeparator string
	properties   propertyFlags
	compression  client.Compression
	format       string
	text         bool
	raw          bool // --text=false: never decode and never warn
	partition    int  // -1: the key's
	rate         float64
	durability   string
	delay        string
	wait         time.Duration // delay, parsed
	at           string
	due          time.Time // at, parsed
	// patience is how long the broker may fail before unanswered messages are given up; 0 is the client library's.
	patience time.Duration
	quiet    bool // no progress is shown, as somebody types
}

// pubRow is the summary of pub.
type pubRow struct {
	Acknowledged uint64      `json:"acknowledged"`
	Bytes        uint64      `json:"bytes"`
	Seconds      json.Number `json:"seconds"`
}

// pubWindow is how many messages may be in flight per partition when the broker accepts batches.
const pubWindow = 32 << 10

// closeTimeout bounds the orderly end of a producer or consumer.
const closeTimeout = 5 * time.Second

func (a *app) pubCommand() *cobra.Command {
	var o pubOptions
	c := &cobra.Command{
		Use:        "pub TOPIC [VALUE...]",
		SuggestFor: []string{"publish", "produce", "send"},
		Short:      "Publish messages",
		Long: `Publish each VALUE, or else each line of --file or standard input, as one message. Messages with the
same key keep their order; messages without a key are spread over the partitions.

Lines are published byte for byte, including carriage returns, NULs and empty lines. The last line
needs no newline. If the input has a byte order mark, UTF-16 or CRLF line endings, pub warns:
--text converts such input to clean UTF-8 lines, and --text=false silences the warning.

With --key-separator, blank lines are skipped and a byte order mark turns on --text. The separator
'\t' means a tab on every line that has no literal \t. The line is not read as CSV: quotes,
spaces around the separator and empty rows are published as they are, with a warning.

--format json reads JSON objects: one per line, indented, or in an array. It restores keys, values and
properties exactly from the output of 'sub --json' or 'dlq export', and ignores the other fields there,
such as partition. Each message needs a value. An unknown field gets a warning.

  key, value              a string; any other JSON stands for its own text
                          (key_base64 and value_base64 take binary data)
  tag, id                 a string or a number
  headers                 {"trace":"7f"}, [["trace","7f"]] or [{"name":"trace","value":"7f"}]
  produced_at             a time with a zone, or Unix seconds or milliseconds
  delay_ms                up to 40 days
  null_value, empty_key   true to tell a null value from an empty one, and an empty key from none

--header adds to a line's own headers; --tag, --id, --delay and --at replace its own. A message may have
1024 headers of 64 KiB in all. On an upgraded broker, properties and --compression
require 'cluster finalize'.

pub exits with 0 once the broker has acknowledged every message. Temporary failures are retried for
2 minutes, or for --timeout if given. After an error or an invalid line, pub reports how many
messages were acknowledged; they are the first ones of each partition.

Columns: acknowledged, bytes (of keys and values), seconds.`,
		Example: `  mortarmq pub orders '{"id":1}' '{"id":2}' --key customer-7
  mortarmq pub lines --file words.txt --compression zstd
  mortarmq pub orders paid --header trace=7f --tag payment --id order-17
  mortarmq pub events --file export.tsv --text --key-separator '\t'
  mortarmq pub reminders 'pay the invoice' --delay 7d
  mortarmq pub reminders 'the meeting starts' --at '2027-01-31 09:00'
  mortarmq dlq export billing | mortarmq pub repairs --format json`,
		Args:              cli.AtLeastOne,
		ValidArgsFunction: a.completeTopics,
	}
	f := c.Flags()
	f.StringVar(&o.file, "file", "", "publish the lines of this `file`; - is standard input")
	f.StringVar(&o.key, "key", "", "key for every message")
	f.StringVar(&o.keySeparator, "key-separator", "", "split each line into key and value at the first occurrence of this string")
	f.StringVar(&o.format, "format", "value", "what a line holds: value, or json as written by 'sub --json' and 'dlq export'")
	f.BoolVar(&o.text, "text", false, "decode UTF-16 and drop byte order marks, trailing carriage returns and blank lines")
	f.IntVar(&o.partition, "partition", -1, "publish to this partition regardless of the key")
	f.Float64Var(&o.rate, "rate", 0, "maximum messages per second (default: no limit)")
	f.StringVar(&o.durability, "durability", "", "durability required for an acknowledgement: memory, local or quorum (default: the topic's)")
	f.StringVar(&o.delay, "delay", "", "delay delivery by this `duration`, up to 40d")
	f.StringVar(&o.at, "at", "", "deliver at this `time`, such as '2027-01-31 09:00' (local) or 2027-01-31T09:00:00Z, up to 40 days ahead")
	o.properties.add(f)
	f.Func("compression", "compress batches with this `codec`: none, zstd or snappy (default: none)", func(s string) (err error) {
		o.compression, err = client.ParseCompression(s)
		return err
	})
	a.keywords(c, "compression", "none", "zstd", "snappy")
	a.keywords(c, "durability", "memory", "local", "quorum")
	a.keywords(c, "format", "value", "json")
	c.RunE = does(func(ctx context.Context, args []string) error {
		o.topic, o.values = args[0], args[1:]
		o.raw = f.Changed("text") && !o.text
		if c.Flags().Changed("timeout") {
			o.patience = a.timeout
		}
		return a.pub(ctx, &o)
	})
	return c
}

func parseDurability(s string) (protocol.Durability, error) {
	switch s {
	case "":
		return protocol.DurabilityTopic, nil
	case "memory":
		return protocol.DurabilityMemory, nil
	case "local":
		return protocol.DurabilityLocal, nil
	case "quorum":
		return protocol.DurabilityQuorum, nil
	}
	return 0, usagef("--durability is %q: use memory, local or quorum", s)
}

// check finds what is wrong with the options before anything is sent.
func (o *pubOptions) check() error {
	if o.delay != "" {
		var err error
		if o.wait, err = parse.Duration(o.delay); err != nil || o.wait < 0 || o.wait > protocol.MaxDelayMs*time.Millisecond {
			return usagef("--delay is %q: use a duration up to 40 days, such as 90s, 36h or 7d", o.delay)
		}
	}
	switch {
	case o.format != "value" && o.format != "json":
		return usagef("--format is %q: use value or json", o.format)
	case o.format == "json" && (o.key != "" || o.keySeparator != ""):
		return usagef("--format json takes keys from the input: omit --key and --key-separator")
	case o.key != "" && o.keySeparator != "":
		return usagef("--key and --key-separator cannot be used together")
	case len(o.key) > protocol.MaxKeyLen:
		return usagef("--key has %d bytes; the limit is %d", len(o.key), protocol.MaxKeyLen)
	case len(o.values) > 0 && o.file != "":
		return usagef("VALUE arguments and --file cannot be used together")
	case o.partition < -1 || o.partition >= protocol.AnyPartition:
		return usagef("--partition is %d: use 0 to %d", o.partition, protocol.AnyPartition-1)
	case o.rate < 0 || math.IsNaN(o.rate) || math.IsInf(o.rate, 0):
		return usagef("--rate is %v: use a number of messages per second, or 0 for as fast as possible", o.rate)
	}
	return nil
}

// parseAt sets o.due from --at.
func (o *pubOptions) parseAt(now time.Time, note func(format string, args ...any)) error {
	if o.at == "" {
		return nil
	}
	if o.delay != "" {
		return usagef("--at and --delay cannot be used together")
	}
	due, local, err := parse.Time(o.at, now)
	if _, notDuration := parse.Duration(strings.TrimSuffix(strings.TrimSpace(o.at), " ago")); err != nil || notDuration == nil {
		return usagef("--at is %q: use a time such as '2027-01-31 09:00' or 2027-01-31T09:00:00Z, or give a duration to --delay", o.at)
	}
	switch {
	case due.Sub(now) > protocol.MaxDelayMs*time.Millisecond:
		return usagef("--at is %q: use a time up to 40 days ahead", o.at)
	case due.Before(now):
		note("warning: %s is in the past, so the messages are delivered at once", due.Format(time.RFC3339))
	case local:
		note("--at has no time zone; delivering at %s", due.Format(time.RFC3339))
	}
	o.due = due
	return nil
}

// openInput opens the source of the lines to publish.
func (a *app) openInput(file string) (io.ReadCloser, error) {
	if file == "" || file == "-" {
		return io.NopCloser(a.stdin), nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, usagef("--file: %w", err)
	}
	return f, nil
}

func (a *app) pub(ctx context.Context, o *pubOptions) error {
	if err := o.check(); err != nil {
		return err
	}
	if err := o.parseAt(time.Now(), a.note); err != nil {
		return err
	}
	durability, err := parseDurability(o.durability)
	if err != nil {
		return err
	}
	source, err := a.openInput(o.file)
	if err != nil {
		return err
	}
	defer source.Close()
	opening, cancel := a.requestContext(ctx)
	defer cancel()
	c, err := a.dial(opening)
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := a.openProducer(opening, c, o, durability)
	if err != nil {
		return err
	}
	if len(o.values) == 0 && (o.file == "" || o.file == "-") && a.typed() {
		a.hint("publishing each line that you type; press Ctrl-D to finish")
		o.quiet = true
	}
	if len(o.values) == 1 {
		if info, err := os.Stat(o.values[0]); err == nil && info.Mode().IsRegular() {
			a.hint("publishing the text %q; use --file to publish the lines of that file", o.values[0])
		}
	}
	return a.publishAll(ctx, p, o, newPubInput(o, source, a.note))
}

func (a *app) openProducer(ctx context.Context, c *client.Client, o *pubOptions, d protocol.Durability) (*client.Producer, error) {
	opts := client.ProducerOptions{Durability: d, DeliveryTimeout: o.patience, Compression: o.compression, BatchWindow: pubWindow}
	if o.partition >= 0 {
		opts.Route = func([]byte, uint16) uint16 { return uint16(o.partition) }
	}
	p, err := c.NewProducer(ctx, o.topic, opts)
	if err != nil {
		return nil, a.brokerError(err)
	}
	if last := int(p.Topic().Partitions) - 1; o.partition > last {
		return nil, usagef("--partition is %d, but topic %q has partitions 0 to %d", o.partition, o.topic, last)
	}
	return p, nil
}

// publishing is a run of pub.
type publishing struct {
	o        *pubOptions
	p        *client.Producer
	sent     atomic.Uint64
	acked    atomic.Uint64
	bytes    atomic.Uint64 // of acknowledged messages
	start    time.Time
	answered func(client.Result, error)
	cancel   context.CancelCauseFunc
}

// publishAll publishes everything, waits for the answers and prints the summary.
func (a *app) publishAll(ctx context.Context, p *client.Producer, o *pubOptions, in *pubInput) error {
	sendCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &publishing{o: o, p: p, start: time.Now(), cancel: cancel}
	r.answered = r.answer
	stopProgress := func() {}
	if !o.quiet {
		stopProgress = a.progress(func() string { return r.status() })
	}
	err := r.sendUntil(sendCtx, in)
	if flushErr := a.flush(ctx, p); err == nil {
		err = flushErr
	}
	if cause := context.Cause(sendCtx); cause != nil && ctx.Err() == nil {
		err = cause // the broker's refusal of a message, not that sending stopped because of it
	}
	stopProgress()
	row := pubRow{r.acked.Load(), r.bytes.Load(), decimal(time.Since(r.start).Seconds(), 3)}
	if printErr := printRow(a, row); err == nil {
		err = printErr
	}
	if err != nil {
		return r.incomplete(a.brokerError(err))
	}
	return nil
}

// sendUntil is send that does not wait for input any more when ctx ends: a read of a terminal can't be interrupted.
func (r *publishing) sendUntil(ctx context.Context, in *pubInput) error {
	sent := make(chan error, 1)
	go func() { sent <- r.send(ctx, in) }()
	select {
	case err := <-sent:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// answer counts a broker's answer; it runs on the producer's goroutine.
func (r *publishing) answer(res client.Result, err error) {
	if err != nil {
		r.cancel(err)
		return
	}
	r.acked.Add(1)
	r.bytes.Add(res.Tag)
}

// flush waits for the answers. After an interrupt it does so for a short time only: who is tired of waiting has waited.
func (a *app) flush(ctx context.Context, p *client.Producer) error {
	err := p.Flush(ctx)
	limit := closeTimeout
	if ctx.Err() != nil {
		limit = time.Second
	}
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	if closeErr := p.Close(bounded); err == nil {
		err = closeErr
	}
	return err
}

// incomplete adds how far publishing came.
func (r *publishing) incomplete(err error) error {
	code := exitLocal
	if f := (*failure)(nil); errors.As(err, &f) {
		code = f.code
	}
	return &failure{code, fmt.Errorf("%w; %d of the %d messages sent to %q were acknowledged", err, r.acked.Load(), r.sent.Load(), r.o.topic)}
}

// send publishes the values, without waiting for the answers.
func (r *publishing) send(ctx context.Context, in *pubInput) error {
	pace := newPacer(r.o.rate, r.start)
	for {
		m, err := in.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := pace.wait(ctx); err != nil {
			return err
		}
		if err := r.sendOne(ctx, m); errors.Is(err, client.ErrInvalidProperties) {
			return usagef("%s: %w", in.position(), err)
		} else if err != nil {
			return err
		}
	}
}

func (r *publishing) sendOne(ctx context.Context, m client.Record) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if r.o.delay != "" || r.o.at != "" {
		m.Delay, m.DeliverAt = r.o.wait, r.o.due
	}
	m.Tag = uint64(len(m.Key) + len(m.Value))
	if err := r.p.SendFunc(ctx, m, r.answered); err != nil {
		return err
	}
	r.sent.Add(1)
	return nil
}

// status is the progress line.
func (r *publishing) status() string {
	acked, n := r.acked.Load(), r.bytes.Load()
	elapsed := time.Since(r.start).Seconds()
	return fmt.Sprintf("%d messages, %s, %.0f messages/s", acked, byteCount(n), float64(acked)/elapsed)
}

// pacer spreads messages over time.
type pacer struct {
	rate  float64
	start time.Time
	n     float64
}

// minPause is the shortest pause worth a timer; what it makes late is caught up with.
const minPause = time.Millisecond

// longestPace is the most nanoseconds after the start at which a message may be due: a Duration has no more.
const longestPace = 1 << 62

func newPacer(rate float64, start time.Time) *pacer { return &pacer{rate: rate, start: start} }

// wait waits until the next message is due.
func (p *pacer) wait(ctx context.Context) error {
	if p.rate <= 0 {
		return nil
	}
	due := p.start.Add(time.Duration(min(p.n/p.rate*float64(time.Second), longestPace)))
	p.n++
	pause := time.Until(due)
	if pause < minPause {
		return nil
	}
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Package messages implements the commands that write and read messages: pub, sub, find, trace, cancel and bench.
package messages

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/protocol"
)

// pubOptions are the flags of pub.
type pubOptions struct {
	topic        string
	values       []string
	file         string
	key          string
	keySeparator string
	properties   PropertyFlags
	compression  client.Compression
	format       string
	text         bool
	raw          bool // --text=false: never decode and never warn
	partition    int  // -1: by key
	rate         float64
	durability   string
	delay        string
	wait         time.Duration // delay, parsed
	at           string
	due          time.Time // at, parsed
	dedup        string
	window       time.Duration // dedup, parsed
	murmur2      bool
	// deliveryTimeout is how long failed publishes are retried. 0 is the client library's default.
	deliveryTimeout time.Duration
	quiet           bool // show no progress, because the user is typing
}

// pubRow is the summary of pub.
type pubRow struct {
	Acknowledged uint64      `json:"acknowledged"`
	Bytes        uint64      `json:"bytes"`
	Seconds      json.Number `json:"seconds"`
	// Duplicates are among the acknowledged. It is nil without --dedup.
	Duplicates *uint64 `json:"duplicates,omitempty" column:"-"`
}

// Murmur2Usage describes the flag --murmur2.
const Murmur2Usage = "choose a key's partition as Kafka's Java client does"

// pubWindow is how many messages may be in flight per partition when the broker accepts batches.
const pubWindow = 32 << 10

// closeTimeout bounds the shutdown of a producer or consumer.
const closeTimeout = 5 * time.Second

// PubCommand returns the command pub.
func PubCommand(inv *invocation.Invocation) *cobra.Command {
	var o pubOptions
	c := &cobra.Command{
		Use:        "pub TOPIC [VALUE...]",
		SuggestFor: []string{"send"},
		Short:      "Publish messages",
		Long: `Publish each VALUE, or else each line of --file or standard input, as one message. Messages with the
same key keep their order; messages without a key are spread over the partitions.

Lines are published byte for byte, including carriage returns, NULs and empty lines. The last line
needs no newline. If the input has a byte order mark or CRLF line endings, pub warns: --text converts
such input to clean UTF-8 lines, and --text=false silences the warning. UTF-16 needs its byte order mark.

With --key-separator, blank lines are skipped and a byte order mark turns on --text. The separator
'\t' means a tab on every line that has no literal \t. The line is not read as CSV: quotes,
spaces around the separator and empty rows are published as they are, with a warning.

--format json reads JSON objects: one per line, indented, or in an array. It restores keys, values and
properties exactly from the output of 'sub --json' or 'dlq export', and ignores the other fields there,
such as partition. Each message needs a value, and any unknown field is an error. A job that 'find --json'
marks as cancelled is left out.

  key, value              a string; any other JSON stands for its own text
                          (key_base64 and value_base64 take binary data)
  tag, id                 a string or a number
  headers                 {"trace":"7f"}, [["trace","7f"]] or [{"name":"trace","value":"7f"}]
  produced_at             a time with a zone, or Unix seconds or milliseconds
  delay_ms, due_at        a delay of up to 40 days, or a time as for produced_at
  null_value, empty_key   true to tell a null value from an empty one, and an empty key from none

--header adds to a line's own headers; --tag, --id, --delay and --at replace its own. A message may have
1024 headers of 64 KiB in all. On an upgraded broker, properties and --compression
require 'cluster finalize'.

With --dedup, a message is stored only if its id is not held. An id is held until that long after its
message is due. A repeat counts as acknowledged, and needs the same key. Give --id for one message, or
an id on each line of --format json. Such a message has at most 1 MiB and quorum durability, and is
retried for at most a minute. After any error, run the command again.

pub exits with 0 once the broker has acknowledged every message. Temporary failures are retried for
2 minutes, or for --timeout if given. After an error or an invalid line, pub reports how many
messages were acknowledged; they are the first ones of each partition.

Columns: acknowledged, bytes (of keys and values), seconds. With --dedup, --json adds duplicates.`,
		Example: `  mortarmq pub orders '{"id":1}' '{"id":2}' --key customer-7
  mortarmq pub lines --file words.txt --compression zstd
  mortarmq pub orders paid --header trace=7f --tag payment --id order-17
  mortarmq pub events --file export.tsv --text --key-separator '\t'
  mortarmq pub reminders 'pay the invoice' --delay 7d
  mortarmq pub reminders 'the meeting starts' --at '2027-01-31 09:00'
  mortarmq pub mail hello --id welcome-7 --dedup 10m
  mortarmq dlq export billing | mortarmq pub repairs --format json`,
		Args:              cli.AtLeastOne,
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
	}
	f := c.Flags()
	f.StringVar(&o.file, "file", "", "publish the lines of this `file`; - is standard input")
	f.StringVarP(&o.key, "key", "k", "", "key for every message")
	f.StringVar(&o.keySeparator, "key-separator", "",
		"split each line into key and value at the first occurrence of this string")
	f.StringVar(&o.format, "format", "value",
		"what a line holds: value, or json as written by 'sub --json' and 'dlq export'")
	f.BoolVar(&o.text, "text", false,
		"decode UTF-16 and drop byte order marks, trailing carriage returns and blank lines")
	f.IntVarP(&o.partition, "partition", "p", -1, "publish to this partition regardless of the key")
	f.Float64Var(&o.rate, "rate", 0, "maximum messages per second (default: no limit)")
	f.StringVar(&o.durability, "durability", "",
		"durability required for an acknowledgement: memory, local or quorum (default: the topic's)")
	f.StringVar(&o.delay, "delay", "", "delay delivery by this `duration`, up to 40d")
	f.StringVar(&o.at, "at", "",
		"deliver at this `time`, such as '2027-01-31 09:00' (local) or 2027-01-31T09:00:00Z, up to 40 days ahead")
	f.StringVar(&o.dedup, "dedup", "", "drop repeats of a message's id for this `duration`, 1s to 7d")
	f.BoolVar(&o.murmur2, "murmur2", false, Murmur2Usage)
	o.properties.Add(f)
	f.Func("compression", "compress batches with this `codec`: none, zstd or snappy (default: none)",
		func(s string) (err error) {
			o.compression, err = client.ParseCompression(s)
			return err
		})
	cli.Keywords(c, "compression", "none", "zstd", "snappy")
	cli.Keywords(c, "durability", "memory", "local", "quorum")
	cli.Keywords(c, "format", "value", "json")
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		o.topic, o.values = args[0], args[1:]
		o.raw = f.Changed("text") && !o.text
		if c.Flags().Changed("timeout") {
			o.deliveryTimeout = inv.Timeout
		}
		return pub(ctx, inv, &o)
	})
	return c
}

// ParseDurability reads the value of --durability.
func ParseDurability(s string) (protocol.Durability, error) {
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
	return 0, exit.Usagef("--durability is %q: use memory, local or quorum", s)
}

// check validates the options before anything is sent.
func (o *pubOptions) check() error {
	if o.delay != "" {
		var err error
		o.wait, err = parse.Duration(o.delay)
		if err != nil || o.wait < 0 || o.wait > protocol.MaxDelayMs*time.Millisecond {
			return exit.Usagef("--delay is %q: use a duration up to 40 days, such as 90s, 36h or 7d", o.delay)
		}
	}
	switch {
	case o.format != "value" && o.format != "json":
		return exit.Usagef("--format is %q: use value or json", o.format)
	case o.format == "json" && (o.key != "" || o.keySeparator != ""):
		return exit.Usagef("--format json takes keys from the input: omit --key and --key-separator")
	case o.key != "" && o.keySeparator != "":
		return exit.Usagef("--key and --key-separator cannot be used together")
	case len(o.key) > protocol.MaxKeyLen:
		return exit.Usagef("--key has %d bytes; the limit is %d", len(o.key), protocol.MaxKeyLen)
	case len(o.values) > 0 && o.file != "":
		return exit.Usagef("VALUE arguments and --file cannot be used together")
	case o.partition < -1 || o.partition >= protocol.AnyPartition:
		return exit.Usagef("--partition is %d: use 0 to %d", o.partition, protocol.AnyPartition-1)
	case o.rate < 0 || math.IsNaN(o.rate) || math.IsInf(o.rate, 0):
		return exit.Usagef("--rate is %v: use a number of messages per second, or 0 for as fast as possible", o.rate)
	}
	return o.parseDedup()
}

// parseAt sets o.due from --at.
func (o *pubOptions) parseAt(now time.Time, note func(format string, args ...any)) error {
	if o.at == "" {
		return nil
	}
	if o.delay != "" {
		return exit.Usagef("--at and --delay cannot be used together")
	}
	due, local, err := parse.Time(o.at, now)
	_, notDuration := parse.Duration(strings.TrimSuffix(strings.TrimSpace(o.at), " ago"))
	if err != nil || notDuration == nil {
		return exit.Usagef("--at is %q: use a time such as '2027-01-31 09:00' or 2027-01-31T09:00:00Z, "+
			"or give a duration to --delay", o.at)
	}
	switch {
	case due.Sub(now) > protocol.MaxDelayMs*time.Millisecond:
		return exit.Usagef("--at is %q: use a time up to 40 days ahead", o.at)
	case due.Before(now):
		note("warning: %s is in the past, so the messages are delivered at once", due.Format(time.RFC3339))
	case local:
		note("--at has no time zone; delivering at %s", due.Format(time.RFC3339))
	}
	o.due = due
	return nil
}

// openInput opens the source of the lines to publish.
func openInput(inv *invocation.Invocation, file string) (io.ReadCloser, error) {
	if file == "" || file == "-" {
		return io.NopCloser(inv.Stdin), nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, exit.Usagef("--file: %w", err)
	}
	return f, nil
}

func pub(ctx context.Context, inv *invocation.Invocation, o *pubOptions) error {
	if err := o.check(); err != nil {
		return err
	}
	if err := o.parseAt(time.Now(), inv.Note); err != nil {
		return err
	}
	durability, err := ParseDurability(o.durability)
	if err != nil {
		return err
	}
	source, err := openInput(inv, o.file)
	if err != nil {
		return err
	}
	defer source.Close()
	opening, cancel := inv.RequestContext(ctx)
	defer cancel()
	c, err := inv.Dial(opening)
	if err != nil {
		return err
	}
	defer c.Close()
	in := newPubInput(o, source, inv.Note)
	if o.dedup != "" {
		topic, err := c.Lookup(opening, o.topic)
		if err != nil {
			return inv.BrokerError(err)
		}
		if err := o.begin(inv, topic); err != nil {
			return err
		}
		return publishAllOnce(ctx, inv, c, o, in)
	}
	p, err := c.NewProducer(opening, o.topic, client.ProducerOptions{
		Durability: durability, DeliveryTimeout: o.deliveryTimeout, Compression: o.compression,
		BatchWindow: pubWindow, Route: o.route(), Murmur2: o.murmur2,
	})
	if err != nil {
		return inv.BrokerError(err)
	}
	if err := o.begin(inv, p.Topic()); err != nil {
		return err
	}
	return publishAll(ctx, inv, p, o, in)
}

// begin checks the options against the topic, and gives hints about the input.
func (o *pubOptions) begin(inv *invocation.Invocation, topic client.Topic) error {
	if last := int(topic.Partitions) - 1; o.partition > last {
		return exit.Usagef("--partition is %d, but topic %q has partitions 0 to %d", o.partition, o.topic, last)
	}
	if len(o.values) == 0 && (o.file == "" || o.file == "-") && inv.Interactive() {
		inv.Hint("publishing each line that you type; press Ctrl-D to finish")
		o.quiet = true
	}
	if len(o.values) == 1 {
		if info, err := os.Stat(o.values[0]); err == nil && info.Mode().IsRegular() {
			inv.Hint("publishing the text %q; use --file to publish the lines of that file", o.values[0])
		}
	}
	return nil
}

// route returns the routing function for --partition, or nil.
func (o *pubOptions) route() func([]byte, uint16) uint16 {
	if o.partition < 0 {
		return nil
	}
	return func([]byte, uint16) uint16 { return uint16(o.partition) }
}

// publishing is a run of pub.
type publishing struct {
	o        *pubOptions
	p        *client.Producer
	sent     atomic.Uint64
	acked    atomic.Uint64
	bytes    atomic.Uint64 // of acknowledged messages
	start    time.Time
	onResult func(client.Result, error)
	cancel   context.CancelCauseFunc
}

// publishAll publishes all input, waits for the acknowledgements and prints the summary.
func publishAll(ctx context.Context, inv *invocation.Invocation, p *client.Producer, o *pubOptions,
	in *pubInput) error {
	sendCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &publishing{o: o, p: p, start: time.Now(), cancel: cancel}
	r.onResult = r.record
	stopProgress := r.showProgress(inv)
	err := sendUntil(sendCtx, in, r.send)
	if flushErr := flush(ctx, p); err == nil {
		err = flushErr
	}
	if cause := context.Cause(sendCtx); cause != nil && ctx.Err() == nil {
		err = cause // report the refusal, not the cancellation that it caused
	}
	stopProgress()
	return r.report(inv, r.summary(), err)
}

func (r *publishing) showProgress(inv *invocation.Invocation) (stop func()) {
	if r.o.quiet {
		return func() {}
	}
	return inv.Progress(r.status)
}

func (r *publishing) summary() pubRow {
	seconds := decimal(time.Since(r.start).Seconds(), 3)
	return pubRow{Acknowledged: r.acked.Load(), Bytes: r.bytes.Load(), Seconds: seconds}
}

// report prints the summary of a run that has ended with err, and returns the command's error.
func (r *publishing) report(inv *invocation.Invocation, row pubRow, err error) error {
	if printErr := invocation.PrintRow(inv, row); err == nil {
		err = printErr
	}
	if err != nil {
		return r.incomplete(inv.BrokerError(err))
	}
	return nil
}

// sendUntil calls send, but returns when ctx is canceled even if it is blocked reading a terminal.
func sendUntil(ctx context.Context, in *pubInput, send func(context.Context, *pubInput) error) error {
	sent := make(chan error, 1)
	go func() { sent <- send(ctx, in) }()
	select {
	case err := <-sent:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// record counts the result of a publish. It runs on the producer's goroutine.
func (r *publishing) record(res client.Result, err error) {
	if err != nil {
		r.cancel(err)
		return
	}
	r.acked.Add(1)
	r.bytes.Add(res.Tag)
}

// flushCloser is a producer of any protocol.
type flushCloser interface {
	Flush(context.Context) error
	Close(context.Context) error
}

// flush waits for the messages in flight and closes p. After an interrupt it waits only briefly.
func flush(ctx context.Context, p flushCloser) error {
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

// incomplete adds to err how many messages were acknowledged.
func (r *publishing) incomplete(err error) error {
	return exit.OrLocal(fmt.Errorf("%w; %d of the %d messages sent to %q were acknowledged",
		err, r.acked.Load(), r.sent.Load(), r.o.topic))
}

// send publishes the input without waiting for acknowledgements.
func (r *publishing) send(ctx context.Context, in *pubInput) error {
	if !r.batches() {
		return r.sendEach(ctx, in, r.sendOne)
	}
	b := newPubBatch(func(records []client.Record) error { return r.sendBatch(ctx, records) })
	in.source = b.flushingReader(in.source)
	err := r.sendEach(ctx, in, func(_ context.Context, m client.Record) error {
		if err := m.Validate(); err != nil { // now, while the input's position is that of m
			return fmt.Errorf("publish to %q: %w", r.o.topic, err)
		}
		return b.add(m)
	})
	return cmp.Or(b.flush(), err)
}

// batches reports whether to use SendBatch. With several partitions that would change how lines without a key are
// spread, and a failure in one partition would not stop the input while another has no response.
func (r *publishing) batches() bool {
	onePartition := r.o.partition >= 0 || r.o.key != "" || r.p.Topic().Partitions == 1
	return onePartition && r.o.rate == 0 && r.o.format == "value"
}

func (r *publishing) sendEach(
	ctx context.Context, in *pubInput, send func(context.Context, client.Record) error,
) error {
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
		if r.o.delay != "" || r.o.at != "" {
			m.Delay, m.DeliverAt = r.o.wait, r.o.due
		}
		m.Tag = uint64(len(m.Key) + len(m.Value))
		if err := send(ctx, m); isInvalidMessage(err) {
			return exit.Usagef("%s: %w", in.position(), err)
		} else if err != nil {
			return err
		}
	}
}

// isInvalidMessage reports whether the client has refused a message for what the input says.
func isInvalidMessage(err error) bool {
	return errors.Is(err, client.ErrInvalidProperties) || errors.Is(err, client.ErrInvalidOnce) ||
		errors.Is(err, client.ErrDelay)
}

func (r *publishing) sendOne(ctx context.Context, m client.Record) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := r.p.SendFunc(ctx, m, r.onResult); err != nil {
		return err
	}
	r.sent.Add(1)
	return nil
}

func (r *publishing) sendBatch(ctx context.Context, records []client.Record) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := r.p.SendBatchFunc(ctx, records, func(results client.BatchResult, _ error) {
		for i := range results.Len() {
			r.record(results.At(i))
		}
	})
	if err == nil {
		r.sent.Add(uint64(len(records)))
	}
	return err
}

// status is the progress line.
func (r *publishing) status() string {
	acked, n := r.acked.Load(), r.bytes.Load()
	elapsed := time.Since(r.start).Seconds()
	return fmt.Sprintf("%d messages, %s, %.0f messages/s", acked, cli.Bytes(n), float64(acked)/elapsed)
}

// decimal formats v with a fixed number of decimals, for both text and JSON.
func decimal(v float64, digits int) json.Number {
	return json.Number(strconv.FormatFloat(v, 'f', digits, 64))
}

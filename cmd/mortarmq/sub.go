package main

import (
	"bufio"
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// subOptions are the flags of sub.
type subOptions struct {
	topic, group string
	count        uint64
	exitEmpty    bool
	broadcast    bool
	from         string
	fromGiven    bool
	start        client.ResetTarget // from
	format       string
	formatGiven  bool
}

// How many messages, and bytes, are written before they are acknowledged together, and how long a message waits for more.
const (
	subBatchMessages = 1024
	subBatchBytes    = 1 << 20
	subBatchDelay    = 5 * time.Millisecond

	// The credit window: several batches, so that the broker goes on sending while one is written.
	subCreditMessages = 8 * subBatchMessages
	subCreditBytes    = 16 << 20
)

// spareAfter is how long a member waits for a partition before it is told that it is a spare one: longer than it takes to
// move partitions between members that answer.
var spareAfter = 8 * time.Second

func (a *app) subCommand() *cobra.Command {
	var o subOptions
	c := &cobra.Command{
		Use:        "sub TOPIC [--group GROUP]",
		SuggestFor: []string{"subscribe", "consume", "receive", "read"},
		Short:      "Read messages as a member of a consumer group, or just look at them",
		Long: `Read messages as a member of a consumer group and print them, until it is interrupted. Without --group it is a look at the topic: what
others read is not touched, and nothing is left behind.

--from says where a new group starts: earliest, latest, the sequence of the first message to read in each partition, or a time (RFC 3339,
as 2026-01-31T12:00:00Z, or a duration ago, as 90m). A group that exists goes on where it is; 'mortarmq groups reset' moves it.

A message is acknowledged after it was written out, so what another program was killed over is delivered again. Within one
run no message is printed twice, unless the group is moved back. SIGINT and SIGTERM write out and acknowledge what is at hand
and leave the group; the exit code is then 0, or 3 or 4 where the broker has not confirmed all of that: the next run may print some again.
A second signal ends it at once.

A group has at most as many members at work as the topic has partitions; further ones wait until one leaves, and say so.
With --broadcast every member gets every message, from where it joined (--from) on; the group keeps nothing for the next run.

Formats: value (the bytes of the value and a newline), json (an object per line; time is when it was received; key_base64 and
value_base64 where the bytes are not UTF-8), or a template with these in it:
  %k key             %v value           %p partition       %s sequence        %a attempt
  %K key's length    %V value's length  %t time received (RFC 3339)           %T the same in Unix milliseconds
  %i producer id     %q producer seq    %n topic           %% percent
  \n newline         \t tab             \r carriage return \0 NUL             \\ backslash
A template is printed as it is: end it with \n for lines. --json is --format json.

--exit-empty ends when the group (each member, with --broadcast) has acknowledged everything that was committed in the topic at the start. It asks the
broker's admin interface (--admin) how far that is.`,
		Example: `  mortarmq sub orders --from 5m
  mortarmq sub orders --group billing
  mortarmq sub lines --group copy --exit-empty > words.txt
  mortarmq sub events --from latest --format '%p %s %k=%v\n'
  mortarmq sub prices --group tickers --broadcast --from latest`,
		Args:              names(1),
		ValidArgsFunction: a.completeTopics,
	}
	f := c.Flags()
	f.StringVar(&o.group, "group", "", "consumer group; created if it is new. Without one nothing is kept for a next run")
	f.Uint64Var(&o.count, "count", 0, "end after this many messages; 0 goes on")
	f.BoolVar(&o.exitEmpty, "exit-empty", false, "end when the group has acknowledged all that was there at the start")
	f.StringVar(&o.from, "from", "earliest", "where a new group starts: earliest, latest, a sequence or a time; with --broadcast this member: earliest or latest")
	f.BoolVar(&o.broadcast, "broadcast", false, "get every message, whoever else is in the group: it must be a broadcast group, or new")
	f.StringVar(&o.format, "format", "value", "value, json or a template")
	a.completeFlag(c, "group", a.groupNames)
	a.keywords(c, "from", "earliest", "latest")
	a.keywords(c, "format", "value", "json")
	c.RunE = does(func(ctx context.Context, args []string) error {
		o.topic, o.formatGiven, o.fromGiven = args[0], f.Changed("format"), f.Changed("from")
		return a.sub(ctx, &o)
	})
	return c
}

func (a *app) consumerOptions(o *subOptions) (client.ConsumerOptions, error) {
	opts := client.ConsumerOptions{CreditCount: subCreditMessages, CreditBytes: subCreditBytes, Broadcast: o.broadcast,
		MaxProcessing: math.MaxInt64} // who reads the output, a pager perhaps, may take any time: that is no failed attempt
	var err error
	o.start, err = a.parseTarget("from", o.from)
	switch {
	case err != nil:
		return opts, err
	case o.start == client.Latest():
		opts.Start = protocol.StartLatest
	case o.broadcast && o.start != client.Earliest():
		return opts, usagef("--from is %q: a member of a broadcast group starts with earliest or latest", o.from)
	}
	if o.group == "" {
		if o.broadcast {
			return opts, usagef("--broadcast needs --group: without one every message is read anyway")
		}
		return opts, nil
	}
	if err := protocol.ValidateGroup([]byte(o.group)); err != nil {
		return opts, usagef("--group: %w", err)
	}
	return opts, nil
}

func (a *app) sub(ctx context.Context, o *subOptions) error {
	opts, err := a.consumerOptions(o)
	if err != nil {
		return err
	}
	if a.json {
		if o.formatGiven && o.format != "json" {
			return usagef("--json and --format %s exclude each other", o.format)
		}
		o.format = "json"
	}
	format, err := parseFormat(o.format, a.terminal)
	if err != nil {
		return err
	}
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	look, made := o.group == "", false
	if look {
		o.group = newLookGroup()
		defer a.endLook(ctx, c, o.topic, o.group, &made)
	}
	s := &subscription{app: a, o: o, format: format, out: bufio.NewWriterSize(a.stdout, subBatchBytes), printed: map[uint16]*ranges{},
		confirmed: make(chan []printedRun)}
	if o.exitEmpty {
		if s.end, err = a.findEnd(ctx, o.topic, o.group); err != nil {
			return err
		}
		defer s.end.stop()
	}
	if s.consumer, err = a.joinFrom(ctx, c, o, opts, look); err != nil {
		return err
	}
	made = true
	if s.end != nil {
		s.end.begin(ctx) // a broadcast group is as far as its slowest member, of which this one had to be one first
	}
	err = s.follow(ctx)
	bounded, cancelClose := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancelClose()
	if closeErr := s.consumer.Close(bounded); err == nil && closeErr != nil {
		err = a.closeError(closeErr)
	}
	return err
}

// joinFrom joins the group, which is made first where more is to be said about it than a SUB can, and tells of a --from that has no effect.
func (a *app) joinFrom(ctx context.Context, c *client.Client, o *subOptions, opts client.ConsumerOptions, look bool) (*client.Consumer, error) {
	created := true
	err := a.checkStart(ctx, c, o.topic, o.group, o.start)
	switch {
	case err != nil:
	case look:
		_, err = a.beginGroup(ctx, c, o.topic, o.group, o.start, lookSettings)
	case o.fromGiven && !o.broadcast:
		created, err = a.beginGroup(ctx, c, o.topic, o.group, o.start, "")
	}
	switch {
	case errors.Is(err, protocol.CodeUnknownTopic):
		return nil, nothingToRead(o.topic)
	case err != nil:
		return nil, err
	}
	k, err := a.consume(ctx, c, o.topic, o.group, opts)
	if err == nil && !created {
		a.note("group %q exists and goes on where it is: --from has no effect on it; 'mortarmq groups reset %s --topic %s --to %s' moves it while nobody reads",
			o.group, o.group, o.topic, o.from)
	}
	return k, err
}

// subscription is a run of sub. It belongs to one goroutine.
type subscription struct {
	*app
	o        *subOptions
	format   formatter
	consumer *client.Consumer
	out      *bufio.Writer
	line     []byte            // scratch of the formatter
	pending  []*client.Message // written to out, not acknowledged
	bytes    int               // of pending
	count    uint64
	end      *endWatch // nil without --exit-empty
	// printed has, by partition, what was written and may come again because the broker has not confirmed its ACK: it is
	// acknowledged then, not printed. What comes again later is wanted: the group was moved back.
	printed   map[uint16]*ranges
	confirmed chan []printedRun
	acks      sync.WaitGroup
}

// printedRun is messages of a partition that follow each other.
type printedRun struct {
	partition uint16
	seqRange
}

// follow prints messages until there is a reason to stop; what it has printed is then acknowledged.
func (s *subscription) follow(ctx context.Context) error {
	if s.end == nil && s.o.count == 0 {
		if strings.HasPrefix(s.o.group, lookGroup) {
			s.hint("reading topic %q, which leaves nothing behind; Ctrl-C ends it", s.o.topic)
		} else {
			s.hint("reading topic %q as a member of group %q; Ctrl-C ends it", s.o.topic, s.o.group)
		}
	}
	ackCtx, noMoreAcks := context.WithCancel(context.WithoutCancel(ctx))
	defer s.acks.Wait() // until they are sent, that is: Close sends nothing that comes after it
	defer noMoreAcks()
	messages := s.consumer.Messages()
	flush := time.NewTimer(subBatchDelay)
	flush.Stop()
	defer flush.Stop()
	spare := time.NewTimer(spareAfter)
	defer spare.Stop()
	var ended <-chan error
	if s.end != nil {
		ended = s.end.done
	}
	for {
		select {
		case m, ok := <-messages:
			if !ok {
				return s.finish(ackCtx, s.brokerError(s.consumer.Err()))
			}
			if len(s.pending) == 0 {
				flush.Reset(subBatchDelay)
			}
			if err := s.print(m); err != nil {
				return err
			}
			if s.o.count > 0 && s.count == s.o.count {
				return s.finish(ackCtx, nil)
			}
			if len(s.pending) >= subBatchMessages || s.bytes >= subBatchBytes {
				if err := s.acknowledge(ackCtx); err != nil {
					return err
				}
			}
		case <-flush.C:
			if err := s.acknowledge(ackCtx); err != nil {
				return err
			}
		case runs := <-s.confirmed:
			for _, r := range runs {
				s.printed[r.partition].remove(r.seqRange)
			}
		case <-spare.C:
			s.tellSpare()
		case err := <-ended:
			return s.finish(ackCtx, err)
		case <-ctx.Done():
			return s.finish(ackCtx, nil)
		}
	}
}

// tellSpare says why nothing comes, if it is because others have all partitions.
func (s *subscription) tellSpare() {
	if s.count > 0 || len(s.consumer.Partitions()) > 0 {
		return
	}
	s.note("the other members of group %q have all of topic %q (%s): this one waits as a spare until one of them leaves; "+
		"a group of its own (--group) would get every message", s.o.group, s.o.topic, countOf(int(s.consumer.Topic().Partitions), "partition"))
}

// finish acknowledges what was printed; err is why it ends.
func (s *subscription) finish(ctx context.Context, err error) error {
	if ackErr := s.acknowledge(ctx); err == nil {
		err = ackErr
	}
	return err
}

func (s *subscription) print(m *client.Message) error {
	s.pending = append(s.pending, m)
	s.bytes += len(m.Key) + len(m.Value)
	seen := s.printed[m.Partition]
	if seen == nil {
		seen = &ranges{}
		s.printed[m.Partition] = seen
	}
	if !seen.add(m.Sequence) {
		return nil
	}
	s.count++
	s.line = s.format(s.line[:0], m)
	_, err := s.out.Write(s.line)
	return outputError(err)
}

// acknowledge writes out what was printed and then, only then, acknowledges it.
func (s *subscription) acknowledge(ctx context.Context) error {
	if err := s.out.Flush(); err != nil {
		return outputError(err)
	}
	if len(s.pending) > 0 {
		s.ack(ctx)
	}
	if s.end != nil {
		s.end.wake()
	}
	return nil
}

// ack acknowledges what is pending. The answers come in order, so the last one's confirms all.
func (s *subscription) ack(ctx context.Context) {
	last := s.pending[len(s.pending)-1]
	var runs []printedRun
	for i, m := range s.pending {
		s.pending[i] = nil
		if m != last && m.Ack() != nil {
			continue // a delivery that is over comes again, and printed knows it
		}
		if n := len(runs) - 1; n >= 0 && runs[n].partition == m.Partition && runs[n].last+1 == m.Sequence {
			runs[n].last++
		} else {
			runs = append(runs, printedRun{m.Partition, seqRange{m.Sequence, m.Sequence}})
		}
	}
	s.pending, s.bytes = s.pending[:0], 0
	s.acks.Go(func() {
		if last.AckSync(ctx) != nil {
			return
		}
		select {
		case s.confirmed <- runs:
		case <-ctx.Done():
		}
	})
}

// maxRanges bounds the memory of what was printed of a partition. Only redeliveries and other members make gaps.
const maxRanges = 4096

// ranges is a set of sequences, kept as sorted runs.
type ranges struct{ runs []seqRange }

type seqRange struct{ first, last uint64 }

// add puts seq into the set and reports whether it is new. Beyond maxRanges the lowest run is forgotten.
func (r *ranges) add(seq uint64) bool {
	i := len(r.runs)
	for i > 0 && r.runs[i-1].first > seq {
		i--
	}
	// runs[i-1] is the last one that starts at or before seq
	if i > 0 && seq <= r.runs[i-1].last {
		return false
	}
	joinsLower := i > 0 && r.runs[i-1].last+1 == seq
	joinsUpper := i < len(r.runs) && seq+1 == r.runs[i].first
	switch {
	case joinsLower && joinsUpper:
		r.runs[i-1].last = r.runs[i].last
		r.runs = append(r.runs[:i], r.runs[i+1:]...)
	case joinsLower:
		r.runs[i-1].last = seq
	case joinsUpper:
		r.runs[i].first = seq
	default:
		r.runs = append(r.runs, seqRange{})
		copy(r.runs[i+1:], r.runs[i:])
		r.runs[i] = seqRange{seq, seq}
		if len(r.runs) > maxRanges {
			r.runs = append(r.runs[:0], r.runs[1:]...)
		}
	}
	return true
}

// remove takes gone out of the set.
func (r *ranges) remove(gone seqRange) {
	rest := make([]seqRange, 0, len(r.runs)+1)
	for _, run := range r.runs {
		if run.first < gone.first {
			rest = append(rest, seqRange{run.first, min(run.last, gone.first-1)})
		}
		if run.last > gone.last {
			rest = append(rest, seqRange{max(run.first, gone.last+1), run.last})
		}
	}
	r.runs = rest
}

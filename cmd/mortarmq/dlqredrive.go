package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// redriveGroup reads dead letters to put them back. What it has acknowledged is back in its topic, which is why a redrive
// can be interrupted and run again. Letters that are not wanted now are refused, which leaves them for another run.
const redriveGroup = "mortarmq.redrive"

// redriveSettings give a letter all the attempts there are, and have one that was not wanted come back soon.
const redriveSettings = `{"max_attempts":65535,"retry":[1000]}`

// redriveWindow is how many letters a run has at hand: at most so many messages are put back twice where it is killed.
const redriveWindow = 256

// maxPassed is how many letters can be left and the next one still come: the broker has no more of a group open at once
// (ledger.Options.MaxOpen), less those at hand.
const maxPassed = 131072 - redriveWindow

// redriveRow is the result of dlq redrive.
type redriveRow struct {
	Redriven uint64 `json:"redriven"`
	Left     uint64 `json:"left"`   // did not match, or were beyond the limit
	Failed   uint64 `json:"failed"` // could not be put back
}

func (a *app) dlqRedrive() *cobra.Command {
	var f letterFilter
	var dryRun bool
	var limit uint64
	c := &cobra.Command{
		Use:   "redrive GROUP",
		Short: "Republish dead letters to their original topics",
		Long: `Republish a group's dead letters to their original topic and partition, with the original key,
value and properties. Every group of that topic receives them as new messages, marked as redriven.
The dead letters stay in the dead-letter topic.

The broker records the progress, so an interrupted redrive can be run again. If a redrive is killed,
rerunning it may duplicate up to 256 messages. None are lost.

Columns: redriven, left (filtered out or over the limit), failed (for example, the topic was deleted
or recreated; exit code 4). With --dry-run the columns are those of 'dlq list'.`,
		Example: `  mortarmq dlq redrive billing --dry-run
  mortarmq dlq redrive billing --reason expired --since 24h --limit 100`,
		Args:              names(1),
		ValidArgsFunction: a.completeGroups,
	}
	f.flags(c.Flags())
	c.Flags().BoolVar(&dryRun, "dry-run", false, "list what would be redriven without changing anything")
	c.Flags().Uint64Var(&limit, "limit", 0, "redrive at most this many messages (default: all)")
	c.RunE = does(func(ctx context.Context, args []string) error {
		if err := f.parse(a, c.Flags()); err != nil {
			return err
		}
		if dryRun {
			return a.listRedrive(ctx, args[0], &f, limit)
		}
		var patience time.Duration
		if c.Flags().Changed("timeout") {
			patience = a.timeout
		}
		return a.redrive(ctx, args[0], &f, limit, patience)
	})
	return c
}

// redrive is one run. It belongs to one goroutine, but for what done counts.
type redrive struct {
	*app
	client *client.Client
	filter *letterFilter
	limit  uint64
	// patience is how long a message may take to be stored, 0: as long as the library takes for enough. Behind that nobody knows whether it will be.
	patience time.Duration

	last    uint64 // letters behind it came later
	open    uint64 // letters up to last that are still to be seen
	chosen  uint64
	targets map[redriveTarget]*client.Producer
	topics  map[string]redriveTopic

	pending sync.WaitGroup // letters on their way back, up to their record with the broker
	mu      sync.Mutex
	seen    map[uint64]progress // by sequence; letters may come more than once
	owed    int                 // letters that are back and not on record
	row     redriveRow
	unsure  int   // of the failed ones, those that may be back all the same
	problem error // the first one
}

// progress is how far a letter has come.
type progress uint8

const (
	letterLeft progress = iota + 1 // for another run
	letterSent                     // its message is on the way
	letterBack                     // its message is stored
	letterDone                     // and that is on record
)

type redriveTarget struct {
	topic     string
	partition uint16
}

type redriveTopic struct {
	topic       client.Topic
	incarnation uint64
	err         error
}

// listRedrive lists what a redrive would put back.
func (a *app) listRedrive(ctx context.Context, group string, f *letterFilter, limit uint64) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	r := redrive{app: a, client: c, topics: map[string]redriveTopic{}}
	out, listed, stuck := newRowWriter[letterRow](a), uint64(0), 0
	var why error // of the first one that can't be put back
	err = a.eachLetter(ctx, group, func(l *letter) error {
		if l.redriven || !f.match(l) {
			return nil
		}
		switch _, err := r.origin(ctx, l); {
		case errors.As(err, new(noOrigin)):
			if stuck++; stuck == 1 {
				why = err
			}
			return nil
		case err != nil:
			return err
		}
		if err := out.row(l.row()); err != nil {
			return err
		}
		if listed++; listed == limit {
			return errEnough
		}
		return nil
	})
	if err == nil {
		err = a.checkTopic(ctx, f, group)
	}
	if err != nil {
		return err
	}
	if stuck > 0 {
		a.note("%d more cannot be redriven; first error: %v", stuck, why)
	}
	return out.end()
}

func (a *app) redrive(ctx context.Context, group string, f *letterFilter, limit uint64, patience time.Duration) error {
	topic, err := deadLetterTopic(group)
	if err != nil {
		return err
	}
	r := &redrive{app: a, filter: f, limit: limit, patience: patience,
		seen: map[uint64]progress{}, targets: map[redriveTarget]*client.Producer{}, topics: map[string]redriveTopic{}}
	if r.last, r.open, err = a.openLetters(ctx, group, topic); err != nil {
		return err
	}
	if r.open > 0 {
		if err := r.run(ctx, group, topic); err != nil {
			return err
		}
	}
	if err := a.checkTopic(ctx, f, group); err != nil {
		return err
	}
	r.countLeft()
	if err := printRow(a, r.row); err != nil {
		return err
	}
	if r.unsure > 0 {
		return unreachablef("%d of the failed messages timed out and may have been republished; a rerun could duplicate them, "+
			"so check their topics first and consider a longer --timeout: %w", r.unsure, r.problem)
	}
	if r.row.Failed > 0 {
		return refusedf("%d dead letters could not be redriven and are kept; first error: %w", r.row.Failed, r.problem)
	}
	return nil
}

// countLeft counts the letters that stay for another run. Beyond the limit they were not looked at.
func (r *redrive) countLeft() {
	if r.limit > 0 && r.chosen >= r.limit {
		r.row.Left = r.open - min(r.open, r.row.Redriven+r.row.Failed)
		return
	}
	for _, p := range r.seen {
		if p == letterLeft {
			r.row.Left++
		}
	}
}

// openLetters returns the last sequence of a dead-letter topic and how many letters up to it were not put back.
func (a *app) openLetters(ctx context.Context, group, topic string) (last, open uint64, err error) {
	first, last, err := a.letters(ctx, group, topic)
	if err != nil || last == 0 {
		return 0, 0, err
	}
	s, err := a.stats(ctx, topic, redriveGroup)
	if err != nil {
		return 0, 0, err
	}
	if g, ok := s.group(topic, redriveGroup); ok {
		return last, min(last-first+1, g.InFlight+g.Waiting), nil
	}
	return last, last - first + 1, nil
}

func (r *redrive) run(ctx context.Context, group, topic string) error {
	c, err := r.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	r.client = c
	k, err := r.consume(ctx, c, topic, redriveGroup, client.ConsumerOptions{
		GroupSettings: []byte(redriveSettings), CreditCount: redriveWindow, CreditBytes: subCreditBytes,
	})
	if err != nil {
		return err
	}
	err = r.eachMessage(ctx, k, func(m *client.Message) error { return r.take(ctx, m) })
	if late := r.settle(ctx, k); err == nil {
		err = late
	}
	if errors.Is(err, errSilence) {
		err = r.afterSilence(ctx, group, topic, err)
	}
	r.tidy(ctx, func(ctx context.Context) {
		for _, p := range r.targets {
			err = errors.Join(err, r.brokerError(p.Close(ctx)))
		}
		err = errors.Join(err, r.closeError(k.Close(ctx))) // with what is acknowledged
	})
	return err
}

// settle sees to it that what is back is on record, also after an interrupt: the next run would put it back again. Letters of which
// the connection was lost before that come once more.
func (r *redrive) settle(ctx context.Context, k *client.Consumer) error {
	ctx = context.WithoutCancel(ctx) // a silence ends it
	for r.pending.Wait(); r.owed > 0; r.pending.Wait() {
		err := r.eachMessage(ctx, k, func(m *client.Message) error {
			if r.recorded(ctx, m) {
				return errEnough
			}
			r.leave(m)
			return errRepeated
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// afterSilence tells why letters that were counted did not come. They may have been put back by others: a run beside this one, or one
// that had ended just before, whose last ACKs were not on record yet.
func (r *redrive) afterSilence(ctx context.Context, group, topic string, silence error) error {
	left := uint64(len(r.seen)) - r.row.Redriven
	last, open, err := r.openLetters(ctx, group, topic)
	switch {
	case err == nil && open <= left+last-r.last:
		return nil
	case left >= maxPassed:
		return refusedf("the filters skipped %d dead letters, the limit for one run: redrive earlier ones first, "+
			"remove the filters, or use 'mortarmq dlq export %s'", left, group)
	}
	return silence
}

// take decides about a letter.
func (r *redrive) take(ctx context.Context, m *client.Message) error {
	if r.recorded(ctx, m) {
		return errRepeated
	}
	if m.Sequence > r.last || r.hasSeen(m) {
		r.leave(m)
		return errRepeated
	}
	l, err := decodeLetter(m.Topic, stored(m))
	if err != nil {
		return err
	}
	switch {
	case !r.filter.match(l):
		r.note(m, letterLeft)
		r.leave(m)
	default:
		r.note(m, letterSent)
		r.chosen++
		err = r.put(ctx, m, l)
	}
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if uint64(len(r.seen)) >= r.open || r.limit > 0 && r.chosen >= r.limit {
		return errEnough // there is no reason to look at others
	}
	return nil
}

func (r *redrive) hasSeen(m *client.Message) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.seen[m.Sequence] != 0
}

func (r *redrive) note(m *client.Message, p progress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.seen[m.Sequence] = p
}

// leave gives a letter back for another run.
func (r *redrive) leave(m *client.Message) {
	_ = m.Nack(protocol.NackRetryLater) // a delivery that is over comes again anyway
}

// put publishes a letter's message and, once that is stored, acknowledges the letter.
func (r *redrive) put(ctx context.Context, m *client.Message, l *letter) error {
	p, err := r.producer(ctx, l)
	if err != nil {
		if errors.Is(err, context.Canceled) {
			return errInterrupted
		}
		r.fail(err)
		r.leave(m)
		return nil
	}
	future := p.SendAsync(ctx, client.Record{Key: l.key, Value: l.value, Properties: l.properties, Redriven: true})
	r.pending.Go(func() {
		if _, err := future.Wait(context.WithoutCancel(ctx)); err != nil { // the producer gives up after the timeout
			r.fail(err)
			r.leave(m)
			return
		}
		r.mu.Lock()
		r.seen[m.Sequence] = letterBack
		r.row.Redriven++
		r.owed++
		r.mu.Unlock()
		r.confirm(ctx, m)
	})
	return nil
}

// recorded puts a letter on record that came again although its message is back: the connection was lost before. It reports false for
// others.
func (r *redrive) recorded(ctx context.Context, m *client.Message) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.seen[m.Sequence]; p != letterBack && p != letterDone {
		return false
	}
	r.pending.Go(func() { r.confirm(ctx, m) })
	return true
}

// confirm puts on record that a letter's message is back. Where that fails the letter comes again.
func (r *redrive) confirm(ctx context.Context, m *client.Message) {
	ctx, cancel := r.requestContext(context.WithoutCancel(ctx))
	defer cancel()
	if m.AckSync(ctx) != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen[m.Sequence] == letterBack {
		r.seen[m.Sequence] = letterDone
		r.owed--
	}
}

func (r *redrive) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if errors.Is(err, client.ErrDeliveryTimeout) {
		r.unsure++
	}
	if r.row.Failed++; r.problem == nil {
		r.problem = err
	}
}

// noOrigin says why a letter can't go back to where its message comes from.
type noOrigin string

func (e noOrigin) Error() string { return string(e) }

// origin returns the partition that a letter comes from, if it is still there.
func (r *redrive) origin(ctx context.Context, l *letter) (redriveTarget, error) {
	name := string(l.env.Topic)
	t, known := r.topics[name]
	ctx, cancel := r.requestContext(ctx)
	defer cancel()
	none := redriveTarget{}
	if !known {
		t.topic, t.err = r.client.Lookup(ctx, name)
		if t.err == nil {
			t.incarnation, t.err = r.client.TopicIncarnation(ctx, name)
		}
		r.topics[name] = t
	}
	switch {
	case errors.Is(t.err, client.ErrUnknownTopic), t.err == nil && (t.topic.ID != l.env.TopicID || t.incarnation != l.incarnation):
		return none, noOrigin(fmt.Sprintf("source topic %q was deleted: republish with 'mortarmq dlq export' and 'mortarmq pub --format json'", name))
	case t.err != nil:
		return none, t.err
	case l.env.Partition >= t.topic.Partitions:
		return none, noOrigin(fmt.Sprintf("source topic %q has no partition %d: republish with 'mortarmq dlq export' and 'mortarmq pub --format json'", name, l.env.Partition))
	}
	return redriveTarget{name, l.env.Partition}, nil
}

// producer returns the producer for where a letter comes from.
func (r *redrive) producer(ctx context.Context, l *letter) (*client.Producer, error) {
	target, err := r.origin(ctx, l)
	if err != nil {
		return nil, err
	}
	ctx, cancel := r.requestContext(ctx)
	defer cancel()
	if p := r.targets[target]; p != nil {
		return p, nil
	}
	p, err := r.client.NewProducer(ctx, target.topic, client.ProducerOptions{
		Durability:      protocol.DurabilityQuorum,
		DeliveryTimeout: r.patience,
		Route:           func([]byte, uint16) uint16 { return target.partition },
	})
	if err != nil {
		return nil, err
	}
	r.targets[target] = p
	return p, nil
}

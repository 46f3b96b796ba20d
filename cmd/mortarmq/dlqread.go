package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/dlq"
)

// cleanupTimeout bounds what is tidied up after a run, however it ended.
const cleanupTimeout = 5 * time.Second

// letterVisitor gets a dead letter and a client of the replica group that holds it.
type letterVisitor func(*client.Client, *dlq.Letter) error

// eachLetter calls visit once with every dead letter that a group has now, from a sequence on. Of f it applies only the choice of a replica group.
func (a *app) eachLetter(ctx context.Context, group string, f *letterFilter, from uint64, visit letterVisitor) error {
	topic, err := deadLetterTopic(group)
	if err != nil {
		return err
	}
	_, last, err := a.letters(ctx, group, topic)
	if s := (*spreadLetters)(nil); errors.As(err, &s) {
		return a.eachSpreadLetter(ctx, s.cluster, group, f, from, visit)
	}
	if err == nil && f.replicaGroup != "" {
		return errNoReplicaGroups
	}
	if err != nil || last < from {
		return err
	}
	redriven, err := a.redriven(ctx, topic)
	if err != nil {
		return err
	}
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	each := func(m client.StoredMessage) error {
		l, err := dlq.Decode(topic, m)
		if err != nil {
			return err
		}
		l.Redriven = redriven(l.Sequence)
		return failed(visit(c, l))
	}
	err = dlq.Read(ctx, c, topic, from, a.timeout, each)
	if errors.Is(err, client.ErrBrokerTooOld) {
		err = a.readThroughGroup(ctx, c, topic, from, last, each)
	}
	return a.letterError(err)
}

// letterError gives an error of package dlq its exit code.
func (a *app) letterError(err error) error {
	switch {
	case errors.Is(err, dlq.ErrSilence):
		return unreachablef("%w for %v: check whether another redrive is running, or raise --timeout", err, a.timeout)
	case errors.As(err, new(dlq.Refusal)):
		return &failure{exitRefused, err}
	case errors.Is(err, dlq.ErrUnconfirmed) && !errors.Is(err, context.Canceled):
		return a.closeError(err)
	}
	return a.brokerError(err)
}

// readThroughGroup reads a range of a one-partition topic on a broker without FETCH, in order unless a connection is lost.
func (a *app) readThroughGroup(ctx context.Context, c *client.Client, topic string, from, last uint64, visit func(client.StoredMessage) error) error {
	look, made := newLookGroup(), false
	defer a.endLook(ctx, c, topic, look, &made)
	at := client.Earliest()
	if from > 1 {
		at = client.AtSequence(from)
	}
	if _, err := a.beginGroup(ctx, c, topic, look, at, lookSettings); err != nil {
		return err
	}
	made = true
	k, err := a.consume(ctx, c, topic, look, client.ConsumerOptions{})
	if err != nil {
		return err
	}
	defer a.tidy(ctx, func(ctx context.Context) { _ = k.Close(ctx) })
	var seen ranges // what was on its way when a connection was lost comes again, behind others
	return dlq.Consume(ctx, k, a.timeout, func(m *client.Message) error {
		defer func() { _ = m.Ack() }() // for the credit
		if m.Sequence > last || !seen.add(m.Sequence) {
			return dlq.Skip
		}
		err := visit(stored(m))
		if err == nil && len(seen.runs) == 1 && seen.runs[0].last == last {
			err = dlq.Stop
		}
		return err
	})
}

// letters returns the first and last sequence of a group's dead-letter topic, 0 if it has none. A group that does not exist
// is an error, unless it has left dead letters. The error is a *spreadLetters if other replica groups may have more.
func (a *app) letters(ctx context.Context, group, topic string) (first, last uint64, err error) {
	if err := a.checkAdmin(ctx, topic, ""); err != nil {
		return 0, 0, err
	}
	s, err := a.askLeader(ctx, about(topic, ""))
	switch {
	case errors.Is(err, errNotFound):
		return 0, 0, a.checkLetterGroup(ctx, group)
	case err != nil:
		return 0, 0, err
	case s.cluster != "":
		return 0, 0, &spreadLetters{s.cluster}
	}
	if t, ok := s.topic(topic); ok && len(t.Partitions) == 1 && t.Partitions[0].FirstSeq <= t.Partitions[0].LastSeq { // else all have been removed
		return t.Partitions[0].FirstSeq, t.Partitions[0].LastSeq, nil
	}
	return 0, 0, nil
}

// checkLetterGroup fails if a group that has no dead-letter topic does not exist either.
func (a *app) checkLetterGroup(ctx context.Context, group string) error {
	_, err := a.stats(ctx, "", group)
	if errors.Is(err, errNotFound) {
		return refusedf("there is no group %q and no dead-letter topic for it: see 'mortarmq groups list'", group)
	}
	return err
}

// redriven returns what tells of each letter of a dead-letter topic, by its sequence, whether its message was put back.
func (a *app) redriven(ctx context.Context, topic string) (func(seq uint64) bool, error) {
	s, err := a.unsettledOf(ctx, topic, dlq.RedriveGroup)
	if err != nil {
		return nil, err
	}
	g, ok := s.group(topic, dlq.RedriveGroup)
	if !ok || len(g.Partitions) != 1 {
		return func(uint64) bool { return false }, nil
	}
	return g.Partitions[0].settled, nil
}

// consume joins a group, with a window for many messages where opts has none.
func (a *app) consume(ctx context.Context, c *client.Client, topic, name string, opts client.ConsumerOptions) (*client.Consumer, error) {
	if opts.CreditCount == 0 {
		opts.CreditCount, opts.CreditBytes = subCreditMessages, subCreditBytes
	}
	ctx, cancel := a.requestContext(ctx)
	defer cancel()
	k, err := c.NewConsumer(ctx, topic, name, opts)
	if err != nil {
		return nil, a.brokerError(err)
	}
	return k, nil
}

// tidy runs what is to be done at the end, also after an interrupt.
func (a *app) tidy(ctx context.Context, do func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(cleanupTimeout, a.timeout))
	defer cancel()
	do(ctx)
}

// rowWriter prints rows as they come, in the forms of printRows.
type rowWriter[T any] struct {
	a     *app
	rows  int
	table *cli.Table // on a terminal
}

func newRowWriter[T any](a *app) *rowWriter[T] {
	w := &rowWriter[T]{a: a}
	if a.tabular() {
		w.table = cli.TableOf[T]()
	}
	return w
}

// flush prints the rows that a table holds back.
func (w *rowWriter[T]) flush() error {
	if w.table == nil {
		return nil
	}
	return w.a.write(w.table.Render())
}

func (w *rowWriter[T]) row(r T) error {
	columns := cli.Columns(r)
	if wide, ok := any(r).(interface {
		extraColumn(terminal bool) (name, value string)
	}); ok {
		if name, value := wide.extraColumn(w.table != nil); name != "" {
			if columns = append(columns, value); w.table != nil && w.rows == 0 {
				w.table.AddColumn(name)
			}
		}
	}
	if w.table != nil {
		w.table.Add(columns...)
		if w.rows++; w.rows%tablePage != 0 {
			return nil
		}
		return w.flush()
	}
	var b bytes.Buffer
	if w.a.json {
		if w.rows == 0 {
			b.WriteByte('[')
		} else {
			b.WriteByte(',')
		}
		enc := json.NewEncoder(&b)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(r); err != nil {
			return err
		}
		b.Truncate(b.Len() - 1) // the newline that Encode adds
	} else {
		appendRow(&b, columns)
	}
	w.rows++
	return w.a.write(b.Bytes())
}

func (w *rowWriter[T]) end() error {
	switch {
	case w.table != nil && w.rows == 0:
		noteEmpty[T](w.a)
		return nil
	case !w.a.json:
		return w.flush()
	case w.rows == 0:
		return w.a.write([]byte("[]\n"))
	default:
		return w.a.write([]byte("]\n"))
	}
}

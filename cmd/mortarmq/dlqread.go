package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
)

// cleanupTimeout bounds what is tidied up after a run, however it ended.
const cleanupTimeout = 5 * time.Second

// letter is one dead letter.
type letter struct {
	sequence    uint64 // in the dead-letter topic
	env         deadletter.Envelope
	incarnation uint64 // of the source topic
	properties  client.Properties
	key, value  []byte
	redriven    bool // when the reading began
}

// errEnough, returned by a visitor, ends the reading without an error. errRepeated says that the message was no news: it doesn't count
// against the silence.
var (
	errEnough   = errors.New("enough")
	errRepeated = errors.New("seen before")
)

func decodeLetter(topic string, m client.StoredMessage) (*letter, error) {
	l := &letter{sequence: m.Sequence, incarnation: m.ProducerSeq, key: m.Key, properties: m.Properties}
	var err error
	if l.value, err = l.env.Decode(m.Value); err != nil {
		return nil, refusedf("cannot decode message %d of %s: %w; a newer mortarmq may be required", m.Sequence, topic, err)
	}
	l.properties.NullValue = l.env.Flags&deadletter.FlagTombstone != 0 && len(l.value) == 0
	return l, nil
}

// eachLetter calls visit once with every dead letter that a group has now.
func (a *app) eachLetter(ctx context.Context, group string, visit func(*letter) error) error {
	return a.eachLetterFrom(ctx, group, 1, visit)
}

// eachLetterFrom is eachLetter from a sequence on.
func (a *app) eachLetterFrom(ctx context.Context, group string, from uint64, visit func(*letter) error) error {
	topic, err := deadLetterTopic(group)
	if err != nil {
		return err
	}
	_, last, err := a.letters(ctx, group, topic)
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
		l, err := decodeLetter(topic, m)
		if err != nil {
			return err
		}
		l.redriven = redriven(l.sequence)
		return visit(l)
	}
	opening, cancel := a.requestContext(ctx)
	defer cancel()
	r, err := c.NewReader(opening, topic, client.ReaderOptions{From: client.AtSequence(from), StopAtEnd: true})
	switch {
	case errors.Is(err, client.ErrBrokerTooOld):
		return a.readThroughGroup(ctx, c, topic, from, last, each)
	case err != nil:
		return a.brokerError(err)
	}
	defer r.Close()
	return a.readToEnd(ctx, r, each)
}

// readToEnd calls visit with each message, waiting at most --timeout for one.
func (a *app) readToEnd(ctx context.Context, r *client.Reader, visit func(client.StoredMessage) error) error {
	for {
		one, cancel := a.requestContext(ctx)
		m, err := r.Next(one)
		cancel()
		if err == nil {
			err = failed(visit(m))
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, errEnough):
			return nil
		case err != nil:
			return a.brokerError(err)
		}
	}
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
	return a.eachMessage(ctx, k, func(m *client.Message) error {
		defer func() { _ = m.Ack() }() // for the credit
		if m.Sequence > last || !seen.add(m.Sequence) {
			return errRepeated
		}
		err := visit(stored(m))
		if err == nil && len(seen.runs) == 1 && seen.runs[0].last == last {
			err = errEnough
		}
		return err
	})
}

// letters returns the first and last sequence of a group's dead-letter topic, 0 if it has none. A group that does not exist
// is an error, unless it has left dead letters.
func (a *app) letters(ctx context.Context, group, topic string) (first, last uint64, err error) {
	if err := a.checkAdmin(ctx, topic, ""); err != nil {
		return 0, 0, err
	}
	s, err := a.stats(ctx, topic, "")
	if errors.Is(err, errNotFound) {
		if _, err = a.stats(ctx, "", group); errors.Is(err, errNotFound) {
			return 0, 0, refusedf("there is no group %q and no dead-letter topic for it: see 'mortarmq groups list'", group)
		}
		return 0, 0, err
	}
	if err != nil {
		return 0, 0, err
	}
	if t, ok := s.topic(topic); ok && len(t.Partitions) == 1 && t.Partitions[0].FirstSeq <= t.Partitions[0].LastSeq { // else all have been removed
		return t.Partitions[0].FirstSeq, t.Partitions[0].LastSeq, nil
	}
	return 0, 0, nil
}

// redriven returns what tells of each letter of a dead-letter topic, by its sequence, whether its message was put back.
func (a *app) redriven(ctx context.Context, topic string) (func(seq uint64) bool, error) {
	s, err := a.unsettledOf(ctx, topic, redriveGroup)
	if err != nil {
		return nil, err
	}
	g, ok := s.group(topic, redriveGroup)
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

// errSilence means that a letter was expected and none came.
var errSilence = errors.New("no dead letter arrived")

// eachMessage calls visit with each message until that returns an error; errEnough is a good end.
func (a *app) eachMessage(ctx context.Context, k *client.Consumer, visit func(*client.Message) error) error {
	messages := k.Messages()
	silence := time.NewTimer(a.timeout)
	defer silence.Stop()
	for {
		select {
		case m, ok := <-messages:
			if !ok {
				return a.brokerError(k.Err())
			}
			switch err := visit(m); {
			case errors.Is(err, errEnough):
				return nil
			case errors.Is(err, errRepeated):
			case err != nil:
				return err
			default:
				silence.Reset(a.timeout)
			}
		case <-silence.C:
			return unreachablef("%w for %v: check whether another redrive is running, or raise --timeout", errSilence, a.timeout)
		case <-ctx.Done():
			return errInterrupted
		}
	}
}

// tidy runs what is to be done at the end, also after an interrupt.
func (a *app) tidy(ctx context.Context, do func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(cleanupTimeout, a.timeout))
	defer cancel()
	do(ctx)
}

// rowWriter prints rows as they come, in the forms of printRows.
type rowWriter[T any] struct {
	a    *app
	rows int
}

func newRowWriter[T any](a *app) *rowWriter[T] { return &rowWriter[T]{a: a} }

func (w *rowWriter[T]) row(r T) error {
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
		appendRow(&b, reflect.ValueOf(r))
	}
	w.rows++
	return w.a.write(b.Bytes())
}

func (w *rowWriter[T]) end() error {
	switch {
	case !w.a.json:
		return nil
	case w.rows == 0:
		return w.a.write([]byte("[]\n"))
	default:
		return w.a.write([]byte("]\n"))
	}
}

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// ReaderOptions configure NewReader. The zero value reads every partition from its oldest message and then waits for
// new ones.
type ReaderOptions struct {
	// From is where to start in each partition: Earliest, Latest, AtSequence or AtTime. A position outside the
	// partition means its nearest end.
	From ResetTarget
	// Partitions are the partitions to read; empty means all.
	Partitions []uint16
	// StopAtEnd makes Next return io.EOF after the messages that were committed when NewReader was called.
	StopAtEnd bool
	// Ranges, if not empty, replaces the options above. The Reader returns the stored messages from Start to Last of
	// each listed partition, and then io.EOF.
	Ranges []PartitionRange
	// GroupCopies includes the messages that were redriven to one consumer group. They repeat earlier messages, so it is
	// for tools that inspect a topic.
	GroupCopies bool
}

// PartitionRange describes a partition as NewReader found it.
type PartitionRange struct {
	Partition uint16
	// Start is the sequence at which the Reader starts. Last is that of the last committed message, or Start-1 if there
	// was nothing to read.
	Start, Last uint64
}

// StoredMessage is a message returned by a Reader. It needs no acknowledgement.
//
// Its slices belong to the application and are never reused. Messages that were fetched together share about 1 MiB of
// memory, so copy what you keep for long.
type StoredMessage struct {
	Partition  uint16
	Sequence   uint64
	Key, Value []byte
	Properties Properties
	// StoredAt is the broker's time of the publish. Consumers receive the message Delay later; a Reader does not wait.
	StoredAt                time.Time
	Delay                   time.Duration
	ProducerID, ProducerSeq uint64
	// Redriven reports that the message was republished from a dead-letter topic.
	Redriven bool
	// Cancelled reports that no consumer group will start the message. Only Find sets it.
	Cancelled bool
}

// Reader reads the committed messages of a topic without a consumer group, in order within each partition. The broker
// stores nothing for it, and retention does not wait for it: messages that are removed first are skipped with a warning
// in the log. Sequences also have gaps where messages were compacted, aborted or redriven to one consumer group, and at
// dead letters whose source topic the user may not consume. A Reader waits at an open Kafka transaction.
//
// A Reader has its own connection and resumes after a reconnect without gaps or repeats. It reads ahead by one response
// per partition, 16 MiB at most in total, unless single stored batches are too large for that. In a cluster it uses the
// node that the Client's ReadPreference selects, and keeps working while any one node is healthy.
//
// On a spread topic it has a connection to each replica group and reads at least 1 MiB ahead from each. One that is
// down does not delay the others.
//
// Without Partitions or StopAtEnd, a partition that is added later is read from its first message. That includes those
// that a plain topic gains when it is turned into a spread topic.
//
// Next and Buffered are for one goroutine at a time; the other methods may be called from any.
type Reader struct {
	topicName           string
	fetchers            sessionSet[fetcher]
	ranges              []PartitionRange
	rangesMayBeStale    bool
	pages               <-chan fetchedPage
	addedPlacementPages <-chan fetchedPage // from the shares added after a plain topic became a spread topic
	done                <-chan struct{}    // closed when no more pages will arrive
	endCause            func() error       // returns why done was closed

	page                     fetchedPage // what is left of the response being read
	scanner                  batch.Scanner
	unfinishedPartitionCount int // partitions that may still have messages
	err                      error
}

// NewReader opens a Reader and fixes its start positions: with Latest, it gets every message published after NewReader
// returns. The error is ErrUnknownTopic if the topic does not exist. On a spread topic, every replica group that holds
// one of the partitions must respond; a *ShareError names each that does not.
func (c *Client) NewReader(ctx context.Context, topic string, opts ReaderOptions) (*Reader, error) {
	r, err := c.newReader(ctx, topic, opts)
	if err != nil {
		return nil, fmt.Errorf("reader for %q: %w", topic, err)
	}
	return r, nil
}

func (c *Client) newReader(ctx context.Context, topic string, opts ReaderOptions) (*Reader, error) {
	opts, err := opts.expandRanges()
	if err != nil {
		return nil, err
	}
	var t Topic
	reads := c.newReadNodeSelector(topic)
	route, err := c.runPlainOrGetReadRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, err = reads.lookUpTopic(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	opts.Partitions = slices.Compact(slices.Sorted(slices.Values(opts.Partitions)))
	if route != nil {
		return c.newSpreadReader(ctx, route, opts)
	}
	return c.newPlainReader(ctx, t, reads, opts)
}

func (c *Client) newPlainReader(ctx context.Context, t Topic, reads *readNodeSelector,
	opts ReaderOptions) (*Reader, error) {
	f := newFetcher(c, t, opts)
	set := &adoptableSet[fetcher]{plainSession: newSingleSessionSet(t, &f.partitionCount, f)}
	spread := &spreadReader{opts: opts, pages: make(chan fetchedPage), originalFetcher: f}
	f.onAdoption = func(route *Route) {
		spread.placementFetchers = newPlacementSessions(c, route, spread.openFetcher, spread.forwardPages)
		set.adopt(spread.placementFetchers, !opts.StopAtEnd)
		context.AfterFunc(spread.placementFetchers.ctx, spread.close)
	}
	if err := f.open(ctx, reads, 0, maxReadAheadBytes); err != nil {
		return nil, err
	}
	r := readerOf(set, f.pages, f.done, func() error {
		// If another share fails, f is closed too, so the set's error is the real cause.
		if shares := set.spreadSessions.Load(); shares != nil {
			return cmp.Or(shares.err(), f.err)
		}
		return f.err
	})
	r.addedPlacementPages = spread.pages
	return r, nil
}

// readerOf returns a Reader of the open fetchers, whose responses arrive on pages.
func readerOf(fetchers sessionSet[fetcher], pages <-chan fetchedPage, done <-chan struct{},
	cause func() error) *Reader {
	r := &Reader{topicName: fetchers.topic().Name, fetchers: fetchers, pages: pages, done: done, endCause: cause}
	for _, f := range fetchers.sessions() {
		r.rangesMayBeStale = r.rangesMayBeStale || f.rangesMayBeStale
		for _, p := range f.ranges {
			if p.Start < f.endSequence(p) {
				r.unfinishedPartitionCount++
			}
			p.Partition += f.placementPartitionBase
			r.ranges = append(r.ranges, p)
		}
	}
	return r
}

// Topic describes the Reader's topic.
func (r *Reader) Topic() Topic { return r.fetchers.topic() }

// Ranges returns the Reader's partitions in order, as NewReader found them.
func (r *Reader) Ranges() []PartitionRange { return slices.Clone(r.ranges) }

// Stale reports that no leader was reachable when NewReader fixed the positions, so Ranges and StopAtEnd may miss the
// newest messages.
func (r *Reader) Stale() bool { return r.rangesMayBeStale }

// BrokerTime estimates the broker's clock from its latest response, for comparison with StoredAt. On a spread topic it
// is the clock of the first replica group that is read.
func (r *Reader) BrokerTime() time.Time {
	if fetchers := r.fetchers.sessions(); len(fetchers) > 0 {
		return time.Now().Add(time.Duration(fetchers[0].clockSkew.Load()))
	}
	return time.Now()
}

// Buffered reports whether Next can return a message without waiting. If not, it is a good time to flush output.
func (r *Reader) Buffered() bool { return r.err == nil && r.page.nextSequence < r.page.endSequence }

// Next returns the next message, waiting for one until ctx ends; the Reader stays usable after that. Any other error is
// final: io.EOF with StopAtEnd, ErrUnknownTopic if the topic was deleted, ErrRestored, or ErrClosed. Buffered messages
// are returned first.
func (r *Reader) Next(ctx context.Context) (StoredMessage, error) {
	for {
		for !r.Buffered() {
			if err := r.nextPage(ctx); err != nil {
				return StoredMessage{}, err
			}
		}
		s, partition := &r.scanner, r.page.fetcher.placementPartitionBase+r.page.cursor.Partition
		more := s.Next()
		for more && s.Sequence < r.page.nextSequence { // the broker sends whole batches, so skip the earlier messages
			more = s.Next()
		}
		if !more {
			r.page.reportDamage(ctx)
			r.err = fmt.Errorf("reader for %q: partition %d: sequence %d: %w",
				r.topicName, partition, r.page.nextSequence, cmp.Or(s.Err(), errMissingRecord))
			return StoredMessage{}, r.err
		}
		r.page.nextSequence = s.Sequence + 1
		if s.Sequence < r.page.endSequence { // after a gap, the message may be beyond the requested end
			return scannedMessage(partition, s), nil
		}
	}
}

// scannedMessage returns the current message of a scanner.
func scannedMessage(partition uint16, s *batch.Scanner) StoredMessage {
	return StoredMessage{
		Partition: partition, Sequence: s.Sequence, Key: s.Key, Value: s.Value,
		Properties: rawPropertiesOf(&s.Message).decode(),
		StoredAt:   time.UnixMilli(s.StoredAtMs), Delay: time.Duration(s.DelayMs) * time.Millisecond,
		ProducerID: s.ProducerID, ProducerSeq: s.ProducerSeq, Redriven: s.Redriven,
	}
}

var errMissingRecord = errors.New("missing from the broker's response")

// nextPage waits for the next response and lets the fetcher request the one after it.
func (r *Reader) nextPage(ctx context.Context) error {
	if r.unfinishedPartitionCount == 0 && r.err == nil {
		r.err = io.EOF
	}
	if err := cmp.Or(r.err, ctx.Err()); err != nil {
		return err
	}
	select {
	case r.page = <-r.pages:
	case r.page = <-r.addedPlacementPages:
	case <-r.done:
		r.err = fmt.Errorf("reader for %q: %w", r.topicName, r.endCause())
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
	r.scanner.Reset(r.page.records)
	if !r.page.fetcher.releaseCursor(r.page.cursor) {
		r.unfinishedPartitionCount--
	}
	return nil
}

// Close closes the Reader's connection and interrupts a waiting Next. It always returns nil.
func (r *Reader) Close() error {
	closeFetchers(r.fetchers)
	return nil
}

func closeFetchers(set sessionSet[fetcher]) {
	for _, f := range set.stop() {
		f.close()
	}
}

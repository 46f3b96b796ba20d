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
	"github.com/mortarmq/mortarmq/protocol"
)

// ReaderOptions are NewReader's. The zero value reads every partition from its oldest message and then waits for new ones.
type ReaderOptions struct {
	// From is where to start in each partition: Earliest, Latest, AtSequence or AtTime. A position that a partition does not
	// have means its nearest end.
	From ResetTarget
	// Partitions are the partitions to read; empty means all.
	Partitions []uint16
	// StopAtEnd makes Next return io.EOF after the messages that were committed when NewReader was called.
	StopAtEnd bool
}

// PartitionRange describes a partition as NewReader found it.
type PartitionRange struct {
	Partition uint16
	// Start is the sequence at which the Reader starts. Last is that of the last committed message, or Start-1 if there was
	// nothing to read.
	Start, Last uint64
}

// StoredMessage is a message returned by a Reader. It needs no acknowledgement.
//
// Its slices belong to the application and are never reused. Messages that were fetched together share memory, about 1 MiB,
// so copy what you keep for long.
type StoredMessage struct {
	Partition  uint16
	Sequence   uint64
	Key, Value []byte
	Properties Properties
	// StoredAt is the broker's time of the publish. Groups receive the message Delay after it; a Reader does not wait.
	StoredAt                time.Time
	Delay                   time.Duration
	ProducerID, ProducerSeq uint64
	// Redriven reports that the message was republished from a dead-letter topic.
	Redriven bool
}

// Reader reads the committed messages of a topic without a consumer group, in order within each partition. The broker stores
// nothing for it, and retention does not wait for it: messages that are removed first are skipped with a warning in the log.
//
// A Reader has its own connection and resumes after a reconnect without gaps or repeats. It reads ahead by one response per
// partition: 16 MiB at most in all, unless single stored batches are larger than their share. In a cluster it uses the node that the
// Client's ReadPreference selects, and keeps working while any one node is healthy.
//
// Next and Buffered are for one goroutine at a time; the other methods may be called from any.
type Reader struct {
	fetcher *fetcher
	cancel  context.CancelFunc
	done    chan struct{} // closed when the fetcher has ended

	page    page // what is left of the response being read
	scanner batch.Scanner
	open    int // partitions that may still have messages
	err     error
}

// NewReader opens a Reader and fixes its start positions: with Latest, it gets every message published after NewReader returns.
// The error is ErrUnknownTopic if the topic does not exist, and ErrBrokerTooOld if the broker cannot read without a group.
func (c *Client) NewReader(ctx context.Context, topic string, opts ReaderOptions) (*Reader, error) {
	r, err := c.newReader(ctx, topic, opts)
	if err != nil {
		return nil, fmt.Errorf("reader for %q: %w", topic, err)
	}
	return r, nil
}

func (c *Client) newReader(ctx context.Context, topic string, opts ReaderOptions) (*Reader, error) {
	route := c.newReadRoute(topic)
	t, err := route.lookup(ctx)
	if err != nil {
		return nil, err
	}
	opts.Partitions = slices.Compact(slices.Sorted(slices.Values(opts.Partitions)))
	if len(opts.Partitions) == 0 {
		for p := range t.Partitions {
			opts.Partitions = append(opts.Partitions, p)
		}
	} else if p := slices.Max(opts.Partitions); p >= t.Partitions {
		return nil, fmt.Errorf("partition %d is outside 0..%d: %w", p, t.Partitions-1, protocol.CodeUnknownPartition)
	}
	f := newFetcher(c, t, opts)
	f.route = route
	r := &Reader{fetcher: f}
	if r.cancel, r.done, err = c.start(f); err != nil {
		return nil, err
	}
	select {
	case <-f.positioned:
	case <-r.done:
		return nil, f.err
	case <-ctx.Done():
		_ = r.Close()
		return nil, outOfTime(ctx.Err(), f.trouble)
	}
	for _, p := range f.ranges {
		if p.Start < f.end(p) {
			r.open++
		}
	}
	return r, nil
}

// Topic returns what the broker said about the topic.
func (r *Reader) Topic() Topic { return r.fetcher.topic }

// Ranges returns the Reader's partitions in order, as NewReader found them.
func (r *Reader) Ranges() []PartitionRange { return slices.Clone(r.fetcher.ranges) }

// Stale reports that no leader was reachable when NewReader fixed the positions, so Ranges and StopAtEnd may miss the newest messages.
func (r *Reader) Stale() bool { return r.fetcher.stale }

// BrokerTime estimates the broker's clock from its latest response, for comparison with StoredAt.
func (r *Reader) BrokerTime() time.Time { return time.Now().Add(time.Duration(r.fetcher.skew.Load())) }

// Buffered reports whether Next can return a message without waiting. If not, it is a good time to flush output.
func (r *Reader) Buffered() bool { return r.err == nil && r.page.next < r.page.end }

// Next returns the next message, waiting for one until ctx ends; the Reader stays usable after that. Any other error is final:
// io.EOF with StopAtEnd, ErrUnknownTopic if the topic was deleted, or ErrClosed. Buffered messages are returned first.
func (r *Reader) Next(ctx context.Context) (StoredMessage, error) {
	for !r.Buffered() {
		if err := r.turnPage(ctx); err != nil {
			return StoredMessage{}, err
		}
	}
	s, partition := &r.scanner, r.page.cursor.Partition
	more := s.Next()
	for more && s.Sequence < r.page.next { // a batch is sent whole
		more = s.Next()
	}
	if !more || s.Sequence != r.page.next {
		r.err = fmt.Errorf("reader for %q: partition %d: sequence %d: %w", r.fetcher.topic.Name, partition, r.page.next, cmp.Or(s.Err(), errMissingRecord))
		return StoredMessage{}, r.err
	}
	r.page.next++
	return scanned(partition, s), nil
}

// scanned returns the current message of a scanner.
func scanned(partition uint16, s *batch.Scanner) StoredMessage {
	return StoredMessage{
		Partition: partition, Sequence: s.Sequence, Key: s.Key, Value: s.Value, Properties: rawPropertiesOf(&s.Message).decode(),
		StoredAt: time.UnixMilli(s.StoredAtMs), Delay: time.Duration(s.DelayMs) * time.Millisecond,
		ProducerID: s.ProducerID, ProducerSeq: s.ProducerSeq, Redriven: s.Redriven,
	}
}

var errMissingRecord = errors.New("missing from the broker's response")

// turnPage waits for the next response and lets the fetcher request the one after it.
func (r *Reader) turnPage(ctx context.Context) error {
	if r.open == 0 && r.err == nil {
		r.err = io.EOF
	}
	if err := cmp.Or(r.err, ctx.Err()); err != nil {
		return err
	}
	select {
	case r.page = <-r.fetcher.pages:
	case <-r.done:
		r.err = fmt.Errorf("reader for %q: %w", r.fetcher.topic.Name, r.fetcher.err)
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
	r.scanner.Reset(r.page.records)
	if !r.fetcher.release(r.page.cursor) {
		r.open--
	}
	return nil
}

// Close closes the Reader's connection and interrupts a waiting Next. It always returns nil.
func (r *Reader) Close() error {
	r.cancel()
	<-r.done
	return nil
}

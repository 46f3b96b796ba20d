package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxFetches bounds a Reader's requests in flight plus its unread responses, and readAhead their bytes.
	maxFetches    = 256
	readAhead     = 16 << 20
	maxFetchBytes = 1 << 20
)

// readCursor is a Reader's position in a partition. It passes from idle to a request to a page and back, and belongs to
// the goroutine that took it last.
type readCursor struct {
	PartitionRange
	next uint64
	mark readMark
}

// page is a response that holds the messages from next up to, but not including, end.
type page struct {
	fetcher   *fetcher
	cursor    *readCursor
	node      string  // the address that it came from
	client    *Client // that reached it
	records   []byte
	next, end uint64
	gaps      bool // some of them may be missing
}

// fetcher is a Reader's session with one replica group. It requests only what it can buffer, so it keeps reading its
// connection however slow the application is. No send on its channels blocks, except the one that takes a slot.
type fetcher struct {
	client  *Client
	topic   Topic
	binding topicBinding
	grown   partitionCount
	grows   bool // it also reads the partitions that are added later
	opts    ReaderOptions
	route   *readRoute
	first   uint16 // the global number of partition 0
	ahead   int    // bytes; see readAhead
	cancel  context.CancelFunc
	done    chan struct{} // closed when the session has ended
	// onAdoption is set on a plain topic.
	onAdoption func(*Route)

	positioned chan struct{} // closed when ranges is complete
	ranges     []PartitionRange
	stale      bool          // ranges did not come from a leader
	cursors    []*readCursor // only the session's goroutine changes them
	node       string        // the address of the current connection
	cluster    [16]byte      // the id of the cluster in which the cursors are known to hold
	width      atomic.Int32  // how many partitions it reads
	skew       atomic.Int64  // the broker's clock minus ours

	idle  cursorQueue
	pages chan page
	slots chan struct{} // one element for each cursor that is in flight or in pages

	// Why the last attempt failed and why the session ended. Others read them only after its end.
	trouble, err error
}

func newFetcher(c *Client, t Topic, opts ReaderOptions) *fetcher {
	f := &fetcher{client: c, topic: t, opts: opts, positioned: make(chan struct{})}
	if len(opts.Partitions) == 0 {
		f.grows = !opts.StopAtEnd
		for p := range t.Partitions {
			f.opts.Partitions = append(f.opts.Partitions, p)
		}
	}
	n := min(len(f.opts.Partitions), maxFetches)
	if f.width.Store(int32(len(f.opts.Partitions))); f.grows {
		n = maxFetches
	}
	f.idle.pushed, f.pages, f.slots = make(chan struct{}, 1), make(chan page, n), make(chan struct{}, n)
	return f
}

// open starts to read, up to ahead bytes ahead, and waits until the start positions are fixed. first is the global
// number of partition 0.
func (f *fetcher) open(ctx context.Context, reads *readRoute, first uint16, ahead int) (err error) {
	if err := checkPartitions(f.opts.Partitions, int(f.topic.Partitions)); err != nil {
		return err
	}
	f.route, f.first, f.ahead = reads, first, ahead
	f.cancel, f.done, err = f.client.link.Start(f)
	if err != nil {
		return err
	}
	select {
	case <-f.positioned:
		return nil
	case <-f.done:
		return f.err
	case <-ctx.Done():
		f.close()
		return link.WithLastError(ctx.Err(), f.trouble)
	}
}

func (f *fetcher) close() {
	f.cancel()
	<-f.done
}

// end returns the first sequence of a partition that is not to be read.
func (f *fetcher) end(p PartitionRange) uint64 {
	if f.opts.StopAtEnd {
		return p.Last + 1
	}
	return math.MaxUint64
}

// schedule queues c for its next request, and reports false if it has reached its end instead.
func (f *fetcher) schedule(c *readCursor) bool {
	more := c.next < f.end(c.PartitionRange)
	if more {
		f.idle.push(c)
	}
	return more
}

// acquire waits for a slot and an idle cursor. It returns nil when ctx ends.
func (f *fetcher) acquire(ctx context.Context) *readCursor {
	select {
	case f.slots <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	c := f.idle.take(ctx)
	if c == nil {
		<-f.slots
	}
	return c
}

// release frees c's slot and schedules it.
func (f *fetcher) release(c *readCursor) bool {
	<-f.slots
	return f.schedule(c)
}

func (f *fetcher) Serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	if !l.Broker.Features.Has(protocol.FeatureFetch) {
		if err := l.CheckLeader(); err != nil {
			return false, err // during an upgrade the leader may be newer
		}
		return false, fmt.Errorf("%w: %s cannot read without a group", ErrBrokerTooOld, l.Addr)
	}
	at := &readLink{Conn: l}
	if l.Broker.Features.Has(protocol.FeatureFollowerReads) {
		if at, err = f.route.admit(l); err != nil {
			return false, err
		}
	}
	if err := f.prepare(at); err != nil {
		return false, err
	}
	if f.addCursors(); at.role != protocol.NodeLeading {
		_, stop := f.client.untilLeader(ctx, at)
		defer stop(nil)
	}
	err = f.route.divert(ctx, at, func(from *readLink) (err error) {
		from.Ready = l.Ready
		s := newFetchStream(f, from.Conn)
		s.accept, s.gaps = from.role, from.Broker.Features.Has(protocol.FeatureGaps)
		f.node = from.Addr
		progress, err = s.run(ctx)
		return err
	})
	return progress, err
}

// bind checks that the topic is still the same. Only a leader knows for sure that it is not.
func (f *fetcher) bind(l *readLink) error {
	if l.role == protocol.NodeLeading {
		return f.grown.bind(f.client, l.Conn, f.topic, &f.binding, false)
	}
	if !l.holds(&f.topic, &f.binding) {
		return fmt.Errorf("%s has another topic named %q, and no leader is reachable to tell which is current",
			l.Addr, f.topic.Name)
	}
	f.binding = l.binding
	return nil
}

// prepare binds the topic and, the first time, resolves the start positions.
func (f *fetcher) prepare(l *readLink) (err error) {
	if err := f.bind(l); err != nil {
		return err
	}
	if f.ranges != nil {
		if l.Broker.ClusterID != f.cluster {
			err = f.checkMarks(l)
		}
		if err == nil {
			f.cluster = l.Broker.ClusterID
		}
		return err
	}
	var cursors []*readCursor
	for partitions := range slices.Chunk(f.opts.Partitions, maxFetches) {
		if cursors, err = f.locate(l, cursors, partitions); err != nil {
			return err
		}
	}
	for _, c := range cursors {
		f.ranges = append(f.ranges, c.PartitionRange)
		f.schedule(c)
	}
	f.cursors, f.stale, f.cluster = cursors, l.role != protocol.NodeLeading, l.Broker.ClusterID
	close(f.positioned)
	return nil
}

// locate appends the cursors of some partitions. Only a time makes the broker read a record for that.
func (f *fetcher) locate(l *readLink, cursors []*readCursor, partitions []uint16) ([]*readCursor, error) {
	from := f.opts.From
	m := protocol.Fetch{TopicID: uint32(f.topic.ID), Incarnation: f.binding.incarnation(), Start: protocol.FetchFromEnd,
		MaxBytes: 1, Accept: l.role}
	if from.to == protocol.ResetTime {
		m.Start, m.Position = protocol.FetchFromTime, from.value
	}
	var frames []byte
	for _, m.Partition = range partitions {
		frames = m.AppendFrame(frames)
	}
	if _, err := l.Write(frames); err != nil {
		return nil, err
	}
	for _, partition := range partitions {
		r, err := f.awaitResult(l)
		if err != nil {
			return nil, err
		}
		mark := readMark{r.Last + 1, r.NowMs}
		if want, ok := f.opts.rangeOf(f.first + partition); ok {
			from, r.Last = AtSequence(want.Start), min(r.Last, want.Last)
		}
		if from.to == protocol.ResetEarliest || from.to == protocol.ResetSequence {
			r.Start = max(from.value, r.Oldest, 1)
			if l.role == protocol.NodeLeading {
				r.Start = min(r.Start, r.Last+1) // on another node the sequence may be yet to come
			}
			r.Last = max(r.Last, r.Start-1)
		}
		if !f.opts.StopAtEnd { // which relies on all messages up to Last
			mark.next = min(mark.next, r.Start)
		}
		cursors = append(cursors, &readCursor{PartitionRange{partition, r.Start, r.Last}, r.Start, mark})
	}
	return cursors, nil
}

// awaitResult returns the result of the oldest FETCH on l, and drops its records.
func (f *fetcher) awaitResult(l *readLink) (protocol.FetchResult, error) {
	result, err := l.Await(protocol.OpFetch)
	if err != nil {
		return protocol.FetchResult{}, err
	}
	return f.decodeResult(result)
}

func (f *fetcher) decodeResult(result []byte) (r protocol.FetchResult, err error) {
	if err = r.Decode(result); err == nil {
		f.skew.Store(int64(time.Until(time.UnixMilli(int64(r.NowMs)))))
	}
	return r, err
}

// advance moves c past a response that covers first up to next, and hands the page to the application. No message
// before next was stored after timeMs.
func (f *fetcher) advance(c *readCursor, records []byte, first, next, timeMs uint64, gaps bool) {
	if next <= c.next {
		f.release(c)
		return
	}
	if !gaps {
		f.warnOfRemoval(c.Partition, c.next, first)
	}
	p := page{fetcher: f, cursor: c, node: f.node, client: f.client, records: records, next: max(first, c.next),
		end: min(next, f.end(c.PartitionRange)), gaps: gaps}
	c.next = next
	if next > c.mark.next {
		c.mark = readMark{next, timeMs}
	}
	f.pages <- p
}

// warnOfRemoval logs that a partition began at oldest when it was read from an earlier sequence.
func (f *fetcher) warnOfRemoval(partition uint16, from, oldest uint64) {
	if oldest > from {
		f.client.cfg.Logger.Warn("retention removed messages before they were read", "topic", f.topic.Name,
			"partition", f.first+partition, "from", from, "count", oldest-from)
	}
}

func (f *fetcher) Down(err error) error {
	f.trouble = link.MostInformative(f.trouble, err)
	var refusal *Error
	switch {
	case errors.Is(err, ErrUnknownTopic), errors.Is(err, ErrBrokerTooOld), errors.Is(err, ErrRestored):
		return err
	case errors.As(err, &refusal) && refusal.RequestOp == protocol.OpFetch && !refusal.Code.Retriable() &&
		!f.client.link.ShouldLeave(refusal):
		return err
	}
	return nil
}

func (f *fetcher) Ended(err error) { f.err = err }
func (f *fetcher) LogAttrs() []any { return []any{"reader", f.topic.Name} }
func (f *fetcher) Urgent() bool    { return false }

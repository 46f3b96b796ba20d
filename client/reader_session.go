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
	// maxOutstandingFetches bounds the number of a Reader's requests in flight plus its unread responses.
	// maxReadAheadBytes bounds their total size, and maxFetchBytes the size of one response.
	maxOutstandingFetches = 256
	maxReadAheadBytes     = 16 << 20
	maxFetchBytes         = 1 << 20
)

// readCursor is a Reader's position in a partition. It waits in fetcher.idleCursors, then belongs to a FETCH in flight,
// then to the fetchedPage of the response, and then returns to idleCursors. Only the goroutine that took it last may
// use it.
type readCursor struct {
	PartitionRange
	nextSequence  uint64
	restoreMarker restoreCheckMarker
}

// fetchedPage is one FETCH response. It holds the messages from nextSequence up to, but not including, endSequence.
// Some of those sequences may have no message.
type fetchedPage struct {
	fetcher                   *fetcher
	cursor                    *readCursor
	nodeAddr                  string  // the address that it came from
	client                    *Client // the client that connected to that node
	records                   []byte
	nextSequence, endSequence uint64
}

// fetcher is a Reader's session with one replica group. It requests only as much as it can buffer, so it can keep
// reading its connection however slow the application is. Sends on its channels never block, except the send on
// fetchSlots.
type fetcher struct {
	client                 *Client
	topic                  Topic
	binding                topicBinding
	partitionCount         partitionCountTracker
	readsAddedPartitions   bool // it also reads the partitions that are added later
	opts                   ReaderOptions
	nodeSelector           *readNodeSelector
	placementPartitionBase uint16 // the global number of partition 0
	readAheadBytes         int    // this fetcher's part of maxReadAheadBytes
	cancel                 context.CancelFunc
	done                   chan struct{} // closed when the session has ended
	// onAdoption is called when the plain topic becomes a spread topic. It is nil for a share of a spread topic.
	onAdoption func(*Route)

	startPositionsKnown chan struct{} // closed when ranges is complete
	ranges              []PartitionRange
	rangesMayBeStale    bool          // ranges did not come from a leader
	cursors             []*readCursor // only the session's goroutine changes them
	nodeAddr            string        // the address of the current connection
	clusterID           [16]byte      // the cluster in which the cursors are known to be valid
	cursorCount         atomic.Int32  // how many partitions it reads
	clockSkew           atomic.Int64  // the broker's clock minus ours

	idleCursors cursorQueue
	pages       chan fetchedPage
	fetchSlots  chan struct{} // one element for each cursor that is in flight or in pages

	// lastErr is why the last attempt to connect failed, and err is why the session ended. Other goroutines may
	// read them only after the session has ended.
	lastErr, err error
}

func newFetcher(c *Client, t Topic, opts ReaderOptions) *fetcher {
	f := &fetcher{client: c, topic: t, opts: opts, startPositionsKnown: make(chan struct{})}
	if len(opts.Partitions) == 0 {
		f.readsAddedPartitions = !opts.StopAtEnd
		for p := range t.Partitions {
			f.opts.Partitions = append(f.opts.Partitions, p)
		}
	}
	n := min(len(f.opts.Partitions), maxOutstandingFetches)
	f.cursorCount.Store(int32(len(f.opts.Partitions)))
	if f.readsAddedPartitions {
		n = maxOutstandingFetches
	}
	f.idleCursors.pushed, f.pages, f.fetchSlots =
		make(chan struct{}, 1), make(chan fetchedPage, n), make(chan struct{}, n)
	return f
}

// open starts the session and waits until the start positions are fixed. The argument first is the global number of
// partition 0, and the argument ahead is how many bytes the fetcher may read ahead.
func (f *fetcher) open(ctx context.Context, reads *readNodeSelector, first uint16, ahead int) (err error) {
	if err := checkPartitions(f.opts.Partitions, int(f.topic.Partitions)); err != nil {
		return err
	}
	f.nodeSelector, f.placementPartitionBase, f.readAheadBytes = reads, first, ahead
	f.cancel, f.done, err = f.client.link.StartSession(f)
	if err != nil {
		return err
	}
	select {
	case <-f.startPositionsKnown:
		return nil
	case <-f.done:
		return f.err
	case <-ctx.Done():
		f.close()
		return link.WithLastError(ctx.Err(), f.lastErr)
	}
}

func (f *fetcher) close() {
	f.cancel()
	<-f.done
}

// endSequence returns the first sequence of a partition that is not to be read.
func (f *fetcher) endSequence(p PartitionRange) uint64 {
	if f.opts.StopAtEnd {
		return p.Last + 1
	}
	return math.MaxUint64
}

// scheduleNextFetch queues c for its next request and returns true. If c has reached the end of its range, it returns
// false instead.
func (f *fetcher) scheduleNextFetch(c *readCursor) bool {
	more := c.nextSequence < f.endSequence(c.PartitionRange)
	if more {
		f.idleCursors.push(c)
	}
	return more
}

// acquireCursor waits until another FETCH may be sent, and returns the cursor to send it for. It returns nil when ctx
// ends.
func (f *fetcher) acquireCursor(ctx context.Context) *readCursor {
	select {
	case f.fetchSlots <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	c := f.idleCursors.take(ctx)
	if c == nil {
		<-f.fetchSlots
	}
	return c
}

// releaseCursor undoes acquireCursor, and queues c for its next FETCH. It returns false if c has nothing more to read.
func (f *fetcher) releaseCursor(c *readCursor) bool {
	<-f.fetchSlots
	return f.scheduleNextFetch(c)
}

func (f *fetcher) Serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	at := &readConn{Conn: l}
	if l.BrokerInfo.Features.Has(protocol.FeatureFollowerReads) {
		if at, err = f.nodeSelector.tryNode(l); err != nil {
			return false, err
		}
	}
	if err := f.prepareCursors(at); err != nil {
		return false, err
	}
	f.addCursors()
	if at.role != protocol.NodeLeading {
		_, stop := f.client.reconnectWhenLeaderFound(ctx, at)
		defer stop(nil)
	}
	err = f.nodeSelector.usePreferredNode(ctx, at, func(from *readConn) (err error) {
		from.MarkReady = l.MarkReady
		s := newFetchStream(f, from.Conn)
		s.acceptedRole = from.role
		f.nodeAddr = from.Addr
		progress, err = s.run(ctx)
		return err
	})
	return progress, err
}

// bindTopic checks that the topic at l is still the session's topic. A mismatch ends the session only if the leader
// reports it, because other nodes may have outdated metadata.
func (f *fetcher) bindTopic(l *readConn) error {
	if l.role == protocol.NodeLeading {
		return f.partitionCount.bindTopic(f.client, l.Conn, f.topic, &f.binding)
	}
	if !l.hasSameTopic(&f.topic, &f.binding) {
		return fmt.Errorf("%s has another topic named %q, and no leader is reachable to tell which is current",
			l.Addr, f.topic.Name)
	}
	f.binding = l.binding
	return nil
}

// prepareCursors binds the topic and, the first time, resolves the start positions.
func (f *fetcher) prepareCursors(l *readConn) (err error) {
	if err := f.bindTopic(l); err != nil {
		return err
	}
	if f.ranges != nil {
		if l.BrokerInfo.ClusterID != f.clusterID {
			err = f.checkCursorsAfterRestore(l)
		}
		if err == nil {
			f.clusterID = l.BrokerInfo.ClusterID
		}
		return err
	}
	var cursors []*readCursor
	for partitions := range slices.Chunk(f.opts.Partitions, maxOutstandingFetches) {
		if cursors, err = f.resolveCursors(l, cursors, partitions); err != nil {
			return err
		}
	}
	for _, c := range cursors {
		f.ranges = append(f.ranges, c.PartitionRange)
		f.scheduleNextFetch(c)
	}
	f.cursors, f.rangesMayBeStale, f.clusterID = cursors, l.role != protocol.NodeLeading, l.BrokerInfo.ClusterID
	close(f.startPositionsKnown)
	return nil
}

// resolveCursors looks up the start positions of some partitions and appends their cursors. The broker reads a record
// only to resolve a time.
func (f *fetcher) resolveCursors(l *readConn, cursors []*readCursor, partitions []uint16) ([]*readCursor, error) {
	from := f.opts.From
	m := protocol.Fetch{TopicID: uint32(f.topic.ID), Incarnation: f.binding.incarnation(), Start: protocol.FetchFromEnd,
		MaxBytes: 1, Accept: l.role}
	if from.to == protocol.ResetTime {
		m.Start, m.Position = protocol.FetchFromTime, from.value
		m.GroupCopies = f.opts.GroupCopies && l.BrokerInfo.Features.Has(protocol.FeatureGroupCopies)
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
		mark := restoreCheckMarker{r.Last + 1, r.NowMs}
		if want, ok := f.opts.rangeOf(f.placementPartitionBase + partition); ok {
			from, r.Last = AtSequence(want.Start), min(r.Last, want.Last)
		}
		if from.to == protocol.ResetEarliest || from.to == protocol.ResetSequence {
			r.Start = max(from.value, r.Oldest, 1)
			if l.role == protocol.NodeLeading {
				r.Start = min(r.Start, r.Last+1) // only the leader knows the true end
			}
			r.Last = max(r.Last, r.Start-1)
		}
		if !f.opts.StopAtEnd { // a Reader that follows the partition relies only on the messages before Start
			mark.nextSequence = min(mark.nextSequence, r.Start)
		}
		cursors = append(cursors, &readCursor{PartitionRange{partition, r.Start, r.Last}, r.Start, mark})
	}
	return cursors, nil
}

// awaitResult returns the result of the oldest FETCH on l, and drops its records.
func (f *fetcher) awaitResult(l *readConn) (protocol.FetchResult, error) {
	result, err := l.AwaitResponse(protocol.OpFetch)
	if err != nil {
		return protocol.FetchResult{}, err
	}
	return f.decodeResult(result)
}

func (f *fetcher) decodeResult(result []byte) (r protocol.FetchResult, err error) {
	if err = r.Decode(result); err == nil {
		f.clockSkew.Store(int64(time.Until(time.UnixMilli(int64(r.NowMs)))))
	}
	return r, err
}

// advanceCursor moves c past a response that covers the sequences [first, next), and hands the response to the
// application. All messages before the sequence next were stored at or before timeMs.
func (f *fetcher) advanceCursor(c *readCursor, records []byte, first, next, timeMs uint64) {
	if next <= c.nextSequence {
		f.releaseCursor(c)
		return
	}
	p := fetchedPage{fetcher: f, cursor: c, nodeAddr: f.nodeAddr, client: f.client, records: records,
		nextSequence: max(first, c.nextSequence),
		endSequence:  min(next, f.endSequence(c.PartitionRange))}
	c.nextSequence = next
	if next > c.restoreMarker.nextSequence {
		c.restoreMarker = restoreCheckMarker{next, timeMs}
	}
	f.pages <- p
}

// warnOfRemoval logs a warning if retention removed messages before they were read. The argument from is the sequence
// that the Reader asked for, and the argument oldest is the partition's first sequence.
func (f *fetcher) warnOfRemoval(partition uint16, from, oldest uint64) {
	if oldest > from {
		f.client.cfg.Logger.Warn("retention removed messages before they were read", "topic", f.topic.Name,
			"partition", f.placementPartitionBase+partition, "from", from, "count", oldest-from)
	}
}

func (f *fetcher) OnDown(err error) error {
	f.lastErr = link.MoreInformativeError(f.lastErr, err)
	var refusal *Error
	switch {
	case errors.Is(err, ErrUnknownTopic), errors.Is(err, ErrRestored):
		return err
	case errors.As(err, &refusal) && refusal.RequestOp == protocol.OpFetch && !refusal.Code.Retriable() &&
		!f.client.link.NeedsNewConnection(refusal):
		return err
	}
	return nil
}

func (f *fetcher) OnEnded(err error)       { f.err = err }
func (f *fetcher) LogAttrs() []any         { return []any{"reader", f.topic.Name} }
func (f *fetcher) IsReconnectUrgent() bool { return false }

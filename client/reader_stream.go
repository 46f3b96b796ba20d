package client

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// fetchWait is how long the broker may hold a FETCH while the partition has no new messages. It is short because
	// the results of later requests queue behind such a FETCH. maxPendingResults bounds how many can queue.
	fetchWait         = 250 * time.Millisecond
	maxPendingResults = 8192
	// rotatingFetchWait replaces fetchWait if there are more than maxOutstandingFetches partitions, which then have to
	// take turns.
	rotatingFetchWait = 50 * time.Millisecond
)

var errUnrequestedFetch = errors.New("client: the broker responded to a FETCH that was not sent")

// fetchStream is a fetcher's state for one connection. The broker responds to a FETCH with a RECORDS frame, if there
// are messages, and with a result. Results arrive in the order of the requests, so they can be delayed by the long poll
// of a quiet partition. RECORDS frames are not delayed, so a request counts as complete as soon as its records arrive.
type fetchStream struct {
	*fetcher
	conn           *link.Conn
	acceptedRole   protocol.NodeRole
	awaitingResult chan *fetchRequest // the requests whose result is due, oldest first

	mu           sync.Mutex
	openRequests map[uint16]*fetchRequest // the incomplete requests, by partition
}

type fetchRequest struct {
	cursor       *readCursor
	fromSequence uint64
}

func newFetchStream(f *fetcher, l *link.Conn) *fetchStream {
	return &fetchStream{fetcher: f, conn: l, awaitingResult: make(chan *fetchRequest, maxPendingResults),
		openRequests: map[uint16]*fetchRequest{}}
}

// run fetches until the connection fails, and then returns the cursors of incomplete requests to the fetcher.
func (s *fetchStream) run(ctx context.Context) (progress bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() { s.sendFetches(ctx) })
	watch := newTicker(s.client.cfg.TickInterval, s.keepAlive)
	for err = s.receive(); err == nil; err = s.receive() {
		progress = true
		s.conn.MarkReady()
	}
	cancel()
	s.conn.Close()
	watch.stop()
	writer.Wait()
	for _, r := range s.openRequests {
		s.releaseCursor(r.cursor)
	}
	return progress, err
}

// sendFetches sends a FETCH for every cursor that becomes idle, until ctx ends.
func (s *fetchStream) sendFetches(ctx context.Context) {
	m := protocol.Fetch{TopicID: uint32(s.topic.ID), Incarnation: s.binding.incarnation(), Accept: s.acceptedRole,
		Gaps: true, WaitMs: uint16(fetchWait.Milliseconds())}
	m.GroupCopies = s.opts.GroupCopies && s.conn.BrokerInfo.Features.Has(protocol.FeatureGroupCopies)
	var frames []byte
	for c := s.acquireCursor(ctx); c != nil; c = s.acquireCursor(ctx) {
		width := int(s.cursorCount.Load())
		m.MaxBytes = uint32(min(s.readAheadBytes/min(width, maxOutstandingFetches), maxFetchBytes))
		if width > maxOutstandingFetches {
			m.WaitMs = uint16(rotatingFetchWait.Milliseconds())
		}
		m.Partition, m.Position = c.Partition, c.nextSequence
		r := &fetchRequest{c, c.nextSequence}
		s.mu.Lock()
		s.openRequests[c.Partition] = r
		s.mu.Unlock()
		select {
		case s.awaitingResult <- r:
		case <-ctx.Done():
			return
		}
		frames = m.AppendFrame(frames)
		// Send the gathered requests now if the next iteration may block.
		if s.idleCursors.empty() || len(s.fetchSlots) == cap(s.fetchSlots) ||
			len(s.awaitingResult) == cap(s.awaitingResult) {
			s.write(frames)
			frames = frames[:0]
		}
	}
}

func (s *fetchStream) write(frames []byte) {
	s.conn.MarkSent()
	if _, err := s.conn.Write(frames); err != nil {
		s.conn.Abort(err)
	}
}

// keepAlive runs every tick. It polls the partition count when that is due, and tells the link if responses are
// outstanding. If the connection is idle because the application is not reading, it sends a PING.
func (s *fetchStream) keepAlive() {
	if query := s.partitionCount.pollRequestIfDue(s.topic.ID, &s.binding); query != nil {
		s.write(query)
	}
	switch {
	case len(s.awaitingResult) > 0:
		s.client.link.ScanIfOverdue(s.conn)
	case s.conn.SilentFor() >= s.client.cfg.Keepalive:
		s.write(protocol.AppendPing(nil))
	}
}

// receive handles one frame.
func (s *fetchStream) receive() error {
	op, payload, err := s.conn.NextFrame()
	if err != nil {
		return err
	}
	if op == protocol.OpRecords {
		return s.onRecords(payload)
	}
	if s.partitionCount.tryHandlePollResponse(op, payload) {
		s.addCursors()
		return nil
	}
	result, answered, err := link.MatchResponse(protocol.OpFetch, op, payload)
	if err != nil || !answered {
		return err
	}
	return s.onResult(result)
}

func (s *fetchStream) onRecords(payload []byte) error {
	var m protocol.Records
	if err := m.Decode(bytes.Clone(payload)); err != nil {
		return err
	}
	first, next, lastMs, err := batch.TimedSpan(m.Records)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.openRequests[m.Partition]
	if r == nil {
		return errUnrequestedFetch
	}
	if first > r.cursor.nextSequence { // verify the record before skipping to its sequence
		var check batch.Scanner
		check.Reset(m.Records)
		if !check.Next() {
			return check.Err()
		}
	}
	delete(s.openRequests, m.Partition)
	s.advanceCursor(r.cursor, m.Records, first, next, lastMs)
	return nil
}

func (s *fetchStream) onResult(payload []byte) error {
	result, err := s.decodeResult(payload)
	if err != nil {
		return err
	}
	if len(s.awaitingResult) == 0 {
		return errUnrequestedFetch
	}
	r := <-s.awaitingResult
	// Only the result shows whether retention, not a gap, caused missing sequences.
	s.warnOfRemoval(r.cursor.Partition, r.fromSequence, result.Oldest)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.openRequests[r.cursor.Partition] == r { // it had no records
		delete(s.openRequests, r.cursor.Partition)
		s.advanceCursor(r.cursor, nil, result.Start, result.Start, result.NowMs)
	}
	return nil
}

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
	// fetchWait is the long poll. It is short because the results of later requests queue behind it, up to maxFetchResults.
	fetchWait       = 250 * time.Millisecond
	maxFetchResults = 8192
	// rotatingFetchWait replaces it when more than maxFetches partitions have to take turns.
	rotatingFetchWait = 50 * time.Millisecond
)

var errUnrequested = errors.New("client: the broker responded to a FETCH that was not sent")

// fetchStream is a fetcher's state for one connection. Results come in request order, so they wait behind the long poll
// of a quiet partition. RECORDS frames do not, so a request counts as complete when its records arrive.
type fetchStream struct {
	*fetcher
	conn           *link.Conn
	acceptedRole   protocol.NodeRole
	supportsGaps   bool               // the broker takes protocol.Fetch.Gaps
	awaitingResult chan *fetchRequest // the requests whose result is due, oldest first

	mu           sync.Mutex
	openRequests map[uint16]*fetchRequest // the incomplete requests, by partition
}

type fetchRequest struct {
	cursor *readCursor
	from   uint64
}

func newFetchStream(f *fetcher, l *link.Conn) *fetchStream {
	return &fetchStream{fetcher: f, conn: l, awaitingResult: make(chan *fetchRequest, maxFetchResults),
		openRequests: map[uint16]*fetchRequest{}}
}

// run fetches until the connection fails, and then returns the cursors of incomplete requests to the fetcher.
func (s *fetchStream) run(ctx context.Context) (progress bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() { s.sendFetches(ctx) })
	watch := newTicker(s.client.cfg.Tick, s.keepAlive)
	for err = s.receive(); err == nil; err = s.receive() {
		progress = true
		s.conn.Ready()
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
		Gaps: s.supportsGaps, WaitMs: uint16(fetchWait.Milliseconds())}
	var frames []byte
	for c := s.acquireCursor(ctx); c != nil; c = s.acquireCursor(ctx) {
		width := int(s.cursorCount.Load())
		m.MaxBytes = uint32(min(s.readAheadBytes/min(width, maxFetches), maxFetchBytes))
		if width > maxFetches {
			m.WaitMs = uint16(rotatingFetchWait.Milliseconds())
		}
		m.Partition, m.Position = c.Partition, c.next
		r := &fetchRequest{c, c.next}
		s.mu.Lock()
		s.openRequests[c.Partition] = r
		s.mu.Unlock()
		select {
		case s.awaitingResult <- r:
		case <-ctx.Done():
			return
		}
		frames = m.AppendFrame(frames)
		// The next iteration may block.
		if s.idleCursors.empty() || len(s.slots) == cap(s.slots) || len(s.awaitingResult) == cap(s.awaitingResult) {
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

// keepAlive watches a broker that owes responses, and pings one that gets no requests because the application is not reading.
func (s *fetchStream) keepAlive() {
	if query := s.partitionCount.pollFrame(s.conn, s.topic.ID, &s.binding); query != nil {
		s.write(query)
	}
	switch {
	case len(s.awaitingResult) > 0:
		s.client.link.Waiting(s.conn)
	case s.conn.Quiet() >= s.client.cfg.Keepalive:
		s.write(protocol.AppendPing(nil))
	}
}

// receive handles one frame.
func (s *fetchStream) receive() error {
	op, payload, err := s.conn.Next()
	if err != nil {
		return err
	}
	if op == protocol.OpRecords {
		return s.onRecords(payload)
	}
	if s.partitionCount.consumeResponse(op, payload) {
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
		return errUnrequested
	}
	if first > r.cursor.next { // verify the record before skipping to its sequence
		var check batch.Scanner
		check.Reset(m.Records)
		if !check.Next() {
			return check.Err()
		}
	}
	delete(s.openRequests, m.Partition)
	s.advanceCursor(r.cursor, m.Records, first, next, lastMs, s.supportsGaps)
	return nil
}

func (s *fetchStream) onResult(payload []byte) error {
	result, err := s.decodeResult(payload)
	if err != nil {
		return err
	}
	if len(s.awaitingResult) == 0 {
		return errUnrequested
	}
	r := <-s.awaitingResult
	if s.supportsGaps { // only the result tells retention from a gap
		s.warnOfRemoval(r.cursor.Partition, r.from, result.Oldest)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.openRequests[r.cursor.Partition] == r { // it had no records
		delete(s.openRequests, r.cursor.Partition)
		s.advanceCursor(r.cursor, nil, result.Start, result.Start, result.NowMs, s.supportsGaps)
	}
	return nil
}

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

// fetchStream is the life of one connection of a fetcher. Results come in request order, so they wait behind the long poll of
// a quiet partition. RECORDS frames do not, so a request counts as complete when its records arrive.
type fetchStream struct {
	*fetcher
	conn    *link.Conn
	accept  protocol.NodeRole
	gaps    bool               // the broker takes protocol.Fetch.Gaps
	results chan *fetchRequest // the requests whose result is due, oldest first

	mu   sync.Mutex
	open map[uint16]*fetchRequest // the incomplete requests, by partition
}

type fetchRequest struct {
	cursor *readCursor
	from   uint64
}

func newFetchStream(f *fetcher, l *link.Conn) *fetchStream {
	return &fetchStream{fetcher: f, conn: l, results: make(chan *fetchRequest, maxFetchResults), open: map[uint16]*fetchRequest{}}
}

// run fetches until the connection fails, and then returns the cursors of incomplete requests to the fetcher.
func (s *fetchStream) run(ctx context.Context) (progress bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() { s.request(ctx) })
	watch := newTicker(s.client.cfg.Tick, s.keepAlive)
	for err = s.receive(); err == nil; err = s.receive() {
		progress = true
		s.conn.Ready()
	}
	cancel()
	s.conn.Close()
	watch.stop()
	writer.Wait()
	for _, r := range s.open {
		s.release(r.cursor)
	}
	return progress, err
}

// request sends a FETCH for every cursor that becomes idle, until ctx ends.
func (s *fetchStream) request(ctx context.Context) {
	m := protocol.Fetch{TopicID: uint32(s.topic.ID), Incarnation: s.binding.incarnation(), Accept: s.accept,
		Gaps: s.gaps, WaitMs: uint16(fetchWait.Milliseconds())}
	var frames []byte
	for c := s.acquire(ctx); c != nil; c = s.acquire(ctx) {
		width := int(s.width.Load())
		m.MaxBytes = uint32(min(s.ahead/min(width, maxFetches), maxFetchBytes))
		if width > maxFetches {
			m.WaitMs = uint16(rotatingFetchWait.Milliseconds())
		}
		m.Partition, m.Position = c.Partition, c.next
		r := &fetchRequest{c, c.next}
		s.mu.Lock()
		s.open[c.Partition] = r
		s.mu.Unlock()
		select {
		case s.results <- r:
		case <-ctx.Done():
			return
		}
		frames = m.AppendFrame(frames)
		if s.idle.empty() || len(s.slots) == cap(s.slots) || len(s.results) == cap(s.results) { // the next turn may block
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
	if query := s.grown.query(s.conn, s.topic.ID, &s.binding); query != nil {
		s.write(query)
	}
	switch {
	case len(s.results) > 0:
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
	if s.grown.takes(op, payload) {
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
	r := s.open[m.Partition]
	if r == nil {
		return errUnrequested
	}
	if first > r.cursor.next { // skip messages only on the word of a verified record
		var check batch.Scanner
		if check.Reset(m.Records); !check.Next() {
			return check.Err()
		}
	}
	delete(s.open, m.Partition)
	s.advance(r.cursor, m.Records, first, next, lastMs, s.gaps)
	return nil
}

func (s *fetchStream) onResult(payload []byte) error {
	result, err := s.decodeResult(payload)
	if err != nil {
		return err
	}
	if len(s.results) == 0 {
		return errUnrequested
	}
	r := <-s.results
	if s.gaps { // only the result tells retention from a gap
		s.warnOfRemoval(r.cursor.Partition, r.from, result.Oldest)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[r.cursor.Partition] == r { // it had no records
		delete(s.open, r.cursor.Partition)
		s.advance(r.cursor, nil, result.Start, result.Start, result.NowMs, s.gaps)
	}
	return nil
}

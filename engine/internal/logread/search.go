package logread

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// Limits of a Searcher.
const (
	maxRunningSearches = 4
	maxWaitingSearches = 256
	// searchTurnBytes is how much a search examines before other events have their turn. One batch may exceed it.
	searchTurnBytes = 256 << 10
	// hitReadBytes is read around a message that the index names, and hitReadCost is what that counts against the budget.
	hitReadBytes = 64 << 10
	hitReadCost  = 128 << 10
)

// Why a search has stopped early, besides the store's errors.
var (
	ErrSearchBusy  = errors.New("too many searches are in progress")
	ErrSearchEnded = errors.New("this node has stopped serving reads; retry")
	ErrTopicGone   = errors.New("the topic was deleted")
	errNotReadable = fmt.Errorf("the records are neither in memory nor in a segment yet: %w", wal.ErrNoMemory)
)

// Search is a walk through the messages of a partition, in order. It ends at To, when its budget is spent, or when Visit stops it.
type Search struct {
	Partition *Partition
	Stream    wal.StreamID
	// From advances: everything before it was visited or ruled out. To is at most Partition.Last, and Visit may lower it.
	From, To wal.Sequence
	// SinceMs and UntilMs, unless 0, bound the records' timestamps. UntilMs is exclusive.
	SinceMs, UntilMs uint64
	// Keys, if set, has the hash of a key or id. Messages that the index rules out are not visited.
	Keys *wal.KeyLookup
	// Budget is the bytes that may still be read or decompressed.
	Budget int
	// Visit borrows a message and its record. If it returns false, the search ends with From at that message.
	Visit func(rec *wal.Record, seq wal.Sequence, m *batch.Message) bool
	// Done is called once. From is valid even after an error.
	Done func(error)

	// Scanned counts the messages visited without the help of an index.
	Scanned uint64
	// Older reports that SinceMs has ruled out a stored message, and Aborted that one was left out for its transaction.
	Older, Aborted bool

	x     *Searcher
	ended bool
	first wal.Sequence // Partition.First when the store was last asked
	read  wal.ReadRequest
	cold  Cold
	hot   Position
	hit   Hit
	msg   batch.Message
	// The index has named candidates for the sequences before indexed, and has nothing for those from there up to scanTo.
	candidates      []wal.Sequence
	indexed, scanTo wal.Sequence
}

// Complete reports whether the search has reached To.
func (s *Search) Complete() bool { return s.From > s.To }

// Searcher runs searches a few at a time, in short turns. It needs no timers.
type Searcher struct {
	// Read starts a read in the store.
	Read func(*wal.ReadRequest)
	// Post has f run on the Searcher's goroutine in a later turn, and returns false if there will be none. Any goroutine calls it.
	Post func(f func()) bool
	// Examined counts the bytes of messages that searches have looked at.
	Examined atomic.Uint64

	running []*Search
	waiting container.Deque[*Search]
	scratch []byte
}

// Start begins or queues s. Done may be called before it returns.
func (x *Searcher) Start(s *Search) {
	switch s.x = x; {
	case len(x.running) < maxRunningSearches:
		x.running = append(x.running, s)
		s.begin()
	case x.waiting.Len() < maxWaitingSearches:
		x.waiting.Push(s)
	default:
		s.Done(ErrSearchBusy)
	}
}

// Refuse ends all searches with ErrSearchEnded.
func (x *Searcher) Refuse() {
	for x.waiting.Len() > 0 {
		x.waiting.Pop().Done(ErrSearchEnded)
	}
	for len(x.running) > 0 {
		x.running[0].finish(ErrSearchEnded)
	}
}

// finish ends a running search and gives its place to the next one.
func (s *Search) finish(err error) {
	x := s.x
	s.keep(nil)
	s.ended, x.running = true, slices.DeleteFunc(x.running, func(o *Search) bool { return o == s })
	if x.waiting.Len() > 0 {
		next := x.waiting.Pop()
		x.running = append(x.running, next)
		next.yield(next.begin)
	} else if len(x.running) == 0 {
		x.scratch = nil
	}
	s.Done(err)
}

// yield continues with f in a later turn.
func (s *Search) yield(f func()) {
	resume := func() {
		if !s.ended {
			f()
		}
	}
	if !s.x.Post(resume) {
		s.finish(ErrSearchEnded)
	}
}

// keep replaces the chunk that the search holds.
func (s *Search) keep(c *wal.Chunk) {
	if s.cold.Chunk != nil {
		s.cold.Chunk.Release()
	}
	if s.cold = (Cold{}); c != nil {
		s.cold = NewCold(c)
	}
	if c != nil && c.Stream != s.Stream && !s.read.ByTime {
		s.cold = NewSparse(c, s.read.From)
	}
}

// ask sends a request to the store and continues in then, unless it fails or compaction overtakes it. The search holds
// no chunk meanwhile.
func (s *Search) ask(req wal.ReadRequest, then func()) {
	s.keep(nil)
	s.read, s.first = req, s.Partition.First
	s.read.Stream = s.Stream
	s.read.Done = func(r *wal.ReadRequest) {
		resume := func() {
			switch s.keep(r.Chunk); {
			case s.ended:
				s.keep(nil)
			case r.Err != nil:
				s.finish(r.Err)
			case s.first != s.Partition.First && s.Partition.Survivors != nil:
				s.keep(nil)
				s.begin()
			default:
				then()
			}
		}
		if !s.x.Post(resume) && r.Chunk != nil {
			r.Chunk.Release()
		}
	}
	s.x.Read(&s.read)
}

// begin moves From to SinceMs.
func (s *Search) begin() {
	p := s.Partition
	if s.From = p.NextStored(s.From); s.SinceMs == 0 || s.Complete() {
		s.step()
		return
	}
	first := p.FirstSince(s.SinceMs) // before the read: the tail may lose records that the store has not seen
	s.ask(wal.ReadRequest{ByTime: true, TimeMs: s.SinceMs, MaxBytes: hitReadBytes}, func() {
		if s.cold.Chunk != nil {
			first = s.cold.Chunk.First
		}
		if s.cold.Chunk == nil || s.cold.Chunk.Stream == s.Stream { // no survivor is that late
			first = max(first, p.First)
		}
		s.From, s.Older = max(s.From, first), first > p.Oldest()
		s.step()
	})
}

// step searches for one turn.
func (s *Search) step() {
	p, budget := s.Partition, s.Budget
	for {
		s.skip()
		switch {
		case p.dropped:
			s.finish(ErrTopicGone)
			return
		case s.Complete() || s.Budget <= 0:
			s.finish(nil)
			return
		case budget-s.Budget >= searchTurnBytes:
			s.yield(s.step)
			return
		case s.Keys != nil && s.From >= max(s.scanTo, p.First): // survivors have no index
			s.lookUp()
			return
		case s.cold.Has(s.From) && (s.From >= p.First || s.cold.Chunk.Stream != s.Stream):
			s.cold.Find(s.From, &s.hit)
		case s.From >= p.First && p.InTail(s.From):
			p.Find(&s.hot, s.From, &s.hit)
		default:
			s.readChunk()
			return
		}
		if !p.Knows(s.From) {
			p.LoadAborted(s.From, s.abortedLoaded)
			return
		}
		if more, err := s.examine(); !more {
			s.finish(err)
			return
		}
	}
}

func (s *Search) abortedLoaded(err error) {
	switch {
	case s.ended:
	case err != nil:
		s.finish(err)
	default:
		s.step()
	}
}

// skip moves From past what is no longer stored and what the index rules out.
func (s *Search) skip() {
	if s.From = s.Partition.NextStored(s.From); s.From >= s.indexed {
		return
	}
	for len(s.candidates) > 0 && s.candidates[0] < s.From {
		s.candidates = s.candidates[1:]
	}
	if s.From = s.indexed; len(s.candidates) > 0 {
		s.From = s.candidates[0]
	}
	s.From = s.Partition.NextStored(s.From)
}

func (s *Search) lookUp() {
	q := s.Keys
	q.UntilMs = s.UntilMs
	s.ask(wal.ReadRequest{From: s.From, Keys: q}, func() {
		s.candidates, s.indexed, s.scanTo = q.Candidates, q.Next, q.ScanTo
		if s.Budget -= q.Cost; q.Past {
			s.To = min(s.To, q.Next-1)
		}
		s.step()
	})
}

func (s *Search) readChunk() {
	req := wal.ReadRequest{From: s.From}
	if s.From < s.indexed || s.From == s.To {
		req.MaxBytes = hitReadBytes
	}
	s.ask(req, func() {
		if s.Partition.Survivors == nil {
			s.From = max(s.From, s.read.Oldest)
		}
		if s.cold.Chunk == nil && s.From == req.From {
			s.finish(errNotReadable)
			return
		}
		if req.MaxBytes != 0 {
			s.Budget = max(s.Budget-hitReadCost, 1) // what was read is examined
		}
		s.step()
	})
}

// examine visits the messages of s.hit from s.From on, and reports whether the search goes on.
func (s *Search) examine() (more bool, err error) {
	rec := &s.hit.Record
	if rec.Sequence > s.From { // compaction has left a gap
		s.From = rec.Sequence
		return true, nil
	}
	if s.Partition.Hides(rec) {
		s.charge(s.hit.Size)
		s.From, s.Aborted = rec.Last()+1, true
		return true, nil
	}
	if s.UntilMs != 0 && rec.TimestampMs >= s.UntilMs {
		s.To = s.From - 1
		return false, nil
	}
	if rec.Flags&wal.FlagBatch == 0 {
		s.charge(s.hit.Size)
		s.msg = batch.Message{Key: rec.Key, Value: rec.Value}
		return s.visit(), nil
	}
	var body []byte
	h, err := batch.ParseHeader(rec.Value)
	if err == nil {
		body, err = batch.Inflate(rec.Value, &s.x.scratch)
	}
	if err != nil {
		return false, fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
	}
	s.charge(max(s.hit.Size, len(body)))
	for seq, last := rec.Sequence, rec.Last(); seq <= min(last, s.To); seq++ {
		n := batch.NextMessage(body, &h, &s.msg)
		if n == 0 {
			return false, fmt.Errorf("%w: the message at sequence %d is malformed", wal.ErrCorrupt, seq)
		}
		if body = body[n:]; seq == s.From && !s.visit() {
			return false, nil
		}
	}
	return true, nil
}

func (s *Search) charge(bytes int) {
	s.Budget -= bytes
	s.x.Examined.Add(uint64(bytes))
}

func (s *Search) visit() bool {
	if !s.Visit(&s.hit.Record, s.From, &s.msg) {
		return false
	}
	if s.From >= s.indexed {
		s.Scanned++
	}
	s.From++
	return true
}

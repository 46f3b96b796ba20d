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
	// searchBytesPerTurn is how much a search examines before it lets the delivery loop handle other events. A single
	// batch may exceed it.
	searchBytesPerTurn = 256 << 10
	// pointReadBytes is the size of a read for a single message, such as a candidate from the key index. Each such read
	// takes pointReadCostBytes from Search.BytesLeft.
	pointReadBytes     = 64 << 10
	pointReadCostBytes = 128 << 10
)

// These errors say why a search has stopped early. A search can also end with an error from the store.
var (
	ErrSearchBusy  = errors.New("too many searches are in progress")
	ErrSearchEnded = errors.New("this node has stopped serving reads; retry")
	ErrTopicGone   = errors.New("the topic was deleted")
)

// Search is a walk through the messages of a partition, in order. It ends when it has passed To, when BytesLeft is used
// up, or when Visit stops it.
type Search struct {
	Partition *Partition
	// From is the next sequence to examine. The search advances it, so everything before it was visited or ruled out.
	// To is the last sequence to examine. It is at most Partition.Last, and Visit may lower it.
	From, To wal.Sequence
	// SinceMs and UntilMs, unless 0, bound the records' timestamps. UntilMs is exclusive.
	SinceMs, UntilMs uint64
	// KeyLookup, if set, has the hash of the message key or message id to look for. The search then skips the messages
	// that the key index rules out.
	KeyLookup *wal.KeyLookup
	// BytesLeft is the number of bytes that may still be read or decompressed.
	BytesLeft int
	// Visit is called for each message. The message and its record are valid only during the call. If Visit returns
	// false, the search ends with From at that message.
	Visit func(rec *wal.Record, seq wal.Sequence, m *batch.Message) bool
	// Done is called once, when the search ends. From is valid even after an error.
	Done func(error)

	// ScannedCount counts the messages visited without the help of an index.
	ScannedCount uint64
	// HasOlderMessages is set if the partition has a message that is older than SinceMs. SkippedAborted is set if
	// the search has skipped a record of an aborted transaction, and SkippedControl if it has skipped a control record.
	HasOlderMessages, SkippedAborted, SkippedControl bool

	searcher *Searcher
	ended    bool
	iter     Iterator
	hit      Hit
	msg      batch.Message
	// candidateSeqs are the possible matches that the index has returned for the sequences before indexedTo. The
	// sequences from indexedTo up to scanTo have no index, and must be scanned.
	candidateSeqs     []wal.Sequence
	indexedTo, scanTo wal.Sequence
}

// IsComplete reports whether the search has reached To.
func (s *Search) IsComplete() bool { return s.From > s.To }

// Searcher runs searches a few at a time, in short turns. It needs no timers.
type Searcher struct {
	Store *Store
	// ExaminedBytes counts the bytes of messages that searches have looked at.
	ExaminedBytes atomic.Uint64

	running       []*Search
	waiting       container.Deque[*Search]
	decompressBuf []byte
}

// Start begins or queues s. Done may be called before it returns.
func (x *Searcher) Start(s *Search) {
	switch s.searcher, s.iter = x, x.Store.Iterator(s.Partition, Options{}); {
	case len(x.running) < maxRunningSearches:
		x.running = append(x.running, s)
		s.seekStartAndSearch()
	case x.waiting.Len() < maxWaitingSearches:
		x.waiting.Push(s)
	default:
		s.Done(ErrSearchBusy)
	}
}

// EndAll ends all searches with ErrSearchEnded.
func (x *Searcher) EndAll() {
	for x.waiting.Len() > 0 {
		x.waiting.Pop().Done(ErrSearchEnded)
	}
	for len(x.running) > 0 {
		x.running[0].finish(ErrSearchEnded)
	}
}

// finish ends a running search and gives its place to the next one.
func (s *Search) finish(err error) {
	x := s.searcher
	s.iter.Close()
	s.ended, x.running = true, slices.DeleteFunc(x.running, func(o *Search) bool { return o == s })
	if x.waiting.Len() > 0 {
		next := x.waiting.Pop()
		x.running = append(x.running, next)
		next.yield(next.seekStartAndSearch)
	} else if len(x.running) == 0 {
		x.decompressBuf = nil
	}
	s.Done(err)
}

// yield lets the delivery loop handle other events, and continues the search with f in a later turn.
func (s *Search) yield(f func()) {
	resume := func() {
		if !s.ended {
			f()
		}
	}
	if !s.searcher.Store.postToLoop(resume) {
		s.finish(ErrSearchEnded)
	}
}

// readCallback returns a callback that passes the outcome of a read to `then`, except in three cases. After an error it
// ends the search. After a read of aborted ranges it calls continueSearch. If compaction has trimmed the partition
// during the read, it starts again with seekStartAndSearch.
func (s *Search) readCallback(then func(Outcome)) func(Outcome) {
	return func(o Outcome) {
		switch {
		case o.Err != nil && !o.noRecords:
			s.finish(o.Err)
		case o.LoadedAbortedRanges:
			s.continueSearch()
		case o.partitionFirstChanged && s.Partition.Survivors != nil:
			s.iter.Close()
			s.seekStartAndSearch()
		default:
			then(o)
		}
	}
}

// seekStartAndSearch starts the search. If SinceMs is set, it first advances From to the first message stored at or
// after that time.
func (s *Search) seekStartAndSearch() {
	p := s.Partition
	s.From = p.NextStored(s.From)
	if s.SinceMs == 0 || s.IsComplete() {
		s.continueSearch()
		return
	}
	// Look in the tail before the read starts. A record that is not in a segment yet would be missed by the read, and
	// could have left the tail by the time the read ends.
	first := p.FirstInTailSince(s.SinceMs)
	req := wal.ReadRequest{ByTime: true, TimeMs: s.SinceMs, MaxBytes: pointReadBytes}
	s.iter.loadRecords(req, s.readCallback(func(o Outcome) {
		if o.Chunk != nil {
			first = o.Next
		}
		if !o.fromParcel { // all messages in parcels are older
			first = max(first, p.First)
		}
		s.From, s.HasOlderMessages = max(s.From, first), first > p.OldestReadable()
		s.continueSearch()
	}))
}

// continueSearch continues the search until it ends, needs a read, or has used up its turn.
func (s *Search) continueSearch() {
	p, budget := s.Partition, s.BytesLeft
	for {
		s.skipExcluded()
		switch {
		case p.topicDeleted:
			s.finish(ErrTopicGone)
			return
		case s.IsComplete() || s.BytesLeft <= 0:
			s.finish(nil)
			return
		case budget-s.BytesLeft >= searchBytesPerTurn:
			s.yield(s.continueSearch)
			return
		case s.KeyLookup != nil && s.From >= max(s.scanTo, p.First):
			// Messages before p.First are in parcels, which have no key index.
			s.queryIndex()
			return
		}
		switch kind, next := s.iter.Seek(s.From, &s.hit); kind {
		case RecordFound:
			if more, err := s.visitRecord(); !more {
				s.finish(err)
				return
			}
		case End:
			s.finish(ErrNotReadable)
			return
		case NeedsLoad:
			s.loadNextRecords()
			return
		case Aborted:
			s.spendBudget(s.hit.Size)
			s.From = next
			if s.hit.Record.Flags&wal.FlagControl != 0 {
				s.SkippedControl = true
			} else {
				s.SkippedAborted = true
			}
		default:
			s.From = next
		}
	}
}

// skipExcluded moves From past what is no longer stored and what the index rules out.
func (s *Search) skipExcluded() {
	s.From = s.Partition.NextStored(s.From)
	if s.From >= s.indexedTo {
		return
	}
	for len(s.candidateSeqs) > 0 && s.candidateSeqs[0] < s.From {
		s.candidateSeqs = s.candidateSeqs[1:]
	}
	s.From = s.indexedTo
	if len(s.candidateSeqs) > 0 {
		s.From = s.candidateSeqs[0]
	}
	s.From = s.Partition.NextStored(s.From)
}

func (s *Search) queryIndex() {
	q := s.KeyLookup
	q.UntilMs = s.UntilMs
	s.iter.loadRecords(wal.ReadRequest{From: s.From, Keys: q}, s.readCallback(func(Outcome) {
		s.candidateSeqs, s.indexedTo, s.scanTo = q.Candidates, q.Next, q.ScanTo
		s.BytesLeft -= q.Cost
		if q.Past {
			s.To = min(s.To, q.Next-1)
		}
		s.continueSearch()
	}))
}

func (s *Search) loadNextRecords() {
	req := wal.ReadRequest{From: s.From}
	if s.From < s.indexedTo || s.From == s.To {
		req.MaxBytes = pointReadBytes
	}
	s.iter.Load(req, s.readCallback(func(o Outcome) {
		s.From = s.Partition.nextSeqAfterRead(&o)
		if o.noRecords && s.From == o.From {
			s.finish(o.Err)
			return
		}
		if req.MaxBytes != 0 {
			s.BytesLeft = max(s.BytesLeft-pointReadCostBytes, 1) // leave enough to examine what was read
		}
		s.continueSearch()
	}))
}

// visitRecord visits the messages of s.hit from s.From on, and reports whether the search goes on.
func (s *Search) visitRecord() (more bool, err error) {
	rec := &s.hit.Record
	if s.UntilMs != 0 && rec.TimestampMs >= s.UntilMs {
		s.To = s.From - 1
		return false, nil
	}
	if rec.Flags&wal.FlagBatch == 0 {
		s.spendBudget(s.hit.Size)
		s.msg = batch.Message{Key: rec.Key, Value: rec.Value}
		return s.visitMessage(), nil
	}
	var body []byte
	h, err := batch.ParseHeader(rec.Value)
	if err == nil {
		body, err = batch.Inflate(rec.Value, &s.searcher.decompressBuf)
	}
	if err != nil {
		return false, fmt.Errorf("%w: batch at sequence %d: %w", wal.ErrCorrupt, rec.Sequence, err)
	}
	s.spendBudget(max(s.hit.Size, len(body)))
	for seq, last := rec.Sequence, rec.Last(); seq <= min(last, s.To); seq++ {
		n := batch.NextMessage(body, &h, &s.msg)
		if n == 0 {
			return false, fmt.Errorf("%w: the message at sequence %d is malformed", wal.ErrCorrupt, seq)
		}
		if body = body[n:]; seq == s.From && !s.visitMessage() {
			return false, nil
		}
	}
	return true, nil
}

func (s *Search) spendBudget(bytes int) {
	s.BytesLeft -= bytes
	s.searcher.ExaminedBytes.Add(uint64(bytes))
}

func (s *Search) visitMessage() bool {
	if !s.Visit(&s.hit.Record, s.From, &s.msg) {
		return false
	}
	if s.From >= s.indexedTo {
		s.ScannedCount++
	}
	s.From++
	return true
}

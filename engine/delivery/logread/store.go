package logread

import (
	"bytes"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// ErrNotReadable reports a read that found nothing. It matches wal.ErrNoMemory, after which readers try again shortly.
var ErrNotReadable = fmt.Errorf("the records are neither in memory nor in a segment yet: %w", wal.ErrNoMemory)

// Store reads partitions from disk, from their segments or their parcels. Every completed read is passed to FinishRead.
type Store struct {
	// OnReadDone is called, on any goroutine, when a read has completed. It must pass the read to FinishRead or
	// ReleaseRead. NewStore sets a default.
	OnReadDone func(*wal.ReadRequest)
	// Clock returns the monotonic and the Unix time of the delivery loop's current turn. Only fetches and file ranges
	// need it.
	Clock func() (now time.Duration, wallMs uint64)
	// TimerStoreStream is the partition that holds the parcels of delayed messages.
	TimerStoreStream wal.StreamID
	// FileSendBudget limits the rate at which records are sent directly from files.
	FileSendBudget FileBudget
	// PrefetchLimit bounds the bytes that Prefetchers hold or are reading. Above the limit, nothing is read ahead and
	// reads are small.
	PrefetchLimit int64
	// MaxReads bounds the reads that are submitted at once; 0 means defaultMaxReads. Others wait for their turn.
	MaxReads int

	submitRead func(*wal.ReadRequest)
	postToLoop func(func()) bool
	// keptChunkBytes is the part of prefetchedBytes that Prefetcher.KeepChunk has added
	prefetchedBytes, keptChunkBytes int64
	pendingReads                    map[*wal.ReadRequest]*pendingRead
	queue                           readQueue
	reusableReads                   []*pendingRead
	splitter                        batchSplitter
}

// NewStore returns a store. The parameter submit starts a read, as wal.Store.Read does. The parameter post runs a
// function in a later turn of the delivery loop, and returns false if the loop has stopped. post must be safe to call
// from any goroutine.
func NewStore(submit func(*wal.ReadRequest), post func(func()) bool) *Store {
	s := &Store{submitRead: submit, postToLoop: post, pendingReads: make(map[*wal.ReadRequest]*pendingRead)}
	s.OnReadDone = func(req *wal.ReadRequest) {
		if !post(func() { s.FinishRead(req) }) {
			ReleaseRead(req)
		}
	}
	return s
}

// pendingRead is a read in flight. It may still be waiting for a slot.
type pendingRead struct {
	req       wal.ReadRequest
	onDone    func(Outcome) // nil once the read is canceled
	partition *Partition
	opts      Options
	// from is the requested sequence. firstWhenStarted is the value that Partition.First had when the read began.
	from, firstWhenStarted wal.Sequence
	// includeDelayed allows reading from the parcels of delayed messages. If parcel is set, req reads that parcel.
	includeDelayed bool
	parcel         Parcel
	reservedBytes  int64 // what this read has added to Store.prefetchedBytes
	startedAt      time.Duration
	hasSlot        bool // see readQueue
}

// Outcome is the result of a read. Its records and its file range are valid only during the callback, unless the
// callback retains them.
type Outcome struct {
	// From is the requested sequence. Next is the first sequence at or after From that may still exist. It is greater
	// than From if the read has found the messages in between missing.
	From, Next wal.Sequence
	// Records begins with the record that holds Next. Chunk owns them, unless they are in the tail.
	Records []byte
	Chunk   *wal.Chunk
	// File is set instead of Records if the records are to be sent directly from a segment file. The request must allow
	// that.
	File *wal.FileRange
	// Oldest is the oldest sequence in the segments, as the store reported it in wal.ReadRequest.Oldest.
	Oldest wal.Sequence
	// Err is the error of the read. It is ErrNotReadable if a read by sequence has found no records.
	Err error
	// LoadedAbortedRanges is set if the read loaded the ranges of aborted transactions, and no records.
	LoadedAbortedRanges bool
	// TrimmedDuringRead is set if the read used a segment, and the partition's start has meanwhile moved beyond From.
	// Such a result must not be trusted: it may include messages that were aborted or compacted away, and those can no
	// longer be recognized.
	TrimmedDuringRead bool

	partitionFirstChanged bool // Partition.First has changed during the read
	noRecords             bool // the segments have nothing from From on
	fromParcel            bool // Chunk comes from a parcel
	gapIsCompacted        bool // if Next is after From, compaction has removed the messages in between
}

// FirstRecordChunk returns a chunk that begins with the first record of o. The caller must not release it.
func (o *Outcome) FirstRecordChunk(p *Partition) *wal.Chunk {
	if o.Chunk != nil {
		return o.Chunk
	}
	return wal.ChunkOf(p.Stream, bytes.Clone(o.Records[:wal.PeekRecord(o.Records, new(wal.Record))]))
}

// Get reads the records from seq on, like Read. If they are in the tail, however, it calls `then` before it returns.
func (s *Store) Get(p *Partition, seq wal.Sequence, maxBytes int, then func(Outcome)) {
	if seq <= p.LastSparseSequence || !p.InTail(seq) {
		s.Read(p, wal.ReadRequest{From: seq, MaxBytes: maxBytes}, then)
		return
	}
	var hit Hit
	p.findInTail(new(tailPosition), seq, &hit)
	then(Outcome{From: seq, Next: seq, Records: hit.Data})
}

// Read reads from p's segments or parcels, and calls `then` in a later turn. It does not hide open or aborted
// transactions, so it is meant for callers that look up a known record. Other callers use an Iterator. req.Done, if
// set, replaces Store.OnReadDone.
func (s *Store) Read(p *Partition, req wal.ReadRequest, then func(Outcome)) {
	s.startRead(p, req, Options{}, !req.ByTime, then)
}

// startRead begins a read, which is submitted when it gets a slot.
func (s *Store) startRead(p *Partition, req wal.ReadRequest, opts Options, delayed bool, then func(Outcome)) *pendingRead {
	r := s.newRead()
	*r = pendingRead{req: req, onDone: then, partition: p, opts: opts, from: req.From, firstWhenStarted: p.First,
		includeDelayed: delayed}
	r.req.Stream, r.req.Nested = p.Stream, p.HoldsParcels
	if pc, ok := p.nextDelayedParcel(req.From); ok && delayed {
		r.parcel, r.req = pc, wal.ReadRequest{
			Stream: s.TimerStoreStream, From: pc.StoredAtSequence, MaxBytes: 1, Nested: true, Done: req.Done,
		}
	}
	if r.req.After != nil {
		r.req.After.Retain()
	}
	if r.req.Done == nil {
		r.req.Done = s.OnReadDone
	}
	s.pendingReads[&r.req] = r
	if p.isSparseTailRead(&req) {
		r.req.Chunk = p.copyTail(&req)
		r.req.Done(&r.req)
		return r
	}
	s.queue.add(r)
	s.submitQueuedReads()
	return r
}

// submitQueuedReads fills the free slots.
func (s *Store) submitQueuedReads() {
	for r := s.queue.takeNext(s.MaxReads); r != nil; r = s.queue.takeNext(s.MaxReads) {
		if r.onDone == nil { // it was canceled while it waited
			s.endRead(r)
			s.recycle(r)
			continue
		}
		s.submit(r)
	}
}

// submit passes a read to its source.
func (s *Store) submit(r *pendingRead) {
	if r.req.AllowFile {
		r.startedAt, _ = s.Clock()
	}
	switch p := r.partition; {
	case p.Survivors == nil:
		s.submitRead(&r.req)
	case max(r.from, p.RemovedBefore, 1) < p.LostBefore:
		r.req.Err = fmt.Errorf("messages of %v before sequence %d are lost: restore a backup, or purge them: %w",
			p.Stream, p.LostBefore, wal.ErrCorrupt)
		r.req.Done(&r.req)
	default:
		p.Survivors.Read(&r.req)
	}
}

func (s *Store) newRead() (r *pendingRead) {
	if n := len(s.reusableReads); n > 0 {
		r, s.reusableReads = s.reusableReads[n-1], s.reusableReads[:n-1]
		return r
	}
	return new(pendingRead)
}

// IsInFlight reports whether req is one of the store's reads in flight.
func (s *Store) IsInFlight(req *wal.ReadRequest) bool { return s.pendingReads[req] != nil }

// InFlightCount returns the number of reads in flight.
func (s *Store) InFlightCount() int { return len(s.pendingReads) }

// PrefetchedBytes returns the bytes that Prefetchers hold or are reading.
func (s *Store) PrefetchedBytes() int64 { return s.prefetchedBytes }

// FinishRead passes a finished read to its reader, and releases it. A read that is not one of this store's is only
// released.
func (s *Store) FinishRead(req *wal.ReadRequest) {
	r := s.pendingReads[req]
	if r == nil {
		ReleaseRead(req)
		return
	}
	s.endRead(r)
	s.submitQueuedReads()
	if req.File != nil {
		now, _ := s.Clock()
		s.FileSendBudget.RecordReadDelay(now - r.startedAt)
	}
	if r.onDone != nil {
		r.onDone(r.outcome(&s.splitter))
	}
	s.recycle(r)
}

// endRead frees the slot of a read and its part of the prefetch limit.
func (s *Store) endRead(r *pendingRead) {
	delete(s.pendingReads, &r.req)
	s.prefetchedBytes -= r.reservedBytes
	s.queue.finish(r)
}

func (s *Store) recycle(r *pendingRead) {
	ReleaseRead(&r.req)
	*r = pendingRead{}
	s.reusableReads = append(s.reusableReads, r)
}

// outcome builds the result of a finished read, allowing for trims and compaction since the read began.
func (r *pendingRead) outcome(x *batchSplitter) Outcome {
	p, req, chunk := r.partition, &r.req, r.req.Chunk
	o := Outcome{From: r.from, Next: r.from, Oldest: req.Oldest, Err: req.Err,
		partitionFirstChanged: p.First != r.firstWhenStarted}
	if o.Err == nil && r.includeDelayed {
		chunk, o.Err = r.unpackDelayed()
	}
	if o.Err == nil && chunk != nil && !r.opts.KeepSparseBatches && hasSparseBatch(chunk) {
		chunk, o.Err = x.split(r, chunk)
	}
	switch bySequence := !req.ByTime && req.Keys == nil && req.Times == nil; {
	case o.Err != nil:
	case req.File != nil:
		o.File = req.File
	case chunk != nil:
		o.Chunk, o.Records, o.Next, o.fromParcel = chunk, chunk.Bytes(), max(r.from, chunk.First), chunk.Stream != p.Stream
		o.TrimmedDuringRead = bySequence && !o.fromParcel && r.from < p.First
		o.gapIsCompacted = bySequence && o.fromParcel && p.Survivors != nil
	case bySequence:
		o.Err, o.noRecords, o.Next, o.TrimmedDuringRead = ErrNotReadable, true, max(r.from, p.First), r.from < p.First
	}
	return o
}

// ReleaseRead releases what a finished read holds.
func ReleaseRead(req *wal.ReadRequest) {
	if req.Chunk != nil {
		req.Chunk.Release()
	}
	if req.File != nil {
		req.File.Release()
	}
	if req.After != nil {
		req.After.Release()
	}
}

// NoMemoryRetryDelay is how long to wait before repeating a read that has failed with wal.ErrNoMemory.
const NoMemoryRetryDelay = 20 * time.Millisecond

package logread

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxConcurrentReads is how many fetches may read from the disk at once. Others wait.
	maxConcurrentReads = 32
	// fetchRetryDelay is how long a fetch waits before it tries again to get a read slot, memory or space on its
	// connection. If it is still retrying fetchGracePeriod after its deadline, it ends without records.
	fetchRetryDelay  = time.Millisecond
	fetchGracePeriod = time.Second
)

// Sink receives the outcome of a FETCH. A successful fetch calls Send or SendFile at most once, and then Finish. A
// failed fetch calls only Fail. Sink values must be comparable, and the fetches of one connection must have equal ones.
type Sink interface {
	// Send passes encoded records to the sink. They stay valid until the sink releases owner.
	Send(from wal.StreamID, records []byte, owner interface{ Release() })
	// SendFile is like Send, for records that are still in a segment file. It is called only if SendsFiles is true.
	SendFile(from wal.StreamID, file *wal.FileRange)
	Finish(req uint64, result Result)
	Fail(req uint64, code protocol.ErrorCode, text string)
	SendsFiles() bool
	// NeedsHeads reports whether each file range must come with the headers of its records (wal.FileRange.Heads).
	NeedsHeads() bool
	// Congested reports whether the connection already has enough to send.
	Congested() bool
	// ReadsUncommitted reports whether the reader sees open and aborted transactions.
	ReadsUncommitted() bool
}

// fileVerifier is a Sink that may verify the file ranges that it sends. Verifying slows the sender down as much as
// copying would, so such a sink is exempt from the FileBudget.
type fileVerifier interface{ VerifiesFiles() bool }

// Result is the outcome of a FETCH. Its field Last is the last sequence that the reader's isolation level allows.
type Result struct {
	protocol.FetchResult
	Extent
}

// Extent describes a partition regardless of the reader's isolation level.
type Extent struct {
	// Dense is the first sequence that is still in the partition's segments. Compaction has removed no message at or
	// after it.
	Dense uint64
	// Stable is the last sequence before the oldest open transaction, and End the last one that is stored.
	Stable, End uint64
}

// Fetcher serves FETCH requests: reads without a group, with long polling. It writes nothing to any log.
type Fetcher struct {
	Store *Store
	// ErrorToRefusal converts the error of a failed read to the code and text for the client.
	ErrorToRefusal func(error) (protocol.ErrorCode, string)
	// MaxReads bounds the reads in progress; 0 means maxConcurrentReads.
	MaxReads int
	// MaxWaiting bounds the FETCH frames that wait for new messages; 0 means defaultMaxWaiting.
	MaxWaiting int
	// SentBytes, if set, counts the bytes of the records sent.
	SentBytes *atomic.Uint64
	// OnDelivered, if set, is called with the range of sequences that each response covers. It is not called for a
	// range that begins at or before Partition.LastGapSequence, because that range may have sequences without a
	// message.
	OnDelivered func(topic, partition uint16, first wal.Sequence, countSent uint32)

	openCount      int
	admission      fetchAdmission
	waitingFetches container.Heap[*fetch] // every open fetch that has no read in progress
	fetchesReading []*fetch
	now            time.Duration
	wallMs         uint64
}

type fetch struct {
	fetchVisibility
	sink               Sink
	requestID          uint64
	requestedFrom      wal.Sequence // the sequence that was requested, or 0 for a fetch by time
	iter               Iterator
	readRequest        wal.ReadRequest // the current position and size limit, also for reads from memory
	pendingFile        *wal.FileRange  // a file range that waits for the FileBudget before it is sent
	knownBounds        *Bounds         // the bounds that the reader last saw; nil unless it is a watch
	deadline           time.Duration
	wakeAt             time.Duration
	heapPosition       int
	fileRangesDisabled bool // set once a file range was rejected; the fetch then reads into memory

	timeResult *wal.TimeLookup // nil unless it is a lookup in the time index

	class      fetchClass
	prev, next *fetch // in the partition's fetchList
}

func (f *fetch) Before(o *fetch) bool { return f.wakeAt < o.wakeAt }
func (f *fetch) Moved(place int)      { f.heapPosition = place }

// OpenCount returns the number of fetches in progress.
func (x *Fetcher) OpenCount() int { return x.openCount }

// Start accepts a FETCH request for p. The next call of ServeDue serves it if records are available. Otherwise it waits
// for records until deadline.
func (x *Fetcher) Start(sink Sink, req uint64, m *protocol.Fetch, p *Partition, deadline time.Duration) {
	v := fetchVisibility{partition: p, readsUncommitted: sink.ReadsUncommitted(), allowGaps: m.Gaps}
	_, sparse := sink.(SparseSink)
	opts := Options{KeepSparseBatches: sparse, stopAtHole: !m.Gaps}
	f := &fetch{fetchVisibility: v, sink: sink, requestID: req, deadline: deadline, iter: x.Store.Iterator(p, opts)}
	f.readRequest.MaxBytes = int(min(max(m.MaxBytes, 1), wal.MaxReadBytes))
	switch m.Start {
	case protocol.FetchFromSequence:
		f.readRequest.From = wal.Sequence(m.Position)
	case protocol.FetchFromTime:
		f.readRequest.ByTime, f.readRequest.TimeMs = true, m.Position
	case protocol.FetchFromEnd:
		f.readRequest.From = f.lastReadableSeq() + 1
	}
	if w, ok := sink.(Watcher); ok {
		f.knownBounds = w.Watches()
	}
	if v, ok := sink.(fileVerifier); ok {
		f.readRequest.Verifiable = v.VerifiesFiles()
	}
	f.beginTimeLookup()
	f.requestedFrom = f.readRequest.From
	if refusal := x.admission.admit(f, cmp.Or(x.MaxWaiting, defaultMaxWaiting), m.WaitMs > 0); refusal != "" {
		sink.Fail(req, protocol.CodeBackpressure, refusal)
		return
	}
	x.openCount++
	p.fetches.add(f)
	x.waitingFetches.Push(f)
}

// WakeAfterCommit wakes the fetches that wait for new records of p, and the watches (see Watcher) for which the bounds
// of p have changed.
func (x *Fetcher) WakeAfterCommit(p *Partition) {
	for f := p.fetches.first; f != nil; f = f.next {
		if f.heapPosition > 0 && f.wakeAt > 0 && f.pendingFile == nil && f.isReady() {
			f.wakeAt = 0
			x.waitingFetches.Fix(f.heapPosition - 1)
		}
	}
}

// ServeDue serves the fetches that are due.
func (x *Fetcher) ServeDue(now time.Duration, wallMs uint64) {
	x.now, x.wallMs = now, wallMs
	for len(x.waitingFetches) > 0 && x.waitingFetches[0].wakeAt <= now {
		x.serve(x.waitingFetches.Pop())
	}
}

// NextDueAt returns when to call ServeDue next, or 0 if no fetch is waiting.
func (x *Fetcher) NextDueAt() time.Duration {
	if len(x.waitingFetches) == 0 {
		return 0
	}
	return max(x.waitingFetches[0].wakeAt, 1)
}

// FailAll fails every open fetch with an error.
func (x *Fetcher) FailAll(code protocol.ErrorCode, text string) {
	for len(x.waitingFetches) > 0 {
		x.fail(x.waitingFetches.Pop(), code, text)
	}
	for _, f := range x.fetchesReading {
		x.fail(f, code, text)
	}
	x.fetchesReading = nil
}

func (x *Fetcher) serve(f *fetch) {
	p, r := f.partition, &f.readRequest
	if p.topicDeleted {
		x.fail(f, protocol.CodeUnknownTopic, "the topic was deleted")
		return
	}
	if f.pendingFile != nil {
		x.sendFile(f)
		return
	}
	end := f.lastReadableSeq()
	r.From = p.NextStored(r.From)
	if r.From > end {
		r.ByTime = false
	}
	switch {
	case !f.isReady() && x.now < f.deadline:
		x.sleepUntil(f, f.deadline)
	case r.From > end:
		x.finish(f, r.From)
	case f.knownBounds != nil:
		// This fetch is a watch, which returns no records. Its sink will read the new messages in a later turn, so
		// report them as delivered now.
		x.noteDelivered(f, end+1)
		x.finish(f, r.From)
	case f.sink.Congested():
		x.retryLater(f)
	case !r.ByTime && r.Times == nil && f.iter.fillFromTail(r.From, r.MaxBytes):
		x.respond(f)
	case len(x.fetchesReading) >= cmp.Or(x.MaxReads, maxConcurrentReads):
		x.retryLater(f)
	default:
		r.AllowFile = !r.ByTime && !f.fileRangesDisabled && f.sink.SendsFiles()
		r.Heads = r.AllowFile && f.sink.NeedsHeads()
		f.iter.loadRecords(*r, x.trackRead(f))
	}
}

func (x *Fetcher) sleepUntil(f *fetch, until time.Duration) {
	f.iter.Close()
	f.wakeAt = until
	x.waitingFetches.Push(f)
}

func (x *Fetcher) retryLater(f *fetch) {
	switch {
	case x.now < f.deadline+fetchGracePeriod:
		x.sleepUntil(f, x.now+fetchRetryDelay)
	case f.readRequest.ByTime, f.readRequest.Times != nil: // a lookup by time has no sequence to report yet
		x.fail(f, protocol.CodeBackpressure, "the broker is too busy to look up the time; retry")
	default:
		x.finish(f, f.readRequest.From)
	}
}

// trackRead adds f to the fetches with a read in flight, and returns the callback for that read.
func (x *Fetcher) trackRead(f *fetch) func(Outcome) {
	x.fetchesReading = append(x.fetchesReading, f)
	return func(o Outcome) {
		x.fetchesReading = slices.DeleteFunc(x.fetchesReading, func(other *fetch) bool { return other == f })
		switch {
		case !o.LoadedAbortedRanges:
			x.now, x.wallMs = x.Store.Clock()
			x.onLoaded(f, &o)
		case o.partitionFirstChanged || f.partition.topicDeleted:
			x.sleepUntil(f, 0)
		case o.Err != nil:
			x.readFailed(f, o.Err)
		default:
			x.respond(f)
		}
	}
}

// onLoaded continues a fetch whose records have been read.
func (x *Fetcher) onLoaded(f *fetch, o *Outcome) {
	switch p, r, file := f.partition, &f.readRequest, o.File; {
	case o.partitionFirstChanged,
		file != nil && (!f.allVisible(file.First, file.Last) || f.recordIncludesTrimmed(file.First)):
		f.fileRangesDisabled = f.fileRangesDisabled || file != nil
		x.serve(f)
	case o.noRecords:
		r.From = p.nextSeqAfterRead(o)
		x.retryLater(f)
	case o.Err != nil:
		x.readFailed(f, o.Err)
	case r.Times != nil:
		*f.timeResult = *r.Times
		x.finish(f, r.From)
	case file != nil:
		file.Retain()
		f.pendingFile = file
		if r.Verifiable {
			x.sendFile(f)
		} else if wait := x.Store.FileSendBudget.Spend(x.now, file.Length); wait > 0 {
			x.sleepUntil(f, x.now+wait)
		} else {
			x.sendFile(f)
		}
	case !r.ByTime:
		r.From = o.Next
		x.respond(f)
	case o.Chunk == nil: // the requested time is after everything in the segments
		r.ByTime, r.From = false, min(max(p.FirstInTailSince(r.TimeMs), p.First), f.lastReadableSeq()+1)
		x.serve(f)
	case !o.fromParcel && o.Chunk.First < p.First: // the requested time is before the partition's start
		r.ByTime, r.From = false, p.First
		x.serve(f)
	default:
		r.From = min(o.Next, f.lastReadableSeq()+1)
		x.respond(f)
	}
}

func (x *Fetcher) readFailed(f *fetch, err error) {
	if errors.Is(err, wal.ErrNoMemory) {
		x.retryLater(f)
		return
	}
	code, text := x.ErrorToRefusal(err)
	x.fail(f, code, text)
}

// recordIncludesTrimmed reports whether the record that begins at sequence first includes messages that the reader
// requested but that have been removed since. A batch can only be sent whole, so such a fetch returns no records. It
// returns only the partition's new start, from which the reader asks again.
func (f *fetch) recordIncludesTrimmed(first wal.Sequence) bool {
	return first < f.readRequest.From && f.requestedFrom < f.readRequest.From
}

// respond sends the records in f's iterator that the reader is allowed to see, and finishes the fetch.
func (x *Fetcher) respond(f *fetch) {
	b, from := &f.iter.buf, f.readRequest.From
	records, first, next := b.data, b.first, b.last+1
	if b.chunk != nil {
		first = b.chunk.First // b.first may lie in a compacted gap before the first record
	}
	switch {
	case f.recordIncludesTrimmed(first):
		records, next = nil, from
	case !f.visibilityKnown(from):
		f.iter.loadAbortedRanges(from, x.trackRead(f))
		return
	case from < f.partition.First || !f.allVisible(first, b.last) || b.mayHaveControl(f.partition):
		s := f.selectVisible(records, from, f.readRequest.MaxBytes)
		records, next, f.readRequest.From = s.records, s.next, s.first
		if s.pooledCopy != nil {
			b.release()
			b.memoryRef = s.pooledCopy
		}
	}
	if len(records) > 0 {
		x.addSentBytes(len(records))
		f.sink.Send(f.partition.Stream, records, b.memoryRef)
		*b = recordBuffer{} // the sink has taken over the reference
	}
	x.finish(f, next)
}

func (x *Fetcher) sendFile(f *fetch) {
	file, next := f.pendingFile, f.pendingFile.Last+1
	f.pendingFile, f.readRequest.From = nil, max(f.readRequest.From, file.First)
	x.addSentBytes(int(file.Length))
	f.sink.SendFile(f.partition.Stream, file)
	x.finish(f, next)
}

func (x *Fetcher) addSentBytes(sent int) {
	if x.SentBytes != nil {
		x.SentBytes.Add(uint64(sent))
	}
}

func (x *Fetcher) noteDelivered(f *fetch, next wal.Sequence) {
	if p, from := f.partition, f.readRequest.From; x.OnDelivered != nil && next > from && from > p.LastGapSequence {
		x.OnDelivered(p.Stream.Topic, p.Stream.Partition, from, uint32(next-from))
	}
}

func (x *Fetcher) finish(f *fetch, next wal.Sequence) {
	x.close(f)
	p := f.partition
	x.noteDelivered(f, next)
	bounds := f.bounds()
	f.sink.Finish(f.requestID, Result{
		protocol.FetchResult{
			Start: uint64(f.readRequest.From), Next: uint64(next), Oldest: bounds.Oldest,
			Last: uint64(f.lastReadableSeq()), NowMs: x.wallMs,
		},
		Extent{Dense: uint64(p.First), Stable: bounds.Stable, End: bounds.End},
	})
}

func (x *Fetcher) fail(f *fetch, code protocol.ErrorCode, text string) {
	x.close(f)
	f.sink.Fail(f.requestID, code, text)
}

func (x *Fetcher) close(f *fetch) {
	f.iter.Close()
	if f.pendingFile != nil {
		f.pendingFile.Release()
	}
	x.openCount--
	x.admission.release(f)
	f.partition.fetches.remove(f)
}

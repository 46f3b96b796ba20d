package logread

import (
	"cmp"
	"container/list"
	"errors"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/topicqueue"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// A fetch whose read has found no memory or no records tries again after minFetchRetryDelay. The delay doubles
	// each time, up to maxFetchRetryDelay.
	minFetchRetryDelay = time.Millisecond
	maxFetchRetryDelay = 32 * time.Millisecond
	// A fetch that is still retrying or blocked fetchGracePeriod after its deadline ends without records.
	fetchGracePeriod = time.Second
	// fetchTurnBytes is how much one call of ServeDue sends before the loop looks at its inbox again. Each fetch counts
	// for fetchOverheadBytes more than its records.
	fetchTurnBytes     = 4 << 20
	fetchOverheadBytes = 1 << 10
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
	// Congested reports whether the connection already has enough to send. When that ends, the sink's owner must call
	// Fetcher.OnWritable.
	Congested() bool
	// ReadsUncommitted reports whether the reader sees open and aborted transactions.
	ReadsUncommitted() bool
}

// fileVerifier is a Sink that may verify the file ranges that it sends. Verifying slows the sender down as much as
// copying would, so such a sink is exempt from the FileBudget.
type fileVerifier interface{ VerifiesFiles() bool }

// outputLimiter is a Sink whose memory for records may be scarce.
type outputLimiter interface {
	// ShrinkOutput returns how many of the wanted bytes a fetch should read.
	ShrinkOutput(wanted int) int
	// AdmitOutput reports whether records of that size may be sent now. If not, the sink is Congested.
	AdmitOutput(bytes int) bool
}

// Result is the outcome of a FETCH. Its field Last is the last sequence that the reader's isolation level allows.
type Result struct {
	protocol.FetchResult
	Extent
	// GapEpoch is the leader epoch of the last hidden record if the fetch has found only such records, and otherwise 0.
	GapEpoch wal.Epoch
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
	// MaxWaiting bounds the FETCH frames that wait for new messages; 0 means defaultMaxWaiting.
	MaxWaiting int
	// SentBytes, if set, counts the bytes of the records sent.
	SentBytes *atomic.Uint64
	// OnDelivered, if set, is called with the range of sequences that each response covers. It is not called for a
	// range that begins at or before Partition.LastGapSequence, because that range may have sequences without a
	// message.
	OnDelivered func(topic, partition uint16, first wal.Sequence, countSent uint32)

	openCount int
	admission fetchAdmission
	// Between calls, every open fetch is in one of these three.
	waitingFetches container.Heap[*fetch]
	dueFetches     topicqueue.Queue[*fetch]
	fetchesReading []*fetch
	pool           fetchPool

	blockedCount atomic.Int32 // the fetches that their connections block
	turnBytes    int          // what the current call of ServeDue has cost
	now          time.Duration
	wallMs       uint64
}

type fetch struct {
	fetchVisibility
	sink               Sink
	requestID          uint64
	requestedFrom      wal.Sequence    // the sequence that was requested, or 0 for a fetch by time
	iter               *Iterator       // nil for a watch
	readRequest        wal.ReadRequest // the current position and size limit, also for reads from memory
	pendingFile        *wal.FileRange  // a file range that waits for the FileBudget before it is sent
	knownBounds        *Bounds         // the bounds that the reader last saw; nil unless it is a watch
	deadline           time.Duration
	wakeAt             time.Duration
	retryDelay         time.Duration // the latest one
	heapPosition       int
	readingPosition    int  // its index in Fetcher.fetchesReading plus 1, or 0
	fileRangesDisabled bool // set once a file range was rejected; the fetch then reads into memory
	closed             bool
	gapEpoch           wal.Epoch // see Result.GapEpoch

	timeResult *wal.TimeLookup // nil unless it is a lookup in the time index

	class          fetchClass
	conn           *connection
	placeInBlocked *list.Element // nil unless it is in conn.blocked
	prev, next     *fetch        // in the partition's fetchList
}

// newFetch returns a fetch for sink, which is a watch or has an iterator.
func (x *Fetcher) newFetch(sink Sink, p *Partition, opts Options) *fetch {
	if w, ok := sink.(Watcher); ok && w.Watches() != nil {
		f := x.pool.getWatch()
		f.knownBounds = w.Watches()
		return f
	}
	f := x.pool.getRead()
	*f.iter = x.Store.Iterator(p, opts)
	return f
}

func (f *fetch) closeIterator() {
	if f.iter != nil {
		f.iter.Close()
	}
}

func (f *fetch) Before(o *fetch) bool { return f.wakeAt < o.wakeAt }
func (f *fetch) Moved(place int)      { f.heapPosition = place }

// OpenCount returns the number of fetches in progress.
func (x *Fetcher) OpenCount() int { return x.openCount }

// Start accepts a FETCH request for p. ServeDue serves it as soon as records are available. It waits for them until
// deadline. letterGrants is Audience.LetterGrants.
func (x *Fetcher) Start(
	sink Sink, req uint64, m *protocol.Fetch, p *Partition, letterGrants Grants, deadline time.Duration,
) {
	v := fetchVisibility{partition: p, readsUncommitted: sink.ReadsUncommitted(), allowGaps: m.Gaps}
	v.audience = Audience{SeesGroupCopies: m.GroupCopies, LetterGrants: letterGrants}
	_, sparse := sink.(SparseSink)
	_, direct := sink.(Watcher)
	opts := Options{KeepSparseBatches: sparse, stopAtHole: !m.Gaps, releasesSoon: direct}
	f := x.newFetch(sink, p, opts)
	f.fetchVisibility, f.sink, f.requestID, f.deadline = v, sink, req, deadline
	f.readRequest.MaxBytes = int(min(max(m.MaxBytes, 1), wal.MaxReadBytes))
	if limiter, ok := sink.(outputLimiter); ok {
		f.readRequest.MaxBytes = limiter.ShrinkOutput(f.readRequest.MaxBytes)
	}
	switch m.Start {
	case protocol.FetchFromSequence:
		f.readRequest.From = wal.Sequence(m.Position)
	case protocol.FetchFromTime:
		f.readRequest.ByTime, f.readRequest.TimeMs = true, m.Position
	case protocol.FetchFromEnd:
		f.readRequest.From = f.lastReadableSeq() + 1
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
	x.dueFetches.Push(p.Stream.Topic, f)
}

// WakeAfterCommit wakes the fetches that wait for new records of p, and the watches (see Watcher) for which the bounds
// of p have changed.
func (x *Fetcher) WakeAfterCommit(p *Partition) {
	for f := p.fetches.first; f != nil; f = f.next {
		if f.pendingFile == nil && (f.placeInBlocked == nil || p.topicDeleted) && f.isReady() {
			x.wake(f)
		}
	}
}

// HasBlockedFetches reports whether any fetch may be waiting for OnWritable. Any goroutine may call it.
func (x *Fetcher) HasBlockedFetches() bool { return x.blockedCount.Load() > 0 }

// OnWritable resumes the fetches of a connection that is no longer congested.
func (x *Fetcher) OnWritable(sink Sink) { x.wakeNextBlocked(x.admission.connections[sink]) }

func (x *Fetcher) wakeNextBlocked(c *connection) {
	if f := c.nextToUnblock(); f != nil {
		x.wake(f)
	}
}

// wake makes f due, if it is waiting.
func (x *Fetcher) wake(f *fetch) {
	if f.heapPosition > 0 && f.wakeAt > 0 {
		f.wakeAt = 0
		x.waitingFetches.Fix(f.heapPosition - 1)
	}
}

// ServeDue serves the fetches that are due, until they have cost fetchTurnBytes. Topics take turns.
func (x *Fetcher) ServeDue(now time.Duration, wallMs uint64) {
	x.now, x.wallMs, x.turnBytes = now, wallMs, 0
	for x.turnBytes < fetchTurnBytes {
		for len(x.waitingFetches) > 0 && x.waitingFetches[0].wakeAt <= now {
			f := x.waitingFetches.Pop()
			x.dueFetches.Push(f.partition.Stream.Topic, f)
		}
		if x.dueFetches.Len() == 0 {
			return
		}
		f, _ := x.dueFetches.Pop()
		before := x.turnBytes
		x.serve(f)
		x.wakeNextBlocked(f.conn)
		x.dueFetches.Charge(f.partition.Stream.Topic, x.turnBytes-before)
		x.turnBytes += fetchOverheadBytes
		if f.closed { // one that ends elsewhere, such as after a disk read, is left to the garbage collector
			x.pool.put(f)
		}
	}
}

// NextDueAt returns when to call ServeDue next, or 0 if no fetch is waiting.
func (x *Fetcher) NextDueAt() time.Duration {
	switch {
	case x.dueFetches.Len() > 0:
		return max(x.now, 1)
	case len(x.waitingFetches) > 0:
		return max(x.waitingFetches[0].wakeAt, x.now, 1)
	}
	return 0
}

// FailAll fails every open fetch with an error.
func (x *Fetcher) FailAll(code protocol.ErrorCode, text string) {
	for x.dueFetches.Len() > 0 {
		f, _ := x.dueFetches.Pop()
		x.fail(f, code, text)
	}
	for len(x.waitingFetches) > 0 {
		x.fail(x.waitingFetches.Pop(), code, text)
	}
	for len(x.fetchesReading) > 0 {
		x.fail(x.fetchesReading[0], code, text)
	}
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
	switch bySequence := !r.ByTime && r.Times == nil; {
	case !f.isReady() && x.now < f.deadline:
		x.sleepUntil(f, f.deadline)
	case r.From > end:
		x.finish(f, r.From)
	case f.knownBounds != nil:
		// This fetch is a watch, which returns no records. Its sink will read the new messages in a later turn, so
		// report them as delivered now.
		x.noteDelivered(f, end+1)
		x.finish(f, r.From)
	case !f.conn.allows(f, !bySequence || !p.servesFromTail(r.From)):
		x.block(f)
	case bySequence && f.iter.fillFromTail(r.From, r.MaxBytes):
		x.respond(f)
	default:
		r.AllowFile = !r.ByTime && !f.fileRangesDisabled && !f.audience.examinesAllRecords() && f.sink.SendsFiles()
		r.Heads = r.AllowFile && f.sink.NeedsHeads()
		f.iter.loadRecords(*r, x.trackRead(f))
	}
}

func (x *Fetcher) sleepUntil(f *fetch, until time.Duration) {
	x.unblock(f)
	f.closeIterator()
	f.wakeAt = until
	x.waitingFetches.Push(f)
}

// block makes f wait until its connection allows it to continue. A fetch that is blocked already keeps its place.
func (x *Fetcher) block(f *fetch) {
	f.wakeAt = f.deadline + fetchGracePeriod
	if x.now >= f.wakeAt {
		x.giveUp(f)
		return
	}
	if f.placeInBlocked == nil {
		// The connection may drain before HasBlockedFetches is true, so callers follow up with wakeNextBlocked.
		f.placeInBlocked = f.conn.blocked.PushBack(f)
		x.blockedCount.Add(1)
	}
	f.closeIterator()
	x.waitingFetches.Push(f)
}

func (x *Fetcher) unblock(f *fetch) {
	if f.placeInBlocked != nil {
		f.conn.blocked.Remove(f.placeInBlocked)
		f.placeInBlocked = nil
		x.blockedCount.Add(-1)
	}
}

func (x *Fetcher) retryLater(f *fetch) {
	if x.now >= f.deadline+fetchGracePeriod {
		x.giveUp(f)
		return
	}
	f.retryDelay = min(max(2*f.retryDelay, minFetchRetryDelay), maxFetchRetryDelay)
	x.sleepUntil(f, x.now+f.retryDelay)
}

// giveUp ends a fetch without the records that it could have had.
func (x *Fetcher) giveUp(f *fetch) {
	if f.readRequest.ByTime || f.readRequest.Times != nil { // a lookup by time has no sequence to report yet
		x.fail(f, protocol.CodeBackpressure, "the broker is too busy to look up the time; retry")
		return
	}
	x.finish(f, f.readRequest.From)
}

// trackRead adds f to the fetches with a read in flight, and returns the callback for that read.
func (x *Fetcher) trackRead(f *fetch) func(Outcome) {
	x.unblock(f)
	x.fetchesReading = append(x.fetchesReading, f)
	f.readingPosition = len(x.fetchesReading)
	f.conn.addReads(f, 1)
	return func(o Outcome) {
		x.untrackRead(f)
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
		x.wakeNextBlocked(f.conn)
	}
}

// untrackRead undoes trackRead, if f has a read in flight.
func (x *Fetcher) untrackRead(f *fetch) {
	if f.readingPosition == 0 {
		return
	}
	last := len(x.fetchesReading) - 1
	moved := x.fetchesReading[last]
	x.fetchesReading[f.readingPosition-1], moved.readingPosition = moved, f.readingPosition
	x.fetchesReading[last], f.readingPosition = nil, 0
	x.fetchesReading = x.fetchesReading[:last]
	f.conn.addReads(f, -1)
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
	if limiter, ok := f.sink.(outputLimiter); ok && f.conn != nil && !limiter.AdmitOutput(len(records)) {
		x.block(f)
		return
	}
	if b.chunk != nil {
		first = b.chunk.First // b.first may lie in a compacted gap before the first record
	}
	switch {
	case f.recordIncludesTrimmed(first):
		records, next = nil, from
	case !f.visibilityKnown(from):
		f.iter.loadAbortedRanges(from, x.trackRead(f))
		return
	case from < f.partition.First || !f.allVisible(first, b.last) || b.needsFiltering(f.partition):
		s := f.selectVisible(records, from, f.readRequest.MaxBytes)
		records, next, f.readRequest.From = s.records, s.next, s.first
		if len(records) == 0 {
			f.gapEpoch = s.lastEpoch
		}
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
	x.turnBytes += sent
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
		f.gapEpoch,
	})
}

func (x *Fetcher) fail(f *fetch, code protocol.ErrorCode, text string) {
	x.close(f)
	f.sink.Fail(f.requestID, code, text)
}

func (x *Fetcher) close(f *fetch) {
	f.closeIterator()
	if f.pendingFile != nil {
		f.pendingFile.Release()
	}
	x.unblock(f)
	x.untrackRead(f)
	f.closed = true
	x.openCount--
	x.admission.release(f)
	f.partition.fetches.remove(f)
}

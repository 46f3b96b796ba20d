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

// Limits of a Fetcher. Requests beyond the first two are refused with 0x4001; those beyond maxFetchReads wait.
const (
	maxFetches          = 1 << 16
	maxPartitionFetches = 1024
	maxFetchReads       = 32
	// fetchRetryDelay is how long a fetch waits for a read slot, for memory or for its connection to drain. After
	// fetchGrace beyond its deadline it ends without records.
	fetchRetryDelay = time.Millisecond
	fetchGrace      = time.Second
)

// Sink receives the outcome of a FETCH: at most one Send or SendFile, and then Finish, or else Fail. Values must be
// comparable, and are equal for the fetches of one connection.
type Sink interface {
	// Send passes records, which stay valid until owner is released.
	Send(from wal.StreamID, records []byte, owner interface{ Release() })
	// SendFile is Send for a range of a file. It is called only if SendsFiles is true.
	SendFile(from wal.StreamID, file *wal.FileRange)
	Finish(req uint64, result Result)
	Fail(req uint64, code protocol.ErrorCode, text string)
	SendsFiles() bool
	// NeedsHeads reports whether file ranges must have wal.FileRange.Heads.
	NeedsHeads() bool
	// Congested reports whether the connection already has enough to send.
	Congested() bool
	// ReadsUncommitted reports whether the reader sees open and aborted transactions.
	ReadsUncommitted() bool
}

// fileVerifier is a Sink that may verify its file ranges. That slows it down as copying does, so no FileBudget applies.
type fileVerifier interface{ VerifiesFiles() bool }

// Result is the outcome of a FETCH. Its Last is the last sequence that the reader's isolation level allows.
type Result struct {
	protocol.FetchResult
	Extent
}

// Extent describes a partition regardless of the reader's isolation level.
type Extent struct {
	// Dense is the sequence from which records are stored as they were published.
	Dense uint64
	// Stable is the last sequence before the oldest open transaction, and End the last one that is stored.
	Stable, End uint64
}

// Fetcher serves FETCH requests: reads without a group, with long polling. It writes nothing to any log.
type Fetcher struct {
	Store *Store
	// Refusal returns the response to a read that has failed.
	Refusal func(error) (protocol.ErrorCode, string)
	// MaxReads bounds the reads in progress; 0 means maxFetchReads.
	MaxReads int
	// Sent, if set, counts the bytes of the records sent.
	Sent *atomic.Uint64
	// Delivered, if set, is called with the range of sequences that each response covers, unless it begins at or
	// before Partition.LastGap.
	Delivered func(topic, partition uint16, first wal.Sequence, countSent uint32)

	openCount int
	timers    container.Heap[*fetch] // every open fetch that has no read in progress
	reading   []*fetch
	now       time.Duration
	wallMs    uint64
}

type fetch struct {
	view
	sink          Sink
	req           uint64
	requestedFrom wal.Sequence // the position as requested; 0 for a time
	it            Iterator
	read          wal.ReadRequest // MaxBytes and the position, whether or not the store is asked
	file          *wal.FileRange  // a result that waits for the budget
	knownBounds   *Bounds         // nil unless it is a watch
	deadline      time.Duration
	wakeAt        time.Duration
	heapPosition  int
	noFile        bool // a file range has turned out to hold records that must not be sent

	timeResult *wal.TimeLookup // nil unless it is a lookup in the time index
}

func (f *fetch) Before(o *fetch) bool { return f.wakeAt < o.wakeAt }
func (f *fetch) Moved(place int)      { f.heapPosition = place }

// Open returns the number of fetches in progress.
func (x *Fetcher) Open() int { return x.openCount }

// Start takes a request for p. It is served by the next Step, or waits for records until deadline.
func (x *Fetcher) Start(sink Sink, req uint64, m *protocol.Fetch, p *Partition, deadline time.Duration) {
	refusal := ""
	switch {
	case x.openCount >= maxFetches || len(p.fetches) >= maxPartitionFetches:
		refusal = "too many FETCH requests are waiting; retry later"
	case slices.ContainsFunc(p.fetches, func(f *fetch) bool { return f.sink == sink }):
		refusal = "this connection already has a FETCH for the partition; wait for its response"
	}
	if refusal != "" {
		sink.Fail(req, protocol.CodeBackpressure, refusal)
		return
	}
	v := view{part: p, uncommitted: sink.ReadsUncommitted(), allowGaps: m.Gaps}
	_, sparse := sink.(SparseSink)
	opts := Options{Sparse: sparse, untilHole: !m.Gaps}
	f := &fetch{view: v, sink: sink, req: req, deadline: deadline, it: x.Store.Iterator(p, opts)}
	f.read.MaxBytes = int(min(max(m.MaxBytes, 1), wal.MaxReadBytes))
	switch m.Start {
	case protocol.FetchFromSequence:
		f.read.From = wal.Sequence(m.Position)
	case protocol.FetchFromTime:
		f.read.ByTime, f.read.TimeMs = true, m.Position
	case protocol.FetchFromEnd:
		f.read.From = f.end() + 1
	}
	if w, ok := sink.(Watcher); ok {
		f.knownBounds = w.Watches()
	}
	if v, ok := sink.(fileVerifier); ok {
		f.read.Verifiable = v.VerifiesFiles()
	}
	f.beginTimeLookup()
	f.requestedFrom = f.read.From
	x.openCount++
	p.fetches = append(p.fetches, f)
	x.timers.Push(f)
}

// Committed wakes the fetches that wait for new records of p, and the watches whose bounds have changed.
func (x *Fetcher) Committed(p *Partition) {
	for _, f := range p.fetches {
		if f.heapPosition > 0 && f.wakeAt > 0 && f.file == nil && f.isReady() {
			f.wakeAt = 0
			x.timers.Fix(f.heapPosition - 1)
		}
	}
}

// Step serves the fetches that are due.
func (x *Fetcher) Step(now time.Duration, wallMs uint64) {
	x.now, x.wallMs = now, wallMs
	for len(x.timers) > 0 && x.timers[0].wakeAt <= now {
		x.serve(x.timers.Pop())
	}
}

// Next returns when Step is due, or 0 if no fetch is waiting.
func (x *Fetcher) Next() time.Duration {
	if len(x.timers) == 0 {
		return 0
	}
	return max(x.timers[0].wakeAt, 1)
}

// Refuse fails every open fetch with an error.
func (x *Fetcher) Refuse(code protocol.ErrorCode, text string) {
	for len(x.timers) > 0 {
		x.fail(x.timers.Pop(), code, text)
	}
	for _, f := range x.reading {
		x.fail(f, code, text)
	}
	x.reading = nil
}

func (x *Fetcher) serve(f *fetch) {
	p, r := f.part, &f.read
	if p.dropped {
		x.fail(f, protocol.CodeUnknownTopic, "the topic was deleted")
		return
	}
	if f.file != nil {
		x.sendFile(f)
		return
	}
	end := f.end()
	r.From = p.NextStored(r.From)
	if r.From > end {
		r.ByTime = false
	}
	switch {
	case !f.isReady() && x.now < f.deadline:
		x.sleep(f, f.deadline)
	case r.From > end:
		x.finish(f, r.From)
	case f.knownBounds != nil:
		x.noteDelivered(f, end+1) // the watcher reads them in a later turn, which is not timed
		x.finish(f, r.From)
	case f.sink.Congested():
		x.retry(f)
	case !r.ByTime && r.Times == nil && f.it.fillFromTail(r.From, r.MaxBytes):
		x.respond(f)
	case len(x.reading) >= cmp.Or(x.MaxReads, maxFetchReads):
		x.retry(f)
	default:
		r.AllowFile = !r.ByTime && !f.noFile && f.sink.SendsFiles()
		r.Heads = r.AllowFile && f.sink.NeedsHeads()
		f.it.loadRecords(*r, x.trackRead(f))
	}
}

func (x *Fetcher) sleep(f *fetch, until time.Duration) {
	f.it.Close()
	f.wakeAt = until
	x.timers.Push(f)
}

func (x *Fetcher) retry(f *fetch) {
	switch {
	case x.now < f.deadline+fetchGrace:
		x.sleep(f, x.now+fetchRetryDelay)
	case f.read.ByTime, f.read.Times != nil: // there is no sequence to report
		x.fail(f, protocol.CodeBackpressure, "the broker is too busy to look up the time; retry")
	default:
		x.finish(f, f.read.From)
	}
}

// trackRead counts f as reading, and returns the callback of its read.
func (x *Fetcher) trackRead(f *fetch) func(Outcome) {
	x.reading = append(x.reading, f)
	return func(o Outcome) {
		x.reading = slices.DeleteFunc(x.reading, func(other *fetch) bool { return other == f })
		switch {
		case !o.Ranges:
			x.now, x.wallMs = x.Store.Clock()
			x.onLoaded(f, &o)
		case o.startMoved || f.part.dropped:
			x.sleep(f, 0)
		case o.Err != nil:
			x.readFailed(f, o.Err)
		default:
			x.respond(f)
		}
	}
}

// onLoaded continues a fetch whose records have been read.
func (x *Fetcher) onLoaded(f *fetch, o *Outcome) {
	switch p, r, file := f.part, &f.read, o.File; {
	case o.startMoved, file != nil && (!f.allVisible(file.First, file.Last) || f.straddlesTrim(file.First)):
		f.noFile = f.noFile || file != nil
		x.serve(f)
	case o.empty:
		r.From = p.nextInSegments(o)
		x.retry(f)
	case o.Err != nil:
		x.readFailed(f, o.Err)
	case r.Times != nil:
		*f.timeResult = *r.Times
		x.finish(f, r.From)
	case file != nil:
		file.Retain()
		f.file = file
		if r.Verifiable {
			x.sendFile(f)
		} else if wait := x.Store.Budget.Spend(x.now, file.Length); wait > 0 {
			x.sleep(f, x.now+wait)
		} else {
			x.sendFile(f)
		}
	case !r.ByTime:
		r.From = o.Next
		x.respond(f)
	case o.Chunk == nil: // a time after everything in the segments
		r.ByTime, r.From = false, min(max(p.FirstSince(r.TimeMs), p.First), f.end()+1)
		x.serve(f)
	case !o.fromParcel && o.Chunk.First < p.First: // a time before the start
		r.ByTime, r.From = false, p.First
		x.serve(f)
	default:
		r.From = min(o.Next, f.end()+1)
		x.respond(f)
	}
}

func (x *Fetcher) readFailed(f *fetch, err error) {
	if errors.Is(err, wal.ErrNoMemory) {
		x.retry(f)
		return
	}
	code, text := x.Refusal(err)
	x.fail(f, code, text)
}

// straddlesTrim reports whether a record that begins at first has messages that were asked for and are deleted. A batch
// is sent whole, so the reader has to learn the new start first.
func (f *fetch) straddlesTrim(first wal.Sequence) bool {
	return first < f.read.From && f.requestedFrom < f.read.From
}

// respond sends what f may see of the records that its iterator holds.
func (x *Fetcher) respond(f *fetch) {
	b, from := &f.it.buf, f.read.From
	records, first, next := b.data, b.first, b.last+1
	if b.chunk != nil {
		first = b.chunk.First // the buffer also covers the gap before a survivor
	}
	switch {
	case f.straddlesTrim(first):
		records, next = nil, from
	case !f.visibilityKnown(from):
		f.it.loadRanges(from, x.trackRead(f))
		return
	case from < f.part.First || !f.allVisible(first, b.last) || b.mayHaveControl(f.part):
		s := f.selectVisible(records, from, f.read.MaxBytes)
		records, next, f.read.From = s.records, s.next, s.first
		if s.copy != nil {
			b.release()
			b.ref = s.copy
		}
	}
	if len(records) > 0 {
		x.countSent(len(records))
		f.sink.Send(f.part.Stream, records, b.ref)
		*b = buffer{} // the sink has taken over the reference
	}
	x.finish(f, next)
}

func (x *Fetcher) sendFile(f *fetch) {
	file, next := f.file, f.file.Last+1
	f.file, f.read.From = nil, max(f.read.From, file.First)
	x.countSent(int(file.Length))
	f.sink.SendFile(f.part.Stream, file)
	x.finish(f, next)
}

func (x *Fetcher) countSent(sent int) {
	if x.Sent != nil {
		x.Sent.Add(uint64(sent))
	}
}

func (x *Fetcher) noteDelivered(f *fetch, next wal.Sequence) {
	if p, from := f.part, f.read.From; x.Delivered != nil && next > from && from > p.LastGap {
		x.Delivered(p.Stream.Topic, p.Stream.Partition, from, uint32(next-from))
	}
}

func (x *Fetcher) finish(f *fetch, next wal.Sequence) {
	x.close(f)
	p := f.part
	x.noteDelivered(f, next)
	bounds := f.bounds()
	f.sink.Finish(f.req, Result{
		protocol.FetchResult{
			Start: uint64(f.read.From), Next: uint64(next), Oldest: bounds.Oldest,
			Last: uint64(f.end()), NowMs: x.wallMs,
		},
		Extent{Dense: uint64(p.First), Stable: bounds.Stable, End: bounds.End},
	})
}

func (x *Fetcher) fail(f *fetch, code protocol.ErrorCode, text string) {
	x.close(f)
	f.sink.Fail(f.req, code, text)
}

func (x *Fetcher) close(f *fetch) {
	f.it.Close()
	if f.file != nil {
		f.file.Release()
	}
	x.openCount--
	i := slices.Index(f.part.fetches, f)
	f.part.fetches = slices.Delete(f.part.fetches, i, i+1)
}

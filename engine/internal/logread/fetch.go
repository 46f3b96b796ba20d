package logread

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Limits of a Fetcher. Requests beyond the first two are refused with 0x4001; those beyond maxFetchReads wait.
const (
	maxFetches          = 1 << 16
	maxPartitionFetches = 1024
	maxFetchReads       = 32
	// gatherBelow is the size below which records from several rounds are copied together, not sent in place.
	gatherBelow = 16 << 10
	// fetchPause is how long a fetch waits for a read slot, for memory or for its connection to drain. After
	// fetchGrace beyond its deadline it ends without records.
	fetchPause = time.Millisecond
	fetchGrace = time.Second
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

// Result is the outcome of a FETCH, whose Last is the end that its reader sees.
type Result struct {
	protocol.FetchResult
	Extent
}

// Extent describes a partition whatever the reader sees of it.
type Extent struct {
	// Dense is the sequence from which records are stored as they were published.
	Dense uint64
	// Stable is the last sequence before the oldest open transaction, and End the last one that is stored.
	Stable, End uint64
}

// Fetcher serves FETCH requests: reads without a group, with long polling. It writes nothing to any log.
type Fetcher struct {
	// Read starts a read in the store. The owner sets ReadRequest.Done and brings the result to ReadDone.
	Read func(*wal.ReadRequest)
	// DamageCode, if set, chooses the response code for a read that has met damage. The default is CodeInternal.
	DamageCode func(error) protocol.ErrorCode
	// MaxReads bounds the reads in progress; 0 means maxFetchReads.
	MaxReads int
	// Sent, if set, counts the bytes of the records sent.
	Sent *atomic.Uint64
	// Budget is shared with whatever else the loop sends from files.
	Budget FileBudget

	open    int
	timers  container.Heap[*fetch] // every open fetch that has no read in progress
	reading []*fetch
	now     time.Duration
	wallMs  uint64
}

type fetch struct {
	view
	sink     Sink
	req      uint64
	asked    wal.Sequence    // the position as requested; 0 for a time
	first    wal.Sequence    // Partition.First when the store was asked
	read     wal.ReadRequest // Stream, MaxBytes and the position, whether or not the store is asked
	file     *wal.FileRange  // a result that waits for the budget
	deadline time.Duration
	wakeAt   time.Duration
	readAt   time.Duration // when the store was asked
	place    int
	answered bool
	noFile   bool // a file range has turned out to hold records that must not be sent
	// held owns records that wait for their aborted ranges.
	held interface{ Release() }
}

func (f *fetch) Before(o *fetch) bool { return f.wakeAt < o.wakeAt }
func (f *fetch) Moved(place int)      { f.place = place }

// Open returns the number of fetches in progress.
func (x *Fetcher) Open() int { return x.open }

// Start takes a request for p. It is served by the next Step, or waits for records until deadline.
func (x *Fetcher) Start(sink Sink, req uint64, m *protocol.Fetch, p *Partition, deadline time.Duration) {
	refusal := ""
	switch {
	case x.open >= maxFetches || len(p.fetches) >= maxPartitionFetches:
		refusal = "too many FETCH requests are waiting; retry later"
	case slices.ContainsFunc(p.fetches, func(f *fetch) bool { return f.sink == sink }):
		refusal = "this connection already has a FETCH for the partition; wait for its response"
	}
	if refusal != "" {
		sink.Fail(req, protocol.CodeBackpressure, refusal)
		return
	}
	v := view{part: p, uncommitted: sink.ReadsUncommitted(), gaps: m.Gaps}
	f := &fetch{view: v, sink: sink, req: req, deadline: deadline, read: wal.ReadRequest{
		Stream:   wal.StreamID{Kind: wal.Messages, Topic: uint16(m.TopicID), Partition: m.Partition},
		MaxBytes: int(min(max(m.MaxBytes, 1), wal.MaxReadBytes)),
	}}
	switch m.Start {
	case protocol.FetchFromSequence:
		f.read.From = wal.Sequence(m.Position)
	case protocol.FetchFromTime:
		f.read.ByTime, f.read.TimeMs = true, m.Position
	case protocol.FetchFromEnd:
		f.read.From = f.end() + 1
	}
	f.asked = f.read.From
	x.open++
	p.fetches = append(p.fetches, f)
	x.timers.Push(f)
}

// Committed wakes the fetches that wait for new records of p.
func (x *Fetcher) Committed(p *Partition) {
	for _, f := range p.fetches {
		if f.place > 0 && f.wakeAt > 0 && f.file == nil && f.read.From <= f.end() {
			f.wakeAt = 0
			x.timers.Fix(f.place - 1)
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

// Refuse answers every open fetch with an error.
func (x *Fetcher) Refuse(code protocol.ErrorCode, text string) {
	for len(x.timers) > 0 {
		x.fail(x.timers.Pop(), code, text)
	}
	for _, f := range x.reading {
		if !f.answered {
			x.fail(f, code, text)
		}
	}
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
	if r.From = p.NextStored(r.From); r.From > end {
		r.ByTime = false
	}
	switch {
	case r.From > end && x.now < f.deadline:
		x.sleep(f, f.deadline)
	case r.From > end:
		x.finish(f, r.From)
	case f.sink.Congested():
		x.retry(f)
	case !r.ByTime && r.From >= p.First && p.InTail(r.From):
		x.sendTail(f)
	case len(x.reading) >= cmp.Or(x.MaxReads, maxFetchReads):
		x.retry(f)
	default:
		r.AllowFile = !r.ByTime && !f.noFile && f.sink.SendsFiles()
		r.Heads = r.AllowFile && f.sink.NeedsHeads()
		f.readAt, f.first, x.reading = x.now, p.First, append(x.reading, f)
		x.Read(r)
	}
}

func (x *Fetcher) sleep(f *fetch, until time.Duration) {
	f.wakeAt = until
	x.timers.Push(f)
}

func (x *Fetcher) retry(f *fetch) {
	switch {
	case x.now < f.deadline+fetchGrace:
		x.sleep(f, x.now+fetchPause)
	case f.read.ByTime: // there is no sequence to report
		x.fail(f, protocol.CodeBackpressure, "the broker is too busy to look up the time; retry")
	default:
		x.finish(f, f.read.From)
	}
}

// ReadDone takes a finished read and reports whether it was the Fetcher's.
func (x *Fetcher) ReadDone(r *wal.ReadRequest, now time.Duration, wallMs uint64) bool {
	i := slices.IndexFunc(x.reading, func(f *fetch) bool { return &f.read == r })
	if i < 0 {
		return false
	}
	f := x.reading[i]
	x.reading = slices.Delete(x.reading, i, i+1)
	x.now, x.wallMs = now, wallMs
	chunk, file, err := r.Chunk, r.File, r.Err
	r.Chunk, r.File, r.Err = nil, nil, nil
	if file != nil && !f.whole(file.First, file.Last) {
		f.noFile = true
	}
	switch outdated := f.first != f.part.First; {
	case f.answered, outdated, file != nil && (f.noFile || f.straddles(file.First)):
		if chunk != nil {
			chunk.Release()
		}
		if file != nil {
			f.noFile = true
			file.Release()
		}
		if !f.answered {
			x.serve(f)
		}
	case err != nil:
		x.readFailed(f, err)
	case file != nil:
		f.file = file
		x.Budget.Observe(now - f.readAt)
		if wait := x.Budget.Spend(now, file.Length); wait > 0 {
			x.sleep(f, now+wait)
		} else {
			x.sendFile(f)
		}
	case chunk != nil && r.ByTime && chunk.Stream == r.Stream && chunk.First < f.part.First: // a time before the start
		chunk.Release()
		r.ByTime, r.From = false, f.part.First
		x.serve(f)
	case chunk != nil:
		if r.From = max(r.From, chunk.First); r.ByTime {
			r.From = min(r.From, f.end()+1)
		}
		x.respond(f, chunk.Bytes(), chunk.First, chunk.Last()+1, chunk)
	case r.ByTime: // later than everything in the segments
		r.ByTime, r.From = false, min(max(f.part.FirstSince(r.TimeMs), f.part.First), f.end()+1)
		x.serve(f)
	default:
		if f.part.Survivors == nil {
			r.From = max(r.From, r.Oldest)
		}
		x.retry(f)
	}
	return true
}

func (x *Fetcher) readFailed(f *fetch, err error) {
	switch {
	case errors.Is(err, wal.ErrCorrupt):
		code := protocol.CodeInternal
		if x.DamageCode != nil {
			code = x.DamageCode(err)
		}
		x.fail(f, code,
			"the partition's files are damaged and are not served until repaired; see the broker's log")
	case errors.Is(err, wal.ErrNoMemory):
		x.retry(f)
	default:
		x.fail(f, protocol.CodeInternal, "the broker could not read the partition from disk")
	}
}

// respondLater is respond for records whose aborted ranges have to be read first.
func (x *Fetcher) respondLater(f *fetch, records []byte, first, next wal.Sequence, owner interface{ Release() }) {
	f.held, f.first, x.reading = owner, f.part.First, append(x.reading, f)
	f.part.LoadAborted(f.read.From, func(err error) {
		f.held, x.reading = nil, slices.DeleteFunc(x.reading, func(o *fetch) bool { return o == f })
		switch {
		case f.answered:
		case f.first != f.part.First || f.part.dropped:
			owner.Release()
			x.sleep(f, 0)
		case err != nil:
			owner.Release()
			x.readFailed(f, err)
		default:
			x.respond(f, records, first, next, owner)
		}
	})
}

// straddles reports whether a record that begins at first has messages that were asked for and are deleted. A batch is
// sent whole, so the reader has to learn the new start first.
func (f *fetch) straddles(first wal.Sequence) bool {
	return first < f.read.From && f.asked < f.read.From
}

// respond sends what f may see of the records from first up to next. It takes over a reference to their owner.
func (x *Fetcher) respond(f *fetch, records []byte, first, next wal.Sequence, owner interface{ Release() }) {
	from := f.read.From
	switch {
	case f.straddles(first):
		records, next = nil, from
	case !f.knows(from):
		x.respondLater(f, records, first, next, owner)
		return
	case from < f.part.First || !f.whole(first, next-1) || hasControl(owner):
		s := f.sift(records, from, f.read.MaxBytes)
		if records, next, f.read.From = s.records, s.next, s.first; s.copy != nil {
			owner.Release()
			owner = s.copy
		}
	}
	if len(records) == 0 {
		owner.Release()
	} else {
		x.count(len(records))
		f.sink.Send(f.read.Stream, records, owner)
	}
	x.finish(f, next)
}

// gathered is a pooled copy of records.
type gathered bytebufferpool.ByteBuffer

var gatherBuffers bytebufferpool.Pool

func (g *gathered) Release() { gatherBuffers.Put((*bytebufferpool.ByteBuffer)(g)) }

// sendTail answers from memory.
func (x *Fetcher) sendTail(f *fetch) {
	var pos Position
	var hit Hit
	p, limit := f.part, f.read.MaxBytes
	p.Find(&pos, f.read.From, &hit)
	first := hit.Record.Sequence
	records, next := hit.take(max(limit, hit.Size))
	if len(records) >= gatherBelow {
		hit.Owner.Retain()
		x.respond(f, records, first, next, hit.Owner)
		return
	}
	buf := gatherBuffers.Get()
	for buf.B = append(buf.B, records...); len(records) > 0 && next <= p.Last; buf.B = append(buf.B, records...) {
		p.Find(&pos, next, &hit)
		records, next = hit.take(limit - len(buf.B))
	}
	x.respond(f, buf.B, first, next, (*gathered)(buf))
}

func (x *Fetcher) sendFile(f *fetch) {
	file, next := f.file, f.file.Last+1
	f.file, f.read.From = nil, max(f.read.From, file.First)
	x.count(int(file.Length))
	f.sink.SendFile(f.read.Stream, file)
	x.finish(f, next)
}

func (x *Fetcher) count(sent int) {
	if x.Sent != nil {
		x.Sent.Add(uint64(sent))
	}
}

func (x *Fetcher) finish(f *fetch, next wal.Sequence) {
	x.close(f)
	p := f.part
	oldest := min(p.logStart(), f.read.From)
	f.sink.Finish(f.req, Result{
		protocol.FetchResult{
			Start: uint64(f.read.From), Next: uint64(next), Oldest: uint64(oldest), Last: uint64(f.end()), NowMs: x.wallMs,
		},
		Extent{Dense: uint64(p.First), Stable: uint64(p.Stable()), End: uint64(p.Last)},
	})
}

func (x *Fetcher) fail(f *fetch, code protocol.ErrorCode, text string) {
	x.close(f)
	f.sink.Fail(f.req, code, text)
}

func (x *Fetcher) close(f *fetch) {
	if f.answered = true; f.file != nil {
		f.file.Release()
	}
	if f.held != nil {
		f.held.Release()
	}
	x.open--
	i := slices.Index(f.part.fetches, f)
	f.part.fetches = slices.Delete(f.part.fetches, i, i+1)
}

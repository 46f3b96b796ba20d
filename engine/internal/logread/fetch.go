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
	Finish(req uint64, result protocol.FetchResult)
	Fail(req uint64, code protocol.ErrorCode, text string)
	SendsFiles() bool
	// NeedsHeads reports whether file ranges must have wal.FileRange.Heads.
	NeedsHeads() bool
	// Congested reports whether the connection already has enough to send.
	Congested() bool
}

// Fetcher serves FETCH requests: reads without a group, with long polling. It writes nothing to any log.
type Fetcher struct {
	// Read starts a read in the store. The owner sets ReadRequest.Done and brings the result to ReadDone.
	Read func(*wal.ReadRequest)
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
	sink     Sink
	req      uint64
	part     *Partition
	read     wal.ReadRequest // Stream, MaxBytes and the position, whether or not the store is asked
	file     *wal.FileRange  // a result that waits for the budget
	deadline time.Duration
	wakeAt   time.Duration
	readAt   time.Duration // when the store was asked
	place    int
	answered bool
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
	f := &fetch{sink: sink, req: req, part: p, deadline: deadline, read: wal.ReadRequest{
		Stream:   wal.StreamID{Kind: wal.Messages, Topic: uint16(m.TopicID), Partition: m.Partition},
		MaxBytes: int(min(max(m.MaxBytes, 1), wal.MaxReadBytes)),
	}}
	switch m.Start {
	case protocol.FetchFromSequence:
		f.read.From = wal.Sequence(m.Position)
	case protocol.FetchFromTime:
		f.read.ByTime, f.read.TimeMs = true, m.Position
	case protocol.FetchFromEnd:
		f.read.From = p.Last + 1
	}
	x.open++
	p.fetches = append(p.fetches, f)
	x.timers.Push(f)
}

// Committed wakes the fetches that wait for new records of p.
func (x *Fetcher) Committed(p *Partition) {
	for _, f := range p.fetches {
		if f.place > 0 && f.wakeAt > 0 && f.file == nil && f.read.From <= p.Last {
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
	if r.From = max(r.From, p.First, 1); r.From > p.Last {
		r.ByTime = false
	}
	switch {
	case r.From > p.Last && x.now < f.deadline:
		x.sleep(f, f.deadline)
	case r.From > p.Last:
		x.finish(f, r.From)
	case f.sink.Congested():
		x.retry(f)
	case !r.ByTime && p.InTail(r.From):
		x.sendTail(f)
	case len(x.reading) >= cmp.Or(x.MaxReads, maxFetchReads):
		x.retry(f)
	default:
		r.AllowFile = !r.ByTime && f.sink.SendsFiles()
		r.Heads = r.AllowFile && f.sink.NeedsHeads()
		f.readAt, x.reading = x.now, append(x.reading, f)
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
	switch {
	case f.answered && chunk != nil:
		chunk.Release()
	case f.answered && file != nil:
		file.Release()
	case f.answered:
	case errors.Is(err, wal.ErrCorrupt):
		x.fail(f, protocol.CodeInternal,
			"the partition's files are damaged and are not served until repaired; see the broker's log")
	case errors.Is(err, wal.ErrNoMemory):
		x.retry(f)
	case err != nil:
		x.fail(f, protocol.CodeInternal, "the broker could not read the partition from disk")
	case file != nil:
		f.file = file
		x.Budget.Observe(now - f.readAt)
		if wait := x.Budget.Spend(now, file.Length); wait > 0 {
			x.sleep(f, now+wait)
		} else {
			x.sendFile(f)
		}
	case chunk != nil && chunk.Last() < r.From: // a time before what retention has left
		chunk.Release()
		r.ByTime = false
		x.serve(f)
	case chunk != nil:
		r.From = max(r.From, chunk.First)
		next := chunk.Last() + 1
		x.send(f, chunk.Bytes(), chunk)
		x.finish(f, next)
	case r.ByTime: // later than everything in the segments
		r.ByTime, r.From = false, f.part.FirstSince(r.TimeMs)
		x.serve(f)
	default:
		r.From = max(r.From, r.Oldest)
		x.retry(f)
	}
	return true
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
	records, next := hit.take(max(limit, hit.Size))
	if len(records) >= gatherBelow {
		hit.Owner.Retain()
		x.send(f, records, hit.Owner)
		x.finish(f, next)
		return
	}
	buf := gatherBuffers.Get()
	for buf.B = append(buf.B, records...); len(records) > 0 && next <= p.Last; buf.B = append(buf.B, records...) {
		p.Find(&pos, next, &hit)
		records, next = hit.take(limit - len(buf.B))
	}
	x.send(f, buf.B, (*gathered)(buf))
	x.finish(f, next)
}

func (x *Fetcher) send(f *fetch, records []byte, owner interface{ Release() }) {
	x.count(len(records))
	f.sink.Send(f.read.Stream, records, owner)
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
	f.sink.Finish(f.req, protocol.FetchResult{
		Start: uint64(f.read.From), Next: uint64(next), NowMs: x.wallMs,
		Oldest: uint64(min(max(f.part.First, 1), f.read.From)), Last: uint64(f.part.Last),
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
	x.open--
	i := slices.Index(f.part.fetches, f)
	f.part.fetches = slices.Delete(f.part.fetches, i, i+1)
}

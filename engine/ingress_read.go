package engine

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Read is a FETCH whose outcome is reported as values. It belongs to the engine from Ingress.Read until its
// Sink is called.
type Read struct {
	Topic     *coord.Topic
	Partition uint16
	// From is the first sequence wanted. MaxBytes bounds the records after the first one.
	From     uint64
	MaxBytes int
	// Wait is how long to wait for From to be committed. The broker may wait less.
	Wait time.Duration
	// Watch, if set, has the bounds that the caller knows. The wait then also ends when they change, and no records
	// are returned.
	Watch *ReadBounds
	// Times, if set, asks the time index from From on, and receives the result. No records are returned.
	Times *TimeLookup
	// AllowFile lets the engine respond with File instead of Records.
	AllowFile bool
	// VerifyFile says that the caller will use File.Verify before it sends the bytes.
	VerifyFile bool
	// Uncommitted shows the messages of open and aborted transactions.
	Uncommitted bool
	// Follower lets a node that does not lead serve the read. The partition may then end earlier than on the leader.
	Follower bool
	Sink     ReadSink

	// Records holds whole stored records, valid until Release. Their sequences may have gaps, and so may the range from
	// From up to Result.Next, even if there are no records. So may a single batch; see wal.Record.IsSparse.
	Records []byte
	// File, if set, is a file range whose Heads describe each record, valid until Release. Whoever receives its bytes
	// must verify them.
	File   *wal.FileRange
	Result protocol.FetchResult
	// Extent has both ends of the partition. Result.Last is Extent.End with Uncommitted, and otherwise Extent.Stable.
	Extent ReadExtent
	// Code is 0 unless the read failed.
	Code protocol.ErrorCode

	owner port.Releaser
}

// ReadExtent describes a partition's bounds, regardless of which messages a Read may see.
type ReadExtent = logread.Extent

// ReadBounds are Result.Oldest, Extent.Stable and Extent.End of an earlier Read.
type ReadBounds = logread.Bounds

// TimeLookup is a search for a timestamp as Kafka consumers get it.
type TimeLookup = wal.TimeLookup

// Unindexed is the TimeLookup.ScanTo of a range that extends to the partition's end.
const Unindexed = wal.Unindexed

// ReadSink receives finished Reads, on any goroutine and possibly before Ingress.Read returns. It must not block.
type ReadSink interface{ ReadDone(*Read) }

// Read queues r for the partition's delivery loop.
func (in *Ingress) Read(r *Read) {
	r.owner, r.File = nil, nil
	accept := protocol.NodeLeading
	if r.Follower {
		accept = protocol.NodeFollowing
	}
	in.router.AddRead(port.Read{Sink: (*readSinkAdapter)(r), Fetch: protocol.Fetch{
		TopicID: uint32(r.Topic.ID), Incarnation: r.Topic.Incarnation, Partition: r.Partition, Position: r.From,
		MaxBytes: uint32(r.MaxBytes), WaitMs: uint16(min(r.Wait.Milliseconds(), math.MaxUint16)), Gaps: true,
		Accept: accept,
	}})
	in.flushCoordRequestsIfFull()
}

// Release gives back Records or File. It may be called more than once.
func (r *Read) Release() {
	if r.owner != nil {
		r.owner.Release()
	}
	r.Records, r.File, r.owner = nil, nil, nil
}

// Keep takes over the memory of Records, which then stays valid until the result is released and no longer depends on
// r. A caller keeps no more than Engine.MaxKeptReads at once, and none for more than a few seconds.
func (r *Read) Keep() coord.Releaser {
	owner := r.owner
	r.owner = nil
	return owner
}

// MaxKeptReads returns how many reads fit in a quarter of the engine's memory, if each holds on to a whole slab.
func (e *Engine) MaxKeptReads() int {
	const slabBytes = 2 << 20
	return int(e.opts.MemoryBytes / 4 / slabBytes)
}

// readSinkAdapter implements logread.Sink without adding methods to Read.
type readSinkAdapter Read

func (r *readSinkAdapter) Send(_ wal.StreamID, records []byte, owner interface{ Release() }) {
	r.Records, r.owner = records, owner
}

func (r *readSinkAdapter) Finish(_ uint64, result logread.Result) {
	r.Result, r.Extent = result.FetchResult, result.Extent
	r.done(0)
}

func (r *readSinkAdapter) Fail(_ uint64, code protocol.ErrorCode, _ string) { r.done(code) }

func (r *readSinkAdapter) done(code protocol.ErrorCode) {
	r.Code = code
	if r.owner == nil {
		r.Records = nil
	}
	r.Sink.ReadDone((*Read)(r))
}

func (r *readSinkAdapter) SendFile(_ wal.StreamID, f *wal.FileRange) {
	r.Records, r.File, r.owner = nil, f, f
}

func (r *readSinkAdapter) SendsFiles() bool       { return r.AllowFile }
func (r *readSinkAdapter) VerifiesFiles() bool    { return r.VerifyFile }
func (r *readSinkAdapter) ReadsUncommitted() bool { return r.Uncommitted }
func (r *readSinkAdapter) Watches() *ReadBounds   { return r.Watch }
func (r *readSinkAdapter) SeeksTime() *TimeLookup { return r.Times }
func (*readSinkAdapter) NeedsHeads() bool         { return true }
func (*readSinkAdapter) Congested() bool          { return false }

// TakesSparse implements logread.SparseSink.
func (*readSinkAdapter) TakesSparse() {}

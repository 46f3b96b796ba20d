package engine

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Read is a FETCH request whose result is reported in its fields instead of response frames. The engine owns it from
// Ingress.Read until its Sink is called.
type Read struct {
	Topic     *port.Topic
	Partition uint16
	// From is the first sequence wanted. MaxBytes bounds the records after the first one.
	From     uint64
	MaxBytes int
	// Wait is how long to wait for From to be committed. The broker may wait less.
	Wait time.Duration
	// Watch, if set, holds the partition's bounds as the caller last saw them. The wait then also ends when the bounds
	// change, and no records are returned.
	Watch *ReadBounds
	// Times, if set, makes the read search the time index, starting at From. The result is stored in Times, and no
	// records are returned.
	Times *TimeLookup
	// AllowFile lets the engine respond with File instead of Records.
	AllowFile bool
	// VerifyFile says that the caller will use File.Verify before it sends the bytes.
	VerifyFile bool
	// Uncommitted makes the read include the messages of open and aborted Kafka transactions.
	Uncommitted bool
	// Follower lets a node that does not lead serve the read. The partition may then end earlier than on the leader.
	Follower bool
	Sink     ReadSink

	// Records holds whole stored records, valid until Release. The read covers the sequences from From up to
	// Result.Next. Some or even all of those sequences may have no message. The gaps can lie between records or inside
	// a batch; see wal.Record.IsSparse.
	Records []byte
	// File, if set, replaces Records with a range of a segment file, valid until Release. File.Heads describes each
	// record. Whoever receives the file's bytes must verify their checksums.
	File   *wal.FileRange
	Result protocol.FetchResult
	// Extent has the partition's end and its stable end. Result.Last equals Extent.End if Uncommitted is set, and
	// otherwise Extent.Stable.
	Extent ReadExtent
	// GapEpoch is the leader epoch of the last record before Result.Next if the read has found only records that it may
	// not see. Otherwise it is 0.
	GapEpoch wal.Epoch
	// Code is 0 unless the read failed.
	Code protocol.ErrorCode

	memoryOwner port.Releaser
}

// ReadExtent describes a partition's bounds, regardless of which messages a Read may see.
type ReadExtent = logread.Extent

// ReadBounds holds the values of Result.Oldest, Extent.Stable and Extent.End that an earlier Read returned.
type ReadBounds = logread.Bounds

// TimeLookup is a search of a partition by timestamp. It uses the timestamps that Kafka consumers see.
type TimeLookup = wal.TimeLookup

// Unindexed is the value of TimeLookup.ScanTo that tells the caller to scan the records up to the end of the partition.
const Unindexed = wal.Unindexed

// ReadSink receives finished Reads, on any goroutine and possibly before Ingress.Read returns. It must not block.
type ReadSink interface{ ReadDone(*Read) }

// Read queues r for the partition's delivery loop. The engine does not limit the number of reads, so the caller must.
func (in *Ingress) Read(r *Read) {
	r.memoryOwner, r.File = nil, nil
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

// Release frees the memory of Records, or releases File. It may be called more than once.
func (r *Read) Release() {
	if r.memoryOwner != nil {
		r.memoryOwner.Release()
	}
	r.Records, r.File, r.memoryOwner = nil, nil, nil
}

// Keep transfers the ownership of Records' memory to the caller. The memory stays valid until the returned Releaser is
// released, even if r is released or reused. A caller must keep at most Engine.MaxKeptReads reads at once, and none for
// more than a few seconds.
func (r *Read) Keep() port.Releaser {
	owner := r.memoryOwner
	r.memoryOwner = nil
	return owner
}

// MaxKeptReads returns how many results of Read.Keep a caller may hold at once. The limit keeps them within a quarter
// of Options.MemoryBytes, even if each keeps a whole 2 MiB pool buffer in use.
func (e *Engine) MaxKeptReads() int {
	const slabBytes = 2 << 20
	return int(e.opts.MemoryBytes / 4 / slabBytes)
}

// readSinkAdapter implements logread.Sink without adding methods to Read.
type readSinkAdapter Read

func (r *readSinkAdapter) Send(_ wal.StreamID, records []byte, owner interface{ Release() }) {
	r.Records, r.memoryOwner = records, owner
}

func (r *readSinkAdapter) Finish(_ uint64, result logread.Result) {
	r.Result, r.Extent, r.GapEpoch = result.FetchResult, result.Extent, result.GapEpoch
	r.completeRead(0)
}

func (r *readSinkAdapter) Fail(_ uint64, code protocol.ErrorCode, _ string) { r.completeRead(code) }

func (r *readSinkAdapter) completeRead(code protocol.ErrorCode) {
	r.Code = code
	if r.memoryOwner == nil {
		r.Records = nil
	}
	r.Sink.ReadDone((*Read)(r))
}

func (r *readSinkAdapter) SendFile(_ wal.StreamID, f *wal.FileRange) {
	r.Records, r.File, r.memoryOwner = nil, f, f
}

func (r *readSinkAdapter) SendsFiles() bool       { return r.AllowFile }
func (r *readSinkAdapter) VerifiesFiles() bool    { return r.VerifyFile }
func (r *readSinkAdapter) ReadsUncommitted() bool { return r.Uncommitted }
func (r *readSinkAdapter) Watches() *ReadBounds   { return r.Watch }
func (r *readSinkAdapter) SeeksTime() *TimeLookup { return r.Times }
func (*readSinkAdapter) NeedsHeads() bool         { return true }
func (*readSinkAdapter) Congested() bool          { return false }

// TakesSparse marks the adapter as a logread.SparseSink, which accepts batches in which some sequences have no message.
func (*readSinkAdapter) TakesSparse() {}

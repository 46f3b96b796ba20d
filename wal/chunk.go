package wal

import (
	"fmt"

	"github.com/mortarmq/mortarmq/ring"
)

// ReadRequest asks a Store for records in a partition's segments. The caller allocates it, fills in the fields up to
// Tag and passes it to Store.Read. It belongs to the store until Done is called with the results.
type ReadRequest struct {
	Stream StreamID
	// From is the first sequence wanted; below the oldest retained record the chunk starts at that one. Ignored with
	// ByTime. If it lies inside a batch, the chunk begins with that whole batch.
	From Sequence
	// MaxBytes bounds the chunk, except that one record larger than it is returned whole. 0 means DefaultReadBytes,
	// more than MaxReadBytes means MaxReadBytes.
	MaxBytes int
	// DiskBytes, if larger, replaces MaxBytes for records that are not in the page cache. Large reads suit the disk,
	// while small ones stay in the CPU caches.
	DiskBytes int
	// After, if set, is the chunk that ends just before From. It saves the index lookup, and bytes that were read
	// beyond its records are reused. The caller holds a reference until Done.
	After *Chunk
	// Salvage reads the intact records of a quarantined partition, for a node that has no other source. One flipped bit
	// in a record is corrected if the 64 KiB block checksum confirms it; otherwise such a record can only be skipped.
	Salvage bool
	// Nested says that the values of the partition are encoded records; see Chunk.Embedded. If it is quarantined, the
	// result is the record From alone, provided that it is intact. Block checksums are not used then, so the caller
	// verifies that the contents are those it expects.
	Nested bool
	// ByTime asks for the first record whose timestamp is at or after TimeMs (Unix milliseconds) instead.
	ByTime bool
	TimeMs uint64
	// DueMs, if set, says that only delayed records that are due at that time or later matter. The chunk may then begin
	// after From, where the records before it are known not to match.
	DueMs uint64
	// AllowFile lets the store return File instead of Chunk.
	AllowFile bool
	// Heads, with AllowFile, asks for FileRange.Heads. The range then has the bounds of a chunk that is not in the page
	// cache, and begins with the record that holds From.
	Heads bool
	// Verifiable, with Heads, asks for a range on which the caller will use FileRange.Verify.
	Verifiable bool
	// Bulk says that the reader has a backlog. The read then leaves some memory free for the reads of others.
	Bulk bool
	// Keys, if set, asks the key index instead of the segments, and receives the result.
	Keys *KeyLookup
	// Times does the same with the index of producers' timestamps.
	Times *TimeLookup
	// Done runs on the store's goroutine, never from within Store.Read. It may call Store.Read again.
	Done func(*ReadRequest)
	// Tag is for the caller's use. The store does not touch it.
	Tag uint64

	// Chunk is the result; the owner of the request owns its one reference. nil without an error means that the
	// segments hold no such record yet. Newer records are in memory; see Store.OnWritten.
	Chunk *Chunk
	// File, if set, is the result and Chunk is nil. Without Heads it has at most MaxBytes. The owner of the request
	// releases it.
	File *FileRange
	// Oldest is the partition's first sequence, or 0 if the store does not know it. Earlier records are gone.
	Oldest Sequence
	// Err is a *CorruptionError if the partition is quarantined or, with Salvage, if a requested record is damaged. It
	// is ErrNoMemory if the buffer pool is at its limit, and the read can then be retried. Otherwise it is the store's
	// *FailedError or the disk's error.
	Err error

	next *ReadRequest
}

const (
	// DefaultReadBytes is the size in bytes of a cold read that doesn't name one.
	DefaultReadBytes = 512 << 10
	// MaxReadBytes bounds a cold read, except for one larger record.
	MaxReadBytes = 1 << 20
	// MaxRangeBytes bounds ReadRequest.DiskBytes for a FileRange with heads, which takes no memory.
	MaxRangeBytes = 4 << 20
)

// Chunk is a run of consecutive verified records of one partition, read from its segments. It is immutable and
// reference-counted; Retain and Release may be called from any goroutine.
type Chunk struct {
	Stream StreamID
	// First is the sequence of the first record.
	First Sequence
	// Count is the number of sequences, at least 1; a batch record covers several.
	Count int

	slab *ring.Slab // nil if data is on the heap
	data []byte
	// needsFiltering is set if Record.NeedsFiltering is true for some record.
	needsFiltering bool

	// The records end at the offset endOffset in seg. rest holds the bytes from there to the end of a block, if slab
	// has them. Only the store's goroutine uses these fields.
	seg       *segment
	endOffset int64
	rest      []byte
}

// Last returns the last sequence of the last record.
func (c *Chunk) Last() Sequence { return c.First + Sequence(c.Count) - 1 }

// NeedsFiltering reports whether Record.NeedsFiltering is true for some record.
func (c *Chunk) NeedsFiltering() bool { return c.needsFiltering }

// String names the chunk without its contents.
func (c *Chunk) String() string {
	if c == nil {
		return "no records"
	}
	return fmt.Sprintf("%v, sequences %d to %d", c.Stream, c.First, c.Last())
}

// Bytes returns the encoded records back to back; Records walks them. The slice may be off-heap and is valid only while
// the caller holds a reference.
func (c *Chunk) Bytes() []byte { return c.data }

// Size returns the bytes of memory that the chunk pins.
func (c *Chunk) Size() int {
	if c.slab == nil {
		return len(c.data)
	}
	return len(c.slab.Bytes())
}

// Retain adds a reference; the caller holds one already.
func (c *Chunk) Retain() {
	if c.slab != nil {
		c.slab.Retain()
	}
}

// Release drops a reference; the last one frees the memory.
func (c *Chunk) Release() {
	if c.slab != nil {
		c.slab.Release()
	}
}

// NewTestChunk returns a chunk of records as a Store would read it, for tests of code that consumes chunks. It panics if
// the pool has no memory.
func NewTestChunk(pool *ring.Pool, stream StreamID, records []Record) *Chunk {
	size := 0
	for i := range records {
		size += RecordSize(len(records[i].Key), len(records[i].Value))
	}
	c := &Chunk{Stream: stream, First: records[0].Sequence, slab: pool.Get(size)}
	if c.slab == nil {
		panic("wal: no memory for a test chunk")
	}
	c.Count, c.data = int(records[len(records)-1].Last()-c.First)+1, c.slab.Bytes()[:size]
	off := 0
	for i := range records {
		off += PutRecord(c.data[off:], &records[i])
	}
	return c
}

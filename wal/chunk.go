package wal

import (
	"fmt"

	"github.com/mortarmq/mortarmq/ring"
)

// ReadRequest asks a Store for records that are in a partition's segments. Its owner allocates it, fills in the first
// part, hands it to Store.Read and gets it back, with the results, in Done; in between it belongs to the store.
type ReadRequest struct {
	Stream StreamID
	// From is the first sequence wanted; below the oldest retained record the chunk starts at that one. Ignored with
	// ByTime. If it lies inside a batch, the chunk begins with that whole batch.
	From Sequence
	// MaxBytes bounds the chunk, except that one record larger than it is returned whole. 0 means DefaultReadBytes,
	// more than MaxReadBytes means MaxReadBytes.
	MaxBytes int
	// DiskBytes, where it is more, stands for MaxBytes where the records are not in the page cache: a larger read makes better
	// use of a disk, a smaller one is still in the processor's caches when its bytes are looked at.
	DiskBytes int
	// After, if it is set, is the chunk that ends just before From. What was read behind its records already is not read again, and nobody
	// has to look for From. The caller holds a reference until Done.
	After *Chunk
	// Salvage reads a quarantined partition, too, as far as it is whole, for a node that has what is read from nowhere else. Bits that have
	// flipped, one a record, are flipped back where the sum of the 64 KiB proves it; without one such a record is only passed over.
	Salvage bool
	// Nested says that the values of the partition are encoded records; see Chunk.Embedded. If it is quarantined, the
	// result is the record From alone, provided that it is intact. Block checksums are not used then, so the caller
	// verifies that the contents are those it expects.
	Nested bool
	// ByTime asks for the first record whose timestamp is at or after TimeMs (Unix milliseconds) instead.
	ByTime bool
	TimeMs uint64
	// DueMs, if set, says that only delayed records that are due at that time or later matter. The chunk may then begin
	// after From, where the records before it are known to be others.
	DueMs uint64
	// AllowFile lets the store answer with File instead of Chunk.
	AllowFile bool
	// Heads, with AllowFile, asks for FileRange.Heads. The range then has the bounds of a chunk that is not in the page
	// cache, and begins with the record that holds From.
	Heads bool
	// Keys, if set, asks the key index instead of the segments, and receives the result.
	Keys *KeyLookup
	// Done runs on the store's goroutine, never from within Store.Read. It may call Store.Read again.
	Done func(*ReadRequest)
	// Tag is the owner's and left alone by the store.
	Tag uint64

	// Chunk is the result; the owner of the request owns its one reference. nil without an error means that the segments
	// hold no such record (yet): what is newer is in memory, see Store.OnWritten.
	Chunk *Chunk
	// File, if set, is the result and Chunk is nil. Without Heads it has at most MaxBytes. The owner of the request
	// releases it.
	File *FileRange
	// Oldest is the oldest record that the partition has, or will have; 0 where the store knows nothing of it. Those before are gone for good.
	Oldest Sequence
	// Err is a *CorruptionError where the partition is quarantined (and then stays so), or with Salvage where a record asked for is damaged;
	// ErrNoMemory where the buffer pool is at its limit (ask again later), a *FailedError where the store has failed, or the disk's error.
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
	// control is set if some record has FlagControl.
	control bool

	// The records end in seg at the offset next, and rest are the bytes from there up to the end of a block, if they are in slab. For the
	// store's goroutine.
	seg  *segment
	next int64
	rest []byte
}

// Last returns the last sequence of the last record.
func (c *Chunk) Last() Sequence { return c.First + Sequence(c.Count) - 1 }

// HasControl reports whether some record has FlagControl.
func (c *Chunk) HasControl() bool { return c.control }

// String names the chunk without its contents.
func (c *Chunk) String() string {
	if c == nil {
		return "no records"
	}
	return fmt.Sprintf("%v, sequences %d to %d", c.Stream, c.First, c.Last())
}

// Bytes returns the encoded records back to back; Records walks them. The slice is off-heap and valid while the
// caller holds a reference.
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

// Release drops a reference; with the last one the memory is gone.
func (c *Chunk) Release() {
	if c.slab != nil {
		c.slab.Release()
	}
}

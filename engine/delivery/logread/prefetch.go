package logread

import (
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// RetryReadBytes is the size of a read that fetches one message for redelivery. All reads are this small while the
	// prefetched bytes exceed Store.PrefetchLimit.
	RetryReadBytes = 64 << 10
	// maxKeptBytes limits what one Prefetcher retains through KeepChunk. All Prefetchers together retain at most a
	// quarter of Store.PrefetchLimit in this way.
	maxKeptBytes = 8 << 20
)

// PrefetchReceiver is the consumer for which a Prefetcher reads.
type PrefetchReceiver interface {
	// TakesFiles reports whether the messages from seq on may be read as a file range for their first delivery.
	TakesFiles(seq wal.Sequence) bool
	// OnLoaded is called after every read. If o.Next is greater than o.From, the messages in between have been removed.
	// The parameter retry is true if the read was for a redelivery.
	OnLoaded(o Outcome, retry bool)
}

// Prefetcher is an Iterator for delivery to consumer groups. Messages that were not delivered before are called fresh.
// The Prefetcher reads them in order, and stays one chunk or file range ahead. Retries go back to earlier messages, so
// they have a buffer of their own. It also reads the parcels of both compacted and delayed messages.
type Prefetcher struct {
	iter Iterator // its buffer has the messages that await their first delivery
	// FileRanges holds the current and the next file range while messages are sent directly from segment files. It is
	// then used instead of iter.buf and aheadBuf.
	FileRanges         FileRanges
	aheadBuf, retryBuf recordBuffer
	keptBufs           []recordBuffer // see KeepChunk
	keptChunkBytes     int64
	// emptyReadAheadAt is the sequence at which reading ahead last found nothing. The Prefetcher does not read ahead at
	// that sequence again.
	emptyReadAheadAt wal.Sequence

	receiver     PrefetchReceiver
	readTarget   *recordBuffer // the buffer that the read in flight fills
	onLoadedFunc func(Outcome) // x.onLoaded, stored once so that a read need not allocate it
}

// Prefetcher returns a prefetching iterator over p.
func (s *Store) Prefetcher(p *Partition, r PrefetchReceiver) Prefetcher {
	return Prefetcher{iter: s.Iterator(p, Options{}), receiver: r}
}

// Seek is like Iterator.Seek. seq must be committed, and Partition.KnownGapAt must have found no gap there. Seek
// reports adjacent aborted records as one gap. next is meaningful only if the result is a gap.
func (x *Prefetcher) Seek(seq wal.Sequence, hit *Hit) (_ SeekResult, next wal.Sequence) {
	p := x.iter.partition
	switch {
	case !p.visibilityKnown(seq):
		return NeedsLoad, seq
	case p.servesFromTail(seq):
		x.ReleaseBefore(seq)
		p.findInTail(&x.iter.tailPos, seq, hit)
	case !x.find(seq, hit):
		return NeedsLoad, seq
	case hit.Record.Sequence > seq && p.Survivors == nil:
		// seq is missing from a parcel of delayed messages. Request a read, whose Outcome tells the receiver which
		// messages were removed.
		return NeedsLoad, seq
	case hit.Record.Sequence > seq:
		return Compacted, hit.Record.Sequence
	}
	kind := RecordFound
	for more := true; more && p.hides(&hit.Record) && p.visibilityKnown(hit.Record.Last()); more = hit.Advance() {
		kind, seq = Aborted, hit.Record.Last()+1
	}
	return kind, seq
}

// find looks up seq in the buffers.
func (x *Prefetcher) find(seq wal.Sequence, hit *Hit) bool {
	fresh, first := &x.iter.buf, x.iter.partition.First
	if seq < first {
		// Before the partition's start, only records from parcels are valid; see Outcome.TrimmedDuringRead.
		for _, b := range [...]*recordBuffer{fresh, &x.aheadBuf, &x.retryBuf} {
			if !b.fromParcel && b.first < first {
				x.release(b)
			}
		}
	}
	if x.aheadBuf.has(seq) {
		x.release(fresh)
		*fresh, x.aheadBuf = x.aheadBuf, recordBuffer{}
	}
	if fresh.find(seq, hit) {
		if x.FileRanges.Empty() {
			x.readAhead(fresh.last + 1)
		}
		return true
	}
	for i := len(x.keptBufs) - 1; i >= 0; i-- {
		if b := &x.keptBufs[i]; (seq >= first || b.fromParcel) && b.find(seq, hit) {
			return true
		}
	}
	return x.retryBuf.find(seq, hit)
}

// Load reads the records or aborted ranges that are missing at seq, unless a read is in flight.
func (x *Prefetcher) Load(seq wal.Sequence, retry bool) {
	switch s := x.iter.store; {
	case x.iter.IsLoading():
	case !x.iter.partition.visibilityKnown(seq):
		x.iter.loadAbortedRanges(seq, func(o Outcome) { x.receiver.OnLoaded(o, false) })
	case retry:
		x.startRead(seq, &x.retryBuf, RetryReadBytes)
	case s.prefetchedBytes < s.PrefetchLimit:
		x.startRead(seq, &x.iter.buf, wal.DefaultReadBytes)
	default:
		x.startRead(seq, &x.iter.buf, RetryReadBytes)
	}
}

// OnFileSent notes that records were sent from file, one of the ranges in FileRanges. It starts to read the next range,
// unless that is already there.
func (x *Prefetcher) OnFileSent(file *wal.FileRange) {
	x.ReleaseBefore(file.Last + 1)
	if x.FileRanges.readAhead == nil {
		x.readAhead(file.Last + 1)
	}
}

func (x *Prefetcher) readAhead(next wal.Sequence) {
	p, s := x.iter.partition, x.iter.store
	if x.iter.IsLoading() || x.aheadBuf.chunk != nil {
		return
	}
	if p.Survivors != nil {
		next = p.NextStored(next)
	}
	if next <= p.Last && next != x.emptyReadAheadAt && !p.servesFromTail(next) && s.prefetchedBytes < s.PrefetchLimit {
		x.startRead(next, &x.aheadBuf, wal.DefaultReadBytes)
	}
}

// startRead starts to refill a buffer.
func (x *Prefetcher) startRead(seq wal.Sequence, into *recordBuffer, size int) {
	s, files := x.iter.store, into != &x.retryBuf && x.receiver.TakesFiles(seq)
	req := wal.ReadRequest{From: seq, MaxBytes: size, AllowFile: files, Heads: files}
	if size == wal.DefaultReadBytes { // enlarge only reads of the default size; smaller ones are meant to save memory
		if s.prefetchedBytes < s.PrefetchLimit/2 {
			req.DiskBytes = wal.MaxReadBytes
		}
		// The throughput of a single reader is limited by the thread wake-ups of each read, so it gets large reads.
		// With several readers, smaller reads are better because they delay other traffic less.
		if into == &x.aheadBuf && s.prefetchedBytes <= wal.MaxReadBytes {
			req.MaxBytes, req.DiskBytes = wal.MaxReadBytes, wal.MaxReadBytes
		}
		if fresh := &x.iter.buf; fresh.last+1 == seq && !fresh.fromParcel {
			req.After = fresh.chunk
		}
	}
	reserved := int64(max(size, req.DiskBytes))
	if now, _ := s.Clock(); files && req.DiskBytes > 0 && !x.FileRanges.Empty() && !s.FileSendBudget.InForce(now) {
		// The reader is streaming file ranges, so ask for the largest one. If the store has to read the records into
		// memory instead, it applies a lower limit.
		req.DiskBytes = wal.MaxRangeBytes
	}
	if x.onLoadedFunc == nil {
		x.onLoadedFunc = x.onLoaded
	}
	x.iter.setReadInFlight(s.startRead(x.iter.partition, req, x.iter.opts, true, x.onLoadedFunc))
	x.readTarget, x.iter.readInFlight.reservedBytes = into, reserved
	s.prefetchedBytes += reserved
	x.release(into)
}

func (x *Prefetcher) onLoaded(o Outcome) {
	p, ahead := x.iter.partition, x.readTarget == &x.aheadBuf
	switch x.iter.readInFlight = nil; {
	case o.File != nil:
		if !ahead {
			x.FileRanges.ReleaseAll()
		}
		x.FileRanges.add(o.File)
	case o.TrimmedDuringRead && p.Survivors != nil:
		// The range was compacted during the read. Discard the result; the next read will find the parcel.
		o = Outcome{}
	case o.noRecords && ahead:
		// The record is not in a segment yet: it is still in the tail, or left the tail a moment ago.
		x.emptyReadAheadAt, o.Err = o.From, nil
	case o.noRecords && o.TrimmedDuringRead:
		o.Err = nil
	case o.Chunk != nil:
		x.holdChunk(x.readTarget, &o)
	}
	if ahead || o.gapIsCompacted {
		// Hide any gap from the receiver for now. It finds the gap when its position gets there.
		o.Next = o.From
	} else if o.Next > o.From {
		p.First = max(p.First, o.Next)
	}
	x.receiver.OnLoaded(o, x.readTarget == &x.retryBuf)
}

func (x *Prefetcher) holdChunk(b *recordBuffer, o *Outcome) {
	x.release(b)
	b.holdChunk(o)
	x.iter.store.prefetchedBytes += int64(b.chunk.Size())
}

func (x *Prefetcher) release(b *recordBuffer) {
	if b.chunk != nil {
		x.iter.store.prefetchedBytes -= int64(b.chunk.Size())
		b.release()
	}
}

// KeepChunk keeps the current chunk in memory if hit points into it and the memory limits allow. The receiver calls it
// when it will come back to many of the chunk's messages, which would otherwise be read again in small pieces.
func (x *Prefetcher) KeepChunk(hit *Hit) {
	s, c := x.iter.store, x.iter.buf.chunk
	if n := len(x.keptBufs); c == nil || hit.MemoryOwner != MemoryOwner(c) || (n > 0 && x.keptBufs[n-1].chunk == c) {
		return
	}
	size := int64(c.Size())
	for x.keptChunkBytes+size > maxKeptBytes || s.keptChunkBytes+size > s.PrefetchLimit/4 {
		if len(x.keptBufs) == 0 {
			return
		}
		x.releaseOldestKept()
	}
	x.keptBufs, x.keptChunkBytes, s.keptChunkBytes =
		append(x.keptBufs, recordBuffer{}), x.keptChunkBytes+size, s.keptChunkBytes+size
	x.holdChunk(&x.keptBufs[len(x.keptBufs)-1], &Outcome{Chunk: c, fromParcel: x.iter.buf.fromParcel})
}

func (x *Prefetcher) releaseOldestKept() {
	size := int64(x.keptBufs[0].chunk.Size())
	x.release(&x.keptBufs[0])
	x.keptBufs, x.keptChunkBytes, x.iter.store.keptChunkBytes =
		slices.Delete(x.keptBufs, 0, 1), x.keptChunkBytes-size, x.iter.store.keptChunkBytes-size
}

// ReleaseKept releases the chunks that KeepChunk has retained, oldest first, and stops at the first one that ends after
// the sequence last.
func (x *Prefetcher) ReleaseKept(last wal.Sequence) {
	for len(x.keptBufs) > 0 && x.keptBufs[0].last <= last {
		x.releaseOldestKept()
	}
}

// ReleaseBefore releases the current chunk and the one that was read ahead, if they end before seq.
func (x *Prefetcher) ReleaseBefore(seq wal.Sequence) {
	if b := &x.iter.buf; b.chunk != nil && b.last < seq {
		x.release(b)
	}
	if b := &x.aheadBuf; b.chunk != nil && b.last < seq {
		x.release(b)
	}
}

// ReleaseRetryChunk releases the chunk that was read for a retry.
func (x *Prefetcher) ReleaseRetryChunk() { x.release(&x.retryBuf) }

// AllSequences is the argument that makes ReleaseKept and ReleaseBefore release every chunk.
const AllSequences = ^wal.Sequence(0)

// Close releases all buffers and file ranges, and cancels the callback of the read in flight. The Prefetcher may be
// used again.
func (x *Prefetcher) Close() {
	x.ReleaseBefore(AllSequences)
	x.ReleaseRetryChunk()
	x.ReleaseKept(AllSequences)
	x.FileRanges.ReleaseAll()
	x.iter.Close()
	x.emptyReadAheadAt = 0
}

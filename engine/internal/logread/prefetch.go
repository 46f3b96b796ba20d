package logread

import (
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// RetryReadBytes is the size of the read for a single message, and of all reads above Store.PrefetchLimit.
	RetryReadBytes = 64 << 10
	// maxKeptBytes bounds what one Prefetcher keeps. All together keep at most a quarter of Store.PrefetchLimit.
	maxKeptBytes = 8 << 20
)

// Receiver is the user of a Prefetcher.
type Receiver interface {
	// TakesFiles reports whether the fresh messages from seq on may be read as a file range.
	TakesFiles(seq wal.Sequence) bool
	// Loaded is called after every read. The messages from o.From up to o.Next have been removed.
	Loaded(o Outcome, retry bool)
}

// Prefetcher is an Iterator for delivery, which reads fresh messages in order and goes back for retries. It reads one
// chunk or file range ahead, and gives retries a buffer of their own. It includes both kinds of parcel.
type Prefetcher struct {
	it Iterator // its buffer has the fresh messages
	// Files replaces it.buf and ahead for messages that are sent from files.
	Files        Files
	ahead, retry buffer
	kept         []buffer // see Keep
	keptBytes    int64
	// emptyAt is the sequence at which reading ahead last found nothing. It is not tried there again.
	emptyAt wal.Sequence

	receiver   Receiver
	readTarget *buffer       // the buffer that the read in flight fills
	done       func(Outcome) // bound once, so that a read allocates nothing
}

// Prefetcher returns a prefetching iterator over p.
func (s *Store) Prefetcher(p *Partition, r Receiver) Prefetcher {
	return Prefetcher{it: s.Iterator(p, Options{}), receiver: r}
}

// Seek is Iterator.Seek for a committed message at which Partition.Gap has found none. It joins adjacent aborted
// records into one gap, and returns next only for a gap.
func (x *Prefetcher) Seek(seq wal.Sequence, hit *Hit) (_ Kind, next wal.Sequence) {
	p := x.it.part
	switch {
	case !p.visibilityKnown(seq):
		return Pending, seq
	case p.servesFromTail(seq):
		x.ReleaseBefore(seq)
		p.findInTail(&x.it.tail, seq, hit)
	case !x.find(seq, hit):
		return Pending, seq
	case hit.Record.Sequence > seq && p.Survivors == nil: // a read tells the receiver what a timer parcel lacks
		return Pending, seq
	case hit.Record.Sequence > seq:
		return Compacted, hit.Record.Sequence
	}
	kind := Record
	for more := true; more && p.hides(&hit.Record) && p.visibilityKnown(hit.Record.Last()); more = hit.Advance() {
		kind, seq = Aborted, hit.Record.Last()+1
	}
	return kind, seq
}

// find looks up seq in the buffers.
func (x *Prefetcher) find(seq wal.Sequence, hit *Hit) bool {
	fresh, first := &x.it.buf, x.it.part.First
	if seq < first { // see Outcome.Overtaken
		for _, b := range [...]*buffer{fresh, &x.ahead, &x.retry} {
			if !b.fromParcel && b.first < first {
				x.release(b)
			}
		}
	}
	if x.ahead.has(seq) {
		x.release(fresh)
		*fresh, x.ahead = x.ahead, buffer{}
	}
	if fresh.find(seq, hit) {
		if x.Files.Empty() {
			x.readAhead(fresh.last + 1)
		}
		return true
	}
	for i := len(x.kept) - 1; i >= 0; i-- {
		if b := &x.kept[i]; (seq >= first || b.fromParcel) && b.find(seq, hit) {
			return true
		}
	}
	return x.retry.find(seq, hit)
}

// Load reads the records or aborted ranges that are missing at seq, unless a read is in flight.
func (x *Prefetcher) Load(seq wal.Sequence, retry bool) {
	switch s := x.it.store; {
	case x.it.Loading():
	case !x.it.part.visibilityKnown(seq):
		x.it.loadRanges(seq, func(o Outcome) { x.receiver.Loaded(o, false) })
	case retry:
		x.startRead(seq, &x.retry, RetryReadBytes)
	case s.prefetched < s.PrefetchLimit:
		x.startRead(seq, &x.it.buf, wal.DefaultReadBytes)
	default:
		x.startRead(seq, &x.it.buf, RetryReadBytes)
	}
}

// FileSent reads ahead of a range of Files from which records have been sent.
func (x *Prefetcher) FileSent(file *wal.FileRange) {
	x.ReleaseBefore(file.Last + 1)
	if x.Files.ahead == nil {
		x.readAhead(file.Last + 1)
	}
}

func (x *Prefetcher) readAhead(next wal.Sequence) {
	p, s := x.it.part, x.it.store
	if x.it.Loading() || x.ahead.chunk != nil {
		return
	}
	if p.Survivors != nil {
		next = p.NextStored(next)
	}
	if next <= p.Last && next != x.emptyAt && !p.servesFromTail(next) && s.prefetched < s.PrefetchLimit {
		x.startRead(next, &x.ahead, wal.DefaultReadBytes)
	}
}

// startRead starts to refill a buffer.
func (x *Prefetcher) startRead(seq wal.Sequence, into *buffer, size int) {
	s, files := x.it.store, into != &x.retry && x.receiver.TakesFiles(seq)
	req := wal.ReadRequest{From: seq, MaxBytes: size, AllowFile: files, Heads: files}
	if size == wal.DefaultReadBytes { // small reads stay small, to save memory
		if s.prefetched < s.PrefetchLimit/2 {
			req.DiskBytes = wal.MaxReadBytes
		}
		// A lone reader is limited by the wake-ups of each read. With several, smaller reads delay other traffic less.
		if into == &x.ahead && s.prefetched <= wal.MaxReadBytes {
			req.MaxBytes, req.DiskBytes = wal.MaxReadBytes, wal.MaxReadBytes
		}
		if fresh := &x.it.buf; fresh.last+1 == seq && !fresh.fromParcel {
			req.After = fresh.chunk
		}
	}
	reserved := int64(max(size, req.DiskBytes))
	if now, _ := s.Clock(); files && req.DiskBytes > 0 && !x.Files.Empty() && !s.Budget.Applies(now) {
		req.DiskBytes = wal.MaxRangeBytes // a range that follows another; if it is read instead, the store reads less
	}
	if x.done == nil {
		x.done = x.onLoaded
	}
	x.it.setPending(s.startRead(x.it.part, req, x.it.opts, true, x.done))
	x.readTarget, x.it.pending.reservedBytes = into, reserved
	s.prefetched += reserved
	x.release(into)
}

func (x *Prefetcher) onLoaded(o Outcome) {
	p, ahead := x.it.part, x.readTarget == &x.ahead
	switch x.it.pending = nil; {
	case o.File != nil:
		if !ahead {
			x.Files.Drop()
		}
		x.Files.add(o.File)
	case o.Overtaken && p.Survivors != nil: // the next read finds the parcel
		o = Outcome{}
	case o.empty && ahead: // it is still in the tail, or has left it a moment ago
		x.emptyAt, o.Err = o.From, nil
	case o.empty && o.Overtaken:
		o.Err = nil
	case o.Chunk != nil:
		x.hold(x.readTarget, &o)
	}
	if ahead || o.compactedGap { // Seek reports that gap when the receiver gets there
		o.Next = o.From
	} else if o.Next > o.From {
		p.First = max(p.First, o.Next)
	}
	x.receiver.Loaded(o, x.readTarget == &x.retry)
}

func (x *Prefetcher) hold(b *buffer, o *Outcome) {
	x.release(b)
	b.holdChunk(o)
	x.it.store.prefetched += int64(b.chunk.Size())
}

func (x *Prefetcher) release(b *buffer) {
	if b.chunk != nil {
		x.it.store.prefetched -= int64(b.chunk.Size())
		b.release()
	}
}

// Keep retains the fresh chunk that hit is in, if the limits allow, because the receiver will come back to many of its
// messages. Otherwise they would be read a second time, in small pieces.
func (x *Prefetcher) Keep(hit *Hit) {
	s, c := x.it.store, x.it.buf.chunk
	if n := len(x.kept); c == nil || hit.Owner != Owner(c) || (n > 0 && x.kept[n-1].chunk == c) {
		return
	}
	size := int64(c.Size())
	for x.keptBytes+size > maxKeptBytes || s.keptBytes+size > s.PrefetchLimit/4 {
		if len(x.kept) == 0 {
			return
		}
		x.releaseOldest()
	}
	x.kept, x.keptBytes, s.keptBytes = append(x.kept, buffer{}), x.keptBytes+size, s.keptBytes+size
	x.hold(&x.kept[len(x.kept)-1], &Outcome{Chunk: c, fromParcel: x.it.buf.fromParcel})
}

func (x *Prefetcher) releaseOldest() {
	size := int64(x.kept[0].chunk.Size())
	x.release(&x.kept[0])
	x.kept, x.keptBytes, x.it.store.keptBytes = slices.Delete(x.kept, 0, 1), x.keptBytes-size, x.it.store.keptBytes-size
}

// ReleaseKept undoes Keep for the oldest chunks, as far as they end at or before last.
func (x *Prefetcher) ReleaseKept(last wal.Sequence) {
	for len(x.kept) > 0 && x.kept[0].last <= last {
		x.releaseOldest()
	}
}

// ReleaseBefore releases the fresh chunks that end before seq.
func (x *Prefetcher) ReleaseBefore(seq wal.Sequence) {
	if b := &x.it.buf; b.chunk != nil && b.last < seq {
		x.release(b)
	}
	if b := &x.ahead; b.chunk != nil && b.last < seq {
		x.release(b)
	}
}

// ReleaseRetries releases the chunk that was read for a retry.
func (x *Prefetcher) ReleaseRetries() { x.release(&x.retry) }

// All makes ReleaseKept and ReleaseBefore release every chunk.
const All = ^wal.Sequence(0)

// Close is Iterator.Close.
func (x *Prefetcher) Close() {
	x.ReleaseBefore(All)
	x.ReleaseRetries()
	x.ReleaseKept(All)
	x.Files.Drop()
	x.it.Close()
	x.emptyAt = 0
}

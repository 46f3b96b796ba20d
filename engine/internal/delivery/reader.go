package delivery

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// coldBudget bounds the memory of chunks that were read from disk and wait to be delivered. Above it nothing is read
	// ahead and reads are small.
	// It is divided among the loops, each of which gets at least minColdBudget.
	coldBudget    = 64 << 20
	minColdBudget = 16 << 20
	// retryReadBytes is the size of the read for a message that is delivered again, and of all reads above coldBudget.
	retryReadBytes = 64 << 10
	// readPause is how long a reader waits after a read that failed for want of memory, readFault after another failure.
	readPause = 20 * time.Millisecond
	readFault = time.Second
	// retryFault is how long one message waits that can't be read for another attempt.
	retryFault = 30 * time.Second
)

// reader brings one partition to one group.
type reader struct {
	cur   *ledger.Cursor
	loop  *Loop
	part  *partition
	group *groupDelivery
	place int // in part.readers
	// letters are its messages on their way to the dead-letter topic, until they are stored there; nil if there are none.
	letters map[ledger.Sequence]*deadLetter

	// The owner, while it is connected.
	con      *consumer
	epoch    uint64 // ownership epoch
	at       int    // place in con.readers
	draining bool   // being revoked: nothing new is delivered

	suspected  bool // in its pool's suspects
	listed     bool // in con.ready, between prev and next
	prev, next *reader
	short      int    // its place in con.short + 1, 0 = not there
	need       uint64 // the credit in bytes that its next message takes
	shortSince uint64 // consumer.shorts when credit was too small for that first; 0: it was not
	awaited    bool   // its next message comes from the disk, as far as is known

	hot    logread.Position
	cold   logread.Cold // of the fresh messages
	ahead  logread.Cold // what follows cold
	old    logread.Cold // of retries
	kept   keptChunks   // of messages that wait for their keys
	files  fileBacklog  // takes the place of cold and ahead for what is sent from files
	read   *coldRead    // the one read under way
	noMore wal.Sequence
	// referral is nil unless its backlog was ever referred to a follower.
	referral *referral
	paused   bool // in Loop.stalled: no read for a while
	// blocked is when to look again, in real time, at its spans or at a message that there is no room to defer; 0, or over: no need.
	blocked  time.Duration
	firing   *scan // see fireInOrder
	expiring bool  // in delays.expiring
	// needed is what retention was last told. Whatever is unfinished before it is a delayed message, even if it has become due since.
	needed wal.Sequence
	// fault tells why the last read failed, as consumers are told; empty if it didn't. told: the streaming one was.
	fault string
	told  bool

	// reported was named in a pushed 0x4005 when the credit had the epoch reportedAt.
	reported   wal.Sequence
	reportedAt uint64
	sample     sample
	// warned is when the log last said, in real time, that too many of its messages are delayed; 0 = never.
	warned time.Duration
}

// sample is a delivery whose way from PUB to ACK is measured; one at a time per reader.
type sample struct {
	seq   ledger.Sequence
	since uint64 // the record's timestamp in Unix milliseconds
}

func sequence(s wal.Sequence) ledger.Sequence { return ledger.Sequence(s) }

// find sets d.hit to the record of seq and reports whether that is in memory, with its aborted ranges.
func (d *Loop) find(rd *reader, seq wal.Sequence) bool {
	if !rd.part.Knows(seq) {
		return false
	}
	if seq < rd.part.First {
		d.dropRemovedRecords(rd)
	} else if rd.part.InTail(seq) {
		d.dropBelow(&rd.cold, seq)
		d.dropBelow(&rd.ahead, seq)
		rd.part.Find(&rd.hot, seq, &d.hit)
		return true
	}
	if rd.ahead.Has(seq) {
		d.dropPlace(&rd.cold)
		rd.cold, rd.ahead = rd.ahead, logread.Cold{}
	}
	switch {
	case rd.cold.Has(seq):
		rd.cold.Find(seq, &d.hit)
		if rd.files.Empty() {
			d.readAhead(rd, rd.cold.Chunk.Last()+1)
		}
	case rd.kept.find(seq, &d.hit):
	case rd.old.Has(seq):
		rd.old.Find(seq, &d.hit)
	default:
		return false
	}
	return d.hit.Record.Sequence <= seq || rd.part.compacted != nil // a parcel has gaps
}

// dropRemovedRecords gives back the chunks that were read from the partition itself. Before its start they may have
// messages that are aborted or compacted.
func (d *Loop) dropRemovedRecords(rd *reader) {
	for _, place := range [...]*logread.Cold{&rd.cold, &rd.ahead, &rd.old} {
		if c := place.Chunk; c != nil && c.Stream == rd.part.stream() && c.First < rd.part.First {
			d.dropPlace(place)
		}
	}
}

func (d *Loop) setPlace(p *logread.Cold, c *wal.Chunk) {
	d.dropPlace(p)
	*p = logread.NewCold(c)
	d.coldBytes += int64(c.Size())
}

func (d *Loop) dropPlace(p *logread.Cold) {
	if p.Chunk != nil {
		d.coldBytes -= int64(p.Chunk.Size())
		p.Chunk.Release()
		*p = logread.Cold{}
	}
}

// dropBelow gives back a chunk that ends before seq.
func (d *Loop) dropBelow(p *logread.Cold, seq wal.Sequence) {
	if p.Chunk != nil && p.Chunk.Last() < seq {
		d.dropPlace(p)
	}
}

// dropCold gives back what a reader has read from disk; a read under way is for nobody.
func (d *Loop) dropCold(rd *reader) {
	d.dropPlace(&rd.cold)
	d.dropPlace(&rd.ahead)
	d.dropPlace(&rd.old)
	rd.kept.drop(&d.coldReads)
	if rd.read != nil {
		rd.read.rd = nil
		rd.read = nil
	}
	rd.files.Drop()
	rd.noMore, rd.files.resumeAt = 0, 0
}

// readAhead starts to read what follows the chunk or file range that is being delivered.
func (d *Loop) readAhead(rd *reader, next wal.Sequence) {
	p := rd.part
	if rd.read != nil || rd.ahead.Chunk != nil {
		return
	}
	if p.compacted != nil {
		next = p.NextStored(next)
	}
	if next <= p.Last && next != rd.noMore && (next < p.First || !p.InTail(next)) && d.coldBytes < d.coldLimit {
		d.startRead(rd, next, &rd.ahead, wal.DefaultReadBytes)
	}
}

// demand starts to read seq, which is not in memory, unless a read is under way.
func (d *Loop) demand(rd *reader, seq wal.Sequence, fresh bool) {
	if rd.read != nil || rd.paused {
		return
	}
	if !rd.part.Knows(seq) {
		rd.loadAborted(seq)
		return
	}
	place, size := &rd.old, retryReadBytes
	if fresh {
		place = &rd.cold
		if d.coldBytes < d.coldLimit {
			size = wal.DefaultReadBytes
		}
	}
	d.startRead(rd, seq, place, size)
	d.dropPlace(place)
}

func (d *Loop) startRead(rd *reader, seq wal.Sequence, place *logread.Cold, size int) {
	var r *coldRead
	if n := len(d.spareReads); n > 0 {
		r, d.spareReads = d.spareReads[n-1], d.spareReads[:n-1]
	} else {
		r = new(coldRead)
	}
	r.rd, r.place, r.began = rd, place, d.real
	r.req = wal.ReadRequest{Stream: rd.part.stream(), From: seq, MaxBytes: size}
	if place != &rd.old && rd.takesFiles(seq) {
		r.req.AllowFile, r.req.Heads = true, true
	}
	if size == wal.DefaultReadBytes && d.coldBytes < d.coldLimit/2 {
		r.req.DiskBytes = wal.MaxReadBytes
	}
	// A lone reader is limited by the thread wake-ups of each read. With several, smaller reads delay other traffic less.
	if size == wal.DefaultReadBytes && place == &rd.ahead && d.coldBytes <= wal.MaxReadBytes {
		r.req.MaxBytes, r.req.DiskBytes = wal.MaxReadBytes, wal.MaxReadBytes
	}
	// A small read is to hold little memory.
	if c := rd.cold.Chunk; size == wal.DefaultReadBytes && c != nil && c.Last()+1 == seq && c.Stream == r.req.Stream {
		c.Retain()
		r.req.After = c
	}
	r.size = int64(max(size, r.req.DiskBytes))
	if r.req.Heads && r.req.DiskBytes > 0 && !rd.files.Empty() && !d.fetcher.Budget.Applies(d.real) {
		r.req.DiskBytes = wal.MaxRangeBytes // a range that follows another; if it is read instead, the store reads less
	}
	d.coldBytes += r.size
	rd.read = r
	d.reads.start(rd.part, r)
}

// readDone takes a finished read.
func (d *Loop) readDone(req *wal.ReadRequest) {
	if req.After != nil {
		req.After.Release()
		req.After = nil
	}
	if errors.Is(req.Err, wal.ErrNoMemory) {
		if owner := d.s.loopOf(req.Stream.Topic, req.Stream.Partition); owner == d {
			d.freeMemory()
		} else {
			owner.FreeMemory()
		}
	}
	if d.fetcher.ReadDone(req, d.real, d.wallMs) {
		return
	}
	r := d.reads.pending[req.Tag]
	if r == nil || &r.req != req {
		return
	}
	delete(d.reads.pending, req.Tag)
	d.coldBytes -= r.size
	if r.part != nil {
		r.unpack()
	}
	switch {
	case r.then != nil:
		if r.then(req.Chunk, req.Err); req.Chunk != nil {
			req.Chunk.Release()
		}
		return
	case r.letter != nil:
		d.letters.messageRead(r.letter, req.Chunk, req.Err)
		return
	case r.search != nil:
		d.letters.searchRead(r.search, req.Chunk, req.Err)
		return
	case r.reset != nil:
		d.s.timeFound(r.reset, r.index, req.Chunk, req.Err)
		return
	}
	rd, place, chunk, file, err, from := r.rd, r.place, req.Chunk, req.File, req.Err, req.From
	if file != nil {
		d.fetcher.Budget.Observe(d.real - r.began)
	}
	*r = coldRead{}
	d.spareReads = append(d.spareReads, r)
	if file != nil && (rd == nil || err != nil) {
		file.Release()
	}
	if rd == nil {
		if chunk != nil {
			chunk.Release()
		}
		return
	}
	rd.read = nil
	switch {
	case err != nil && place == &rd.old && !errors.Is(err, wal.ErrNoMemory) && !errors.Is(err, wal.ErrCorrupt) &&
		rd.cur.Postpone(ledger.Sequence(from), d.now+retryFault, d.now):
		// A sector may be bad for good, and the others need not wait for this message.
		d.log.Error("cannot read a message for redelivery; retrying later", logevent.RedeliveryReadFailed.Attr(), slog.Int("topic", int(rd.part.topic)),
			slog.Int("partition", int(rd.part.id)), slog.Uint64("sequence", uint64(from)), slog.Duration("in", retryFault), slog.Any("err", err))
		d.stall(rd, readPause)
	case errors.Is(err, wal.ErrNoMemory):
		d.stall(rd, readPause)
	case err != nil:
		rd.withOwner(func() { d.unreadable(rd, from, err) })
	case file != nil:
		rd.readSucceeded()
		d.fileRead(rd, place, file)
		d.wake(rd)
	case rd.part.compacted != nil && from < rd.part.First:
		d.survivorsRead(rd, place, chunk, from)
	case chunk == nil && place != &rd.ahead && from < rd.part.First:
		d.gone(rd, place, from, rd.part.First)
		d.wake(rd)
	case chunk == nil && place == &rd.ahead:
		rd.noMore = from // it is still in memory, or was dropped from there a moment ago
		d.wake(rd)
	case chunk == nil:
		d.stall(rd, readPause)
	default:
		rd.readSucceeded()
		d.setPlace(place, chunk)
		if chunk.First > from && place != &rd.ahead { // there some of the chunk before may be left to deliver
			d.gone(rd, place, from, chunk.First)
		}
		d.wake(rd)
	}
}

// survivorsRead takes over the result of a read before the start of a compacted partition. Unless that is a parcel, a
// trim has overtaken the read.
func (d *Loop) survivorsRead(rd *reader, place *logread.Cold, chunk *wal.Chunk, from wal.Sequence) {
	switch {
	case chunk == nil:
	case chunk.Stream == rd.part.stream():
		chunk.Release()
	default:
		rd.readSucceeded()
		d.setPlace(place, chunk)
		*place = logread.NewSparse(chunk, from)
	}
	d.wake(rd)
}

func (rd *reader) readSucceeded() {
	if rd.fault != "" {
		rd.withOwner(func() { rd.setFault("") })
	}
	rd.told = false
}

// spanRead resumes a reader that has waited for a span's range to be read.
func (d *Loop) spanRead(rd *reader, at wal.Sequence, err error) {
	switch {
	case d.s.groups.readerOf(rd.cur.Key()) != rd:
	case err == nil:
		if rd.fault != "" {
			rd.withOwner(func() { rd.setFault("") })
		}
		d.wake(rd)
	case errors.Is(err, wal.ErrNoMemory):
		d.stall(rd, readPause)
	default:
		rd.withOwner(func() { d.unreadable(rd, at, err) })
	}
}

// withOwner calls do with the reader's consumer locked, if it has one.
func (rd *reader) withOwner(do func()) {
	if rd.con != nil {
		rd.con.mu.Lock()
		defer rd.con.mu.Unlock()
	}
	do()
}

// unreadable reports that a partition cannot be read from a sequence on, and has its reader try again later.
func (d *Loop) unreadable(rd *reader, from wal.Sequence, err error) {
	if rd.fault == "" {
		d.log.Error("cannot read a partition; its consumers are waiting", logevent.PartitionReadFailed.Attr(), slog.Int("topic", int(rd.part.topic)),
			slog.Int("partition", int(rd.part.id)), slog.Uint64("sequence", uint64(from)), slog.Any("err", err))
	}
	rd.setFault(faultText(rd.part, from, err))
	d.pushFault(rd)
	d.stall(rd, readFault)
}

// faultText says to a consumer why nothing of a partition comes.
func faultText(p *partition, from wal.Sequence, err error) string {
	why := "disk read failed; the broker is retrying"
	if errors.Is(err, wal.ErrCorrupt) {
		why = "its files are damaged and are not served until repaired; the broker's log names them"
	}
	return fmt.Sprintf("topic %d partition %d can't be read from sequence %d on: %s", p.topic, p.id, from, why)
}

// pushFault tells a streaming consumer, once per fault, why it gets nothing more of a partition.
func (d *Loop) pushFault(rd *reader) {
	if rd.con == nil || rd.told || !rd.con.sub.Stream {
		return
	}
	rd.told = true
	d.pushErr(rd.con, protocol.CodeInternal, rd.fault)
}

// setFault notes why the partition can't be read; empty: it can.
func (rd *reader) setFault(text string) {
	if con := rd.con; con != nil && rd.fault == "" && text != "" {
		con.faults++
		con.await(rd, false)
	} else if con != nil && rd.fault != "" && text == "" {
		con.faults--
	}
	rd.fault = text
}

// fault returns why one of the consumer's partitions can't be read, empty if there is none.
func (con *consumer) fault() string {
	if con.faults == 0 {
		return ""
	}
	for _, rd := range con.readers {
		if rd.fault != "" && !rd.draining {
			return rd.fault
		}
	}
	return ""
}

// gone ends messages that are not stored any more: retention has removed them.
func (d *Loop) gone(rd *reader, place *logread.Cold, from, first wal.Sequence) {
	rd.part.First = max(rd.part.First, first)
	if place == &rd.old {
		rd.cur.Discard(sequence(from))
		return
	}
	rd.adopt()
	rd.cur.Skip(sequence(first))
}

// stall lets a reader try again later.
func (d *Loop) stall(rd *reader, pause time.Duration) {
	if !rd.paused {
		rd.paused = true
		d.stalled.add(d.real+pause, rd)
	}
}

// resume wakes the readers whose pause is over.
func (d *Loop) resume() {
	for rd, ok := d.stalled.due(d.real); ok; rd, ok = d.stalled.due(d.real) {
		rd.paused = false
		d.wake(rd)
	}
}

// earliest returns the earlier of two times of which 0 means none.
func earliest(a, b time.Duration) time.Duration {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

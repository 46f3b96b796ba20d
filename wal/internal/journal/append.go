package journal

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

const (
	// arenaBytes is the size of the slab that small rounds share.
	arenaBytes = 2 << 20
	// minRoundRoom is how much an arena must have left for another round to start in it. A round that outgrows what is
	// left moves to the next arena, so this only trades copying against memory left unused.
	minRoundRoom = 64 << 10
)

// Append encodes a record of stream s into the gathering round. Key and value are copied. Consecutive sequences of one
// stream share an entry; giving the sequences out is the caller's business.
//
// Nothing was appended where it returns an error: ErrRoundFull (seal the round, then append again), ErrJournalFull,
// ErrNoMemory, ErrRecordTooLarge, or the sticky *FailedError. It panics for a record that recovery would refuse: without a
// sequence, with unknown flags, on a stream that doesn't exist or that only Stamp may write.
func (j *Journal) Append(s format.StreamID, rec *format.Record) error {
	if j.err != nil {
		return j.err
	}
	if err := checkRecord(s, rec); err != nil {
		return err
	}
	size := format.RecordSize(len(rec.Key), len(rec.Value)) + j.stampRoom
	if j.gather == nil || !j.gather.extends(s, rec.Sequence) {
		size += entryHeaderLen
	}
	if err := j.makeRoom(s.Kind, size); err != nil {
		return err
	}
	j.gather.append(s, rec)
	return nil
}

// checkRecord refuses a record that is too large, and panics for one that recovery would refuse.
func checkRecord(s format.StreamID, rec *format.Record) error {
	if len(rec.Key) > format.MaxKeyLen || len(rec.Value) > format.ValueLimit(rec.Flags) {
		return ErrRecordTooLarge
	}
	if rec.Sequence == 0 || rec.Flags&^format.KnownFlags != 0 || rec.ReplFlags > format.MaxReplFlags || !validStream(s) || s.Kind == format.Replica ||
		rec.Flags&format.FlagBatch != 0 && (s.Kind != format.Messages || !format.ValidBatch(len(rec.Key), rec.Value)) {
		panic(fmt.Sprintf("wal: append to %v of a record that can't be read back: sequence %d, flags %#x, replication flags %d",
			s, rec.Sequence, rec.Flags, rec.ReplFlags))
	}
	return nil
}

// makeRoom leaves a gathering round that can grow by size bytes.
func (j *Journal) makeRoom(kind format.StreamKind, size int) error {
	r := j.gather
	if r == nil {
		return j.openGather(kind, RoundHeaderLen+size)
	}
	if size += r.size; r.stamped || size > j.opts.MaxRoundBytes {
		return format.ErrRoundFull
	}
	if err := j.room(kind, size); err != nil {
		return err
	}
	if size > len(r.buf) && !j.moveGather() {
		return format.ErrRoundFull
	}
	return nil
}

// openGather opens a round that will be size bytes long, with the position that is still to come. One that fits no file has to wait for a
// file of its own: see cramped.
func (j *Journal) openGather(kind format.StreamKind, size int) error {
	if size > maxRoundLen {
		return ErrRecordTooLarge
	}
	if err := j.room(kind, size); err != nil {
		return err
	}
	if j.gather = j.newRound(size); j.gather == nil {
		return format.ErrNoMemory
	}
	return nil
}

// room tells whether a round of size bytes has a place. Messages leave the reserve of ledger and metadata, and these what starts and
// elections need on a disk that is full.
func (j *Journal) room(kind format.StreamKind, size int) error {
	padded := int64(format.BlockAlign(size))
	reserve := max(ring.BlockSize, j.capacity/startDivisor)
	switch kind {
	case format.Messages:
		reserve = j.capacity / reserveDivisor
	case format.Replica:
		reserve = 0
	case format.Ledger, format.Metadata:
	}
	if j.leaves(padded, j.free, j.freeBytes) < reserve {
		j.refused = max(j.refused, padded)
		return format.ErrJournalFull
	}
	return nil
}

// leaves returns how many bytes a round of padded bytes leaves of the current file and of the free ones, which have freeBytes, or -1
// where it fits none of them.
func (j *Journal) leaves(padded int64, free []*File, freeBytes int64) int64 {
	if here := j.cur.Size - j.curOff; padded <= here {
		return freeBytes + here - padded
	}
	if fileFor(free, padded) < 0 {
		return -1
	}
	return freeBytes - padded
}

// cramped tells whether a round was refused that has no place even when everything is trimmed.
func (j *Journal) cramped() bool {
	if j.refused == 0 {
		return false
	}
	if j.leaves(j.refused, slices.Concat(j.full, j.free), j.capacity-j.cur.payload()) >= j.capacity/reserveDivisor {
		j.refused = 0
	}
	return j.refused > 0
}

// fileFor returns the index of the first file that holds a round of padded bytes, or -1. Files differ in size only where the
// configuration has changed.
func fileFor(files []*File, padded int64) int {
	return slices.IndexFunc(files, func(f *File) bool { return padded <= f.payload() })
}

// newRound opens a round with memory for at least size bytes, nil where the pool has none.
func (j *Journal) newRound(size int) *Round {
	need := format.BlockAlign(size)
	if need > j.opts.MaxRoundBytes {
		slab := j.opts.Pool.Get(need)
		if slab == nil {
			return nil
		}
		return j.openRound(slab, slab.Bytes()[:need])
	}
	if j.arenaLeft() < max(need, minRoundRoom, j.usual) && !j.newArena() && j.arenaLeft() < need {
		return nil
	}
	j.arena.Retain()
	return j.openRound(j.arena, j.arenaRoom())
}

// openRound makes a round of memory in slab, whose reference it takes over.
func (j *Journal) openRound(slab *ring.Slab, buf []byte) *Round {
	r := j.rounds.get()
	r.slab, r.buf, r.journal = slab, buf, j
	r.open()
	return r
}

func (j *Journal) arenaLeft() int {
	if j.arena == nil {
		return 0
	}
	return len(j.arena.Bytes()) - j.arenaOff
}

// arenaRoom returns the memory that a round may take from the arena.
func (j *Journal) arenaRoom() []byte {
	b := j.arena.Bytes()[j.arenaOff:]
	if len(b) > j.opts.MaxRoundBytes {
		b = b[:j.opts.MaxRoundBytes:j.opts.MaxRoundBytes]
	}
	return b
}

// newArena replaces the arena by a fresh one; false where the pool has none. Rounds in the old one keep it alive.
func (j *Journal) newArena() bool {
	slab := j.opts.Pool.Get(max(arenaBytes, j.opts.MaxRoundBytes))
	if slab == nil {
		return false
	}
	j.dropArena()
	j.arena = slab
	return true
}

func (j *Journal) dropArena() {
	if j.arena != nil {
		j.arena.Release()
	}
	j.arena, j.arenaOff = nil, 0
}

// moveGather moves the gathering round to a fresh arena, where it can grow to the largest size; false where the pool has
// none. It happens at most once per arena.
func (j *Journal) moveGather() bool {
	if !j.newArena() {
		return false
	}
	r := j.gather
	j.arena.Retain()
	room := j.arenaRoom()
	copy(room, r.buf[:r.size])
	r.slab.Release()
	r.slab, r.buf = j.arena, room
	return true
}

// Seal closes the gathering round, submits its write and returns its number, or 0 where CanSeal is false. The function
// given to OnFlushed hears how it went. With the option Stamped it panics for a round without its position.
func (j *Journal) Seal() format.RoundNumber {
	if !j.CanSeal() {
		return 0
	}
	r := j.gather
	if j.opts.Stamped && !r.stamped {
		panic("wal: a round of a replicated log is sealed without its position")
	}
	j.gather = nil
	j.submit(r, false)
	return r.Number
}

// submit seals r and sends it to the device, on to the next file where it doesn't fit this one. Append made sure that
// there is a next file.
func (j *Journal) submit(r *Round, start bool) {
	j.runs.route(r, j.next)
	stored := r.buf[:format.BlockAlign(r.size)]
	if r.isSplit() {
		stored = r.split.stub[:cap(r.split.stub)]
		r.runsWait = true
		if !j.DeviceFull() {
			j.submitRuns(r) // the device works while the checksums are computed
		}
	}
	padded := int64(len(stored))
	if padded > j.cur.Size-j.curOff || j.cur.retired.Load() && j.canRotate(padded) {
		j.rotate(padded)
	}
	r.seal(RoundSeal{
		Journal: j.opts.ID, Number: j.next, Epoch: j.epoch, Start: start, Nonce: j.nonce, Prev: j.lastSum,
		Flushed: j.flushed, Committed: j.committed, Key: j.cur.Key,
	})
	if r.slab == j.arena {
		j.arenaOff += r.padded
		j.usual = r.padded
	}
	j.next++
	j.lastSum = r.sum

	r.file = j.cur
	r.op.Kind, r.op.FD, r.op.Off, r.op.Buf = ring.WriteSync, j.cur.fd, j.curOff, stored
	j.curOff += padded
	j.couple(r)
	j.dispatchIfFree()
}

// canRotate reports whether a round of padded bytes can begin another file without using the reserve.
func (j *Journal) canRotate(padded int64) bool {
	return fileFor(j.free, padded) >= 0 && j.freeBytes-padded >= j.capacity/reserveDivisor
}

// rotate goes on to the next free file that holds padded bytes.
func (j *Journal) rotate(padded int64) {
	i := fileFor(j.free, padded)
	j.cur.last = j.next - 1
	j.full = append(j.full, j.cur)
	j.cur.first.Store(0)
	j.cur = j.free[i]
	j.cur.first.Store(uint64(j.next))
	j.cur.retired.Store(false)
	j.free = append(j.free[:i], j.free[i+1:]...)
	j.freeBytes -= j.cur.payload()
	j.curOff = FileHeaderLen
}

// written is the Done of a round's write. Writes complete in any order; rounds count in the order of their numbers.
func (r *Round) written(op *ring.Op) {
	j := r.journal
	if r.isSplit() {
		if op.Err != nil && op != &r.op {
			j.fail("write a run file in", j.opts.Dir, op.Err)
		}
		if !r.split.ended(op) {
			return
		}
		r.op.Err = r.split.err
	}
	if mutant.Is("failed-flush-ignored") {
		r.op.Err = nil
	}
	for _, o := range j.flight {
		if o == r || o.carrier == r {
			o.landed, o.op.Err, o.carrier = true, r.op.Err, nil
		}
	}
	if r.op.Err != nil {
		j.fail("write round to", r.file.path, r.op.Err)
	}
	for len(j.flight) > 0 && j.flight[0].landed {
		first := j.flight[0]
		j.flight = append(j.flight[:0], j.flight[1:]...)
		j.flightBytes -= first.padded
		j.deliver(first)
	}
	j.dispatchIfFree()
}

// deliver hands a round that left the device to the owner, with the reference that the journal had.
func (j *Journal) deliver(r *Round) {
	if r.op.Err != nil {
		j.broken = true
	}
	var err error
	if j.broken {
		err = j.err
	} else {
		j.flushed = r.Number
		j.mark.sum = r.sum
		j.recycle()
	}
	if j.onFlushed == nil {
		r.Release()
		return
	}
	j.onFlushed(r, err)
}

// Trim frees the files whose newest round is upTo or older. The file with the newest durable round is kept whatever is
// asked for: it is where recovery finds the end of the chain, the epoch and the number to go on from.
//
// Call it only after the point (upTo with its epoch, and how far rounds are committed) is durable elsewhere, in the
// checkpoint table, together with everything that the rounds up to it say: recovery is told that point and doesn't look
// for the rounds below it.
func (j *Journal) Trim(upTo format.RoundNumber) {
	j.trimmed = max(j.trimmed, min(upTo, j.flushed))
	j.recycle()
}

// recycle moves trimmed files to the free ones. A file must also be followed by a durable round in a later file: with
// rounds in flight only, a power cut could leave neither them nor, once the file is written again, the newest one.
func (j *Journal) recycle() {
	for len(j.full) > 0 && j.full[0].last <= j.trimmed && (j.full[0].last < j.flushed || mutant.Is("newest-file-recycled")) {
		f := j.full[0]
		j.full = append(j.full[:0], j.full[1:]...)
		j.free = append(j.free, f)
		j.freeBytes += f.payload()
		j.opts.Logger.Debug("journal file recycled", logevent.JournalRecycled.Attr())
	}
}

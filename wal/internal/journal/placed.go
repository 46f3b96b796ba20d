package journal

import (
	"slices"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A write to a run file needs the partition's records back to back, from a block boundary. So that sealing does not
// have to copy them there, a partition that has a run file gets them placed: encoded into an arena of its own instead
// of the round's buffer.
//
// The buffer keeps the capacity for the whole round while that is gathering. Placed records can therefore always return
// to it, as they must if the round is not split after all. Once sealed, the round takes only what it uses.
//
// Entry headers always stay in the buffer. The payload for peers is then a sequence of pieces that alternate between the
// buffer and the arenas; see Round.AppendPieces.

// placedRun holds all of one stream's records in a round. The Off of that stream's entries is relative to buf.
type placedRun struct {
	stream format.StreamID
	// slab is an arena, of which the run has a reference. buf begins on a block boundary, and has usedBytes of records.
	slab      *ring.Slab
	buf       []byte
	usedBytes int
}

// placedRunOf returns the run with a stream's records, or nil if they are in the round's buffer.
func (r *Round) placedRunOf(s format.StreamID) *placedRun {
	for i := range r.placed {
		if r.placed[i].stream == s {
			return &r.placed[i]
		}
	}
	return nil
}

// isPlacedFor reports whether the round's records for f, which may be nil, can be written from where they are. A file's
// first write cannot, because it begins with the header.
func (r *Round) isPlacedFor(f *RunFile) bool {
	return f != nil && f.End > 0 && r.placedRunOf(f.Header.Stream) != nil
}

// bufferedBytes returns how much of the encoded round is in its buffer.
func (r *Round) bufferedBytes() int { return r.encodedBytes - r.placedBytes }

// unplace moves the placed records into the round's buffer, which then holds the whole round.
func (r *Round) unplace() {
	// Entries only move toward the end, so going backward overwrites none that has yet to move.
	end := r.encodedBytes
	for i := len(r.Entries) - 1; i >= 0 && r.placedBytes > 0; i-- {
		e := &r.Entries[i]
		off := end - int(e.Len)
		copy(r.buf[off:end], r.Data(e))
		e.Off, end = uint32(off), off-entryHeaderLen
	}
	r.releasePlaced()
}

func (r *Round) releasePlaced() {
	for i := range r.placed {
		r.placed[i].slab.Release()
	}
	clear(r.placed)
	r.placed, r.placedBytes = r.placed[:0], 0
}

// spaceFor returns the memory for the next records of a stream, and its offset for Entry.Off. headerLen bytes of the
// buffer are left for an entry header.
func (r *Round) spaceFor(s format.StreamID, headerLen int) (space []byte, off int) {
	if run := r.placedRunOf(s); run != nil {
		return run.buf[run.usedBytes:], run.usedBytes
	}
	off = r.bufferedBytes() + headerLen
	return r.buf[off:], off
}

// markUsed takes the entry header and the first n bytes of what spaceFor has returned.
func (r *Round) markUsed(s format.StreamID, headerLen, n int) {
	if run := r.placedRunOf(s); run != nil {
		run.usedBytes += n
		r.placedBytes += n
	}
	r.encodedBytes += headerLen + n
}

// putEntryHeaders writes the header of each entry into the round's buffer.
func (r *Round) putEntryHeaders() {
	off := RoundHeaderLen
	for i := range r.Entries {
		e := &r.Entries[i]
		putEntry(r.buf[off:], e)
		off += entryHeaderLen
		if r.placedRunOf(e.Stream) == nil {
			off += int(e.Len)
		}
	}
}

// runArena is the memory in which consecutive rounds place one partition's records.
type runArena struct {
	stream format.StreamID
	// slab is nil if the pool had no memory. The sealed rounds have its first usedBytes, the last of them lastRunBytes.
	slab                    *ring.Slab
	usedBytes, lastRunBytes int
}

// renew replaces the slab, and charges r for the old one's unused end. It returns false if the pool has no memory.
// Rounds in the old slab keep it alive.
func (a *runArena) renew(pool *ring.Pool, r *Round) bool {
	slab := pool.Get(arenaBytes)
	if slab == nil {
		return false
	}
	if a.slab != nil {
		a.slab.Release()
		r.unusedBytes += arenaBytes - a.usedBytes
	}
	a.slab, a.usedBytes = slab, 0
	return true
}

// beginRun returns an empty run that may grow to the end of the slab.
func (a *runArena) beginRun() placedRun {
	a.slab.Retain()
	return placedRun{stream: a.stream, slab: a.slab, buf: a.slab.Bytes()[a.usedBytes:]}
}

// placer owns the arenas of the partitions that have run files in the current window.
type placer struct{ arenas []runArena }

// add makes later rounds place a stream's records.
func (p *placer) add(s format.StreamID) { p.arenas = append(p.arenas, runArena{stream: s}) }

// reset ends the placing. Rounds keep what they have placed.
func (p *placer) reset() {
	for _, a := range p.arenas {
		if a.slab != nil {
			a.slab.Release()
		}
	}
	clear(p.arenas)
	p.arenas = p.arenas[:0]
}

func (p *placer) arenaOf(s format.StreamID) *runArena {
	for i := range p.arenas {
		if p.arenas[i].stream == s {
			return &p.arenas[i]
		}
	}
	return nil
}

// beginRound gives an empty round a run in each arena that has space for one like the last.
func (p *placer) beginRound(pool *ring.Pool, r *Round) {
	for i := range p.arenas {
		a := &p.arenas[i]
		hasSpace := a.slab != nil && arenaBytes-a.usedBytes >= max(a.lastRunBytes, minArenaFreeBytes)
		if hasSpace || a.renew(pool, r) {
			r.placed = append(r.placed, a.beginRun())
		}
	}
}

// ensureSpace makes sure that n more bytes of a stream can be encoded into r, whose buffer has space for them. A run
// that outgrows its arena moves to the next one. If there is none, the round stops placing.
func (p *placer) ensureSpace(pool *ring.Pool, r *Round, s format.StreamID, n int) {
	run := r.placedRunOf(s)
	if run == nil || paddedRunLen(run.usedBytes+n) <= len(run.buf) {
		return
	}
	a := p.arenaOf(s)
	if a == nil || paddedRunLen(run.usedBytes+n) > arenaBytes || !a.renew(pool, r) {
		r.unplace()
		return
	}
	moved := a.beginRun()
	moved.usedBytes = copy(moved.buf, run.buf[:run.usedBytes])
	run.slab.Release()
	*run = moved
}

// endRound is called when r is sealed, after the decision to split it. It takes r's runs out of their arenas.
func (p *placer) endRound(r *Round) {
	if !r.isSplit() {
		r.unplace() // the journal file gets the whole round in one write
		return
	}
	r.placed = slices.DeleteFunc(r.placed, func(run placedRun) bool {
		if run.usedBytes == 0 {
			run.slab.Release()
			return true
		}
		if a := p.arenaOf(run.stream); a != nil && a.slab == run.slab {
			a.lastRunBytes = paddedRunLen(run.usedBytes)
			a.usedBytes += a.lastRunBytes
		}
		return false
	})
}

package compact

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// stage is how far a pass has come.
type stage uint8

const (
	running   stage = iota
	copied          // its parcels are committed
	proposed        // its trim is being committed
	abandoned       // or over
)

// maxReplaced is the most parcels that one write replaces.
const maxReplaced = 1024

// A write counts twice against the free space until the next checkpoint. A pass that frees space waits for that: it
// repeats up to maxRefusals writes, each after refusalPause.
const (
	maxRefusals  = 50
	refusalPause = 200 * time.Millisecond
)

// pass compacts the range of a partition from first up to end:
//
//  1. It finds the range's survivors, and the parcels that have their keys; see scan.
//  2. It rewrites the parcels that lose messages to them. Each write is safe alone: the newer one is committed.
//  3. It copies the survivors to new parcels.
//
// The trim that follows brings those into use. A tombstone survives its first pass, whose step 2 removes the older
// messages of its key.
type pass struct {
	part  *Partition
	store *Store
	ready func()
	stage stage
	// stopped ends a running pass at its next step.
	stopped bool
	// written, if set, is called when the write in flight has ended.
	written func()
	// writing is the parcel of the write in flight.
	writing *parcel

	first, end wal.Sequence
	// bytes is the size of the range, and copied the number of its survivors.
	bytes, copied uint64
	gapSequences  uint64 // how many of the scanned sequences belong to gap records or are holes in batches
	survivors     *survivors
	packer        packer
	old           []candidate
	// spill is nil while the range's keys fit in memory.
	spill *spill
	// planned: disk space is short, so it writes only what its plan has counted. reclaims: that is less than it frees.
	planned, reclaims bool
	refusals          int

	// The range is read at next. unpaid is the rest of the records in memory: those that a walk jumps over cost too.
	next   wal.Sequence
	unpaid []byte

	// In step 2, merged is what becomes of the consecutive parcels in sources. changed says that it has to be written.
	merged  draft
	sources []*parcel
	changed bool
}

// step wraps what a pass does after it has waited.
func (ps *pass) step(then func()) func(error) {
	return func(err error) {
		if err != nil || ps.stopped || ps.stage == abandoned || ps.part.log.Dropped() {
			ps.finish(err)
		} else {
			then()
		}
	}
}

// later continues in a later turn.
func (ps *pass) later(then func()) { ps.store.later(func() { ps.step(then)(nil) }) }

// finish ends the task. The pass goes on only if it has copied a range.
func (ps *pass) finish(err error) {
	ps.release()
	ps.survivors, ps.packer, ps.merged = nil, packer{}, draft{}
	ps.old, ps.spill, ps.store.scratchFrom = nil, nil, 0
	switch p := ps.part; ps.stage {
	case copied:
		ps.ready()
	case running:
		p.EndPass(err)
	case proposed, abandoned:
	}
	ps.store.endTask()
}

// begin runs as a task of the store. Rows that are garbage may have the keys that the pass is going to use.
func (ps *pass) begin() {
	ps.store.it = ps.store.reads.Iterator(ps.part.log, logread.Options{Pin: true, Sparse: true})
	ps.packer.sparse = ps.part.policy.Sparse
	ps.store.Sweep(ps.step(ps.sample))
}

// sample reads the age and the size of the oldest uncompacted messages.
func (ps *pass) sample() {
	p := ps.part
	ps.first, ps.next = p.start(), p.start()
	if p.messages() > 0 && p.sampled != ps.first {
		var hit logread.Hit
		if !ps.store.it.Peek(ps.first, &hit) {
			ps.load(ps.sample)
			return
		}
		first, size := hit.Record.Sequence, len(hit.Data)
		p.sampled, p.oldestMs = ps.first, hit.Record.TimestampMs
		for hit.Advance() {
		}
		// Gap records would make it 0, and then no pass would be due by size.
		p.messageBytes = max(uint64(size)/uint64(hit.Record.Last()+1-first), 1)
	}
	ps.findSurvivors()
}

// findSurvivors is step 1.
func (ps *pass) findSurvivors() {
	p := ps.part
	if !p.due() {
		ps.finish(nil)
		return
	}
	end := p.limit()
	p.delayed = false
	if !p.rangeDue(p.limit()) { // only tombstones are due
		end = ps.first
	}
	startScan(ps, end)
}

// read passes the records of a parcel to then, which must not keep them.
func (ps *pass) read(pc *parcel, then func(records []byte)) {
	ps.store.readWhole(pc, func(records []byte, err error) {
		ps.store.spend(max(pc.weight-pc.messages*splitCost-pc.bytes, 0))
		ps.step(func() { then(records) })(err)
	})
}

// eachAffected reads the affected parcels from index i on. visit calls next to continue.
func (ps *pass) eachAffected(i int, visit func(c *candidate, records []byte, next func()), then func()) {
	for i < len(ps.old) && !ps.old[i].affected {
		i++
	}
	if i == len(ps.old) {
		then()
		return
	}
	ps.read(ps.old[i].parcel, func(records []byte) {
		visit(&ps.old[i], records, func() { ps.eachAffected(i+1, visit, then) })
	})
}

// rewriteFrom is step 2, for the parcels from index i on.
func (ps *pass) rewriteFrom(i int) {
	for ; i < len(ps.old) && !ps.mayChange(i); i++ {
		if len(ps.sources) > 0 { // they have to be consecutive
			ps.flush(func() { ps.rewriteFrom(i) })
			return
		}
	}
	if i == len(ps.old) {
		ps.flush(ps.copySurvivors)
		return
	}
	c := ps.old[i]
	ps.read(c.parcel, func(records []byte) {
		rest, err := ps.sift(c.parcel, records, ps.replacedIn(c))
		ps.step(func() {
			ps.merge(c.parcel, rest, func() { ps.later(func() { ps.rewriteFrom(i + 1) }) })
		})(err)
	})
}

// mayChange reports whether the parcel at index i may lose messages or join a neighbor.
func (ps *pass) mayChange(i int) bool {
	switch c := ps.old[i]; {
	case c.affected || ps.planned:
		return c.affected
	case ps.part.expires(c.parcel):
		return true
	default:
		return ps.end > ps.first && (ps.merged.messages > 0 && ps.joinable(&ps.merged.parcel, c.parcel) ||
			i+1 < len(ps.old) && ps.joinable(c.parcel, ps.old[i+1].parcel))
	}
}

// replacedIn returns a function that reports, for each message of a parcel in turn, whether the range has its key.
func (ps *pass) replacedIn(c candidate) func(*message) bool {
	if ps.spill == nil {
		return func(m *message) bool { return c.affected && ps.survivors.replacement(m.Key) != 0 }
	}
	return func(*message) bool {
		c.position++
		return c.affected && ps.spill.replaced.has(c.position-1)
	}
}

// sift returns what remains of a parcel.
func (ps *pass) sift(pc *parcel, records []byte, replaced func(*message) bool) (*draft, error) {
	p, k := ps.part, &ps.packer
	k.parcelBytes, k.tombstonesMs, k.drafts = 0, pc.tombstonesMs, nil
	expired := p.expires(pc)
	if expired { // only the partition's last message can remain, which spares readers a gap at the end
		k.tombstonesMs = p.policy.NowMs
	}
	keep := func(m *message) bool {
		return !replaced(m) && m.seq >= p.log.Start && (!m.tombstone || !expired || m.seq == p.log.Last)
	}
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		if err := k.add(&rec, keep); err != nil {
			return nil, err
		}
	}
	if len(k.drafts) == 0 {
		return new(draft), nil
	}
	if k.drafts[0].messages == pc.messages {
		ps.store.filters.build(pc, records, &k.decoder)
	}
	return k.drafts[0], nil
}

// merge adds the rest of a parcel to its small neighbors, or else writes those first.
func (ps *pass) merge(pc *parcel, rest *draft, then func()) {
	m := &ps.merged
	joins := ps.joinable(&m.parcel, &rest.parcel)
	if m.messages == 0 || rest.messages == 0 { // a deletion shares a write, but is no reason to rewrite a parcel
		joins = ps.changed && rest.messages < pc.messages
	}
	if len(ps.sources) > 0 && (!joins || len(ps.sources) == maxReplaced) {
		ps.flush(func() { ps.merge(pc, rest, then) })
		return
	}
	if rest.messages == pc.messages {
		pc.tombstonesMs = rest.tombstonesMs
	}
	ps.changed = len(ps.sources) > 0 || rest.messages < pc.messages
	ps.sources = append(ps.sources, pc)
	if rest.messages > 0 {
		m.join(rest)
	}
	ps.part.discarded += uint64(pc.messages - rest.messages)
	then()
}

func (ps *pass) joinable(a, b *parcel) bool {
	return a.takes(b.bytes, b.weight, ps.store.limits.parcelBytes) && ps.sameAge(a, b)
}

// sameAge reports whether joining two parcels keeps no tombstone for more than an eighth longer.
func (ps *pass) sameAge(a, b *parcel) bool {
	policy := &ps.part.policy
	grain := max((policy.NowMs-min(policy.TombstonesMs, policy.NowMs))/8, 1)
	return a.tombstonesMs == 0 || b.tombstonesMs == 0 || a.tombstonesMs/grain == b.tombstonesMs/grain
}

// flush replaces the sources with what has become of them.
func (ps *pass) flush(then func()) {
	d, sources, changed := ps.merged, ps.sources, ps.changed
	ps.merged, ps.sources, ps.changed = (draft{}), nil, false
	if changed {
		ps.write(&d, sources, then)
	} else {
		then()
	}
}

// write commits a draft, which may be empty, in place of some parcels.
func (ps *pass) write(d *draft, old []*parcel, then func()) {
	var pc *parcel
	if d.messages > 0 {
		pc = new(d.parcel)
		pc.owner = ps.part.owner
	}
	ps.writing = pc
	ps.store.write(pc, d.records, old, ps.reclaims, func(err error) {
		if ps.written != nil {
			defer ps.written()
		}
		ps.writing = nil
		if err == nil && ps.stage != abandoned {
			if ps.part.replace(old, pc); pc != nil {
				ps.store.filters.build(pc, d.records, &ps.packer.decoder)
			}
		}
		if ps.reclaims && errors.Is(err, protocol.CodeStorageHighWatermark) && ps.refusals < maxRefusals {
			ps.refusals++
			ps.store.after(refusalPause, func() { ps.step(func() { ps.write(d, old, then) })(nil) })
			return
		}
		ps.step(then)(err)
	})
}

// copySurvivors is step 3.
func (ps *pass) copySurvivors() {
	k := &ps.packer
	k.parcelBytes, k.tombstonesMs, k.drafts = ps.store.limits.parcelBytes, ps.part.policy.NowMs, nil
	ps.release()
	ps.next = ps.survivors.next(ps.first, ps.end)
	if mutant.Is("trim-before-copy") {
		ps.next = ps.end
	}
	keep := func(m *message) bool {
		return ps.survivors.has(m.seq) && (!m.tombstone || !mutant.Is("tombstone-dropped-early"))
	}
	ps.walk(func(rec *wal.Record, _ bool) error {
		ps.next = ps.survivors.next(rec.Last()+1, ps.end)
		return k.add(rec, keep)
	}, func() {
		ps.writeDrafts(0, func() {
			if ps.end > ps.first {
				ps.assertSurvivorsCommitted()
				ps.stage = copied
			}
			ps.finish(nil)
		})
	})
}

// writeDrafts writes the packer's oldest drafts until it has at most keep.
func (ps *pass) writeDrafts(keep int, then func()) {
	k := &ps.packer
	switch {
	case len(k.drafts) <= keep:
		then()
	case ps.store.freeRows() <= 0:
		ps.finish(ErrFull)
	default:
		d := k.drafts[0]
		k.drafts, ps.copied = slices.Delete(k.drafts, 0, 1), ps.copied+uint64(d.messages)
		if d.tombstonesMs != 0 {
			d.tombstonesMs = ps.part.policy.nextCheckMs()
		}
		ps.write(d, nil, func() { ps.writeDrafts(keep, then) })
	}
}

// walk visits the record at next, which visit advances, until next reaches end. It writes the buffers that fill up.
func (ps *pass) walk(visit func(rec *wal.Record, aborted bool) error, then func()) {
	again := func() { ps.walk(visit, then) }
	var rec wal.Record
	var hit logread.Hit
	for work := 0; ps.next < ps.end; {
		switch {
		case len(ps.packer.drafts) > 1:
			ps.writeDrafts(1, again)
			return
		case ps.spill != nil && ps.spill.overflows:
			ps.spill.flush(again)
			return
		case work >= turnBytes:
			ps.later(again)
			return
		case !ps.store.it.Holds(ps.next):
			ps.unpaid = nil
		}
		kind, _ := ps.store.it.Seek(ps.next, &hit)
		switch {
		case kind == logread.Pending:
			ps.load(again)
			return
		case kind != logread.Record && kind != logread.Aborted:
			ps.finish(errMissing)
			return
		case ps.unpaid == nil:
			ps.unpaid = hit.Data
		}
		size := wal.PeekRecord(ps.unpaid, &rec)
		ps.unpaid = ps.unpaid[size:]
		if rec.Last() >= ps.next {
			if err := visit(&rec, kind == logread.Aborted); err != nil {
				ps.finish(err)
				return
			}
			size = max(size, logread.Describe(&rec).RawLen)
		}
		ps.store.spend(size)
		work += size
	}
	ps.release()
	ps.later(then)
}

var errMissing = errors.New("messages are missing from the partition's segments")

// load reads what the iterator lacks at next. Only records count against the task's rate.
func (ps *pass) load(then func()) {
	done := func(_ *wal.Chunk, err error) { ps.step(then)(err) }
	read := func(done func(*wal.Chunk, error)) {
		ps.store.it.Load(wal.ReadRequest{From: ps.next, MaxBytes: turnBytes}, func(o logread.Outcome) {
			if o.Err == nil && o.Next > o.From {
				o.Err = errMissing
			}
			done(o.Chunk, readError(ps.part.log, &o))
		})
	}
	if ps.store.it.Undecided(ps.next) {
		read(done)
	} else {
		ps.store.retryRead(read, done)
	}
}

func (ps *pass) release() {
	ps.store.it.Close()
	ps.unpaid = nil
}

package compact

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/mutant"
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

// pass compacts the range of a partition from first up to end:
//
//  1. It finds the range's survivors.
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
	// writing is the parcel of the write in flight.
	writing *parcel

	first, end wal.Sequence
	// bytes is the size of the range, and copied the number of its survivors.
	bytes, copied uint64
	survivors     *survivors
	packer        packer

	// The range is read at next. data has the records up to dataEnd, in the memory of held.
	next, dataEnd wal.Sequence
	data          []byte
	held          logread.Owner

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
	switch p := ps.part; ps.stage {
	case copied:
		ps.ready()
	case running:
		p.Proposed(err)
	case proposed, abandoned:
	}
	ps.store.endTask()
}

// begin runs as a task of the store. Rows that are garbage may have the keys that the pass is going to use.
func (ps *pass) begin() { ps.store.Sweep(ps.step(ps.sample)) }

// sample reads the age and the size of the oldest uncompacted messages.
func (ps *pass) sample() {
	p := ps.part
	ps.first, ps.next = p.start(), p.start()
	if p.messages() == 0 || p.sampled == ps.first {
		ps.findSurvivors()
		return
	}
	ps.load(func() {
		var rec wal.Record
		wal.PeekRecord(ps.data, &rec)
		p.sampled, p.oldestMs = ps.first, rec.TimestampMs
		p.messageBytes = uint64(len(ps.data)) / uint64(ps.dataEnd-rec.Sequence)
		ps.findSurvivors()
	})
}

// findSurvivors is step 1.
func (ps *pass) findSurvivors() {
	p := ps.part
	if !p.due() {
		ps.finish(nil)
		return
	}
	ps.survivors, ps.end, p.delayed = newSurvivors(ps.first), min(p.limit(), ps.first+maxRange), false
	if !p.rangeDue(p.limit()) { // only tombstones are due
		ps.end = ps.first
	}
	add := func(m *message) {
		if m.seq >= ps.first {
			ps.survivors.add(m.seq, m.Key)
		}
	}
	ps.walk(func(rec *wal.Record) error {
		if rec.DelayMs > 0 && rec.TimestampMs+uint64(rec.DelayMs) > p.policy.NowMs && !p.log.Hides(rec) {
			p.delayed = true
		}
		if p.delayed || rec.Last() >= ps.end || rec.TimestampMs > p.policy.HorizonMs ||
			len(ps.survivors.newest) >= ps.store.limits.keys {
			ps.end = ps.next
			return nil
		}
		ps.next, ps.bytes = rec.Last()+1, ps.bytes+uint64(wal.RecordSize(len(rec.Key), len(rec.Value)))
		// A copy that was redriven for one group, which has finished it, must not replace what the others read.
		if p.log.Hides(rec) || len(logread.OnlyGroup(rec)) > 0 {
			return nil
		}
		if err := ps.packer.open(rec); err != nil {
			return err
		}
		return ps.packer.each(rec, add)
	}, func() { ps.rewriteFrom(0) })
}

// rewriteFrom is step 2, for the parcels that reach seq.
func (ps *pass) rewriteFrom(seq wal.Sequence) {
	p := ps.part
	pc := p.from(seq)
	for ; pc != nil && ps.end == ps.first && !p.expires(pc); pc = p.from(pc.last + 1) {
		if len(ps.sources) > 0 { // they have to be consecutive
			ps.flush(func() { ps.rewriteFrom(pc.first) })
			return
		}
	}
	if pc == nil {
		ps.flush(ps.copySurvivors)
		return
	}
	ps.store.readWhole(pc, func(records []byte, err error) {
		ps.step(func() {
			rest, err := ps.sift(pc, records)
			ps.step(func() {
				ps.merge(pc, rest, func() { ps.later(func() { ps.rewriteFrom(pc.last + 1) }) })
			})(err)
		})(err)
	})
}

// sift returns what remains of a parcel.
func (ps *pass) sift(pc *parcel, records []byte) (*draft, error) {
	p, k := ps.part, &ps.packer
	k.parcelBytes, k.tombstonesMs, k.drafts = 0, pc.tombstonesMs, nil
	expired := p.expires(pc)
	if expired { // only the partition's last message can remain, which spares readers a gap at the end
		k.tombstonesMs = p.policy.NowMs
	}
	keep := func(m *message) bool {
		return m.seq >= p.log.Start && (!m.tombstone || !expired || m.seq == p.log.Last) &&
			!ps.survivors.replaces(m.Key)
	}
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		if err := k.add(&rec, keep); err != nil {
			return nil, err
		}
	}
	ps.store.spend(max(pc.weight-pc.messages*splitCost-pc.bytes, 0))
	if len(k.drafts) == 0 {
		return new(draft), nil
	}
	return k.drafts[0], nil
}

// merge adds the rest of a parcel to its small neighbors, or else writes those first.
func (ps *pass) merge(pc *parcel, rest *draft, then func()) {
	m := &ps.merged
	joins := m.takes(rest.bytes, rest.weight, ps.store.limits.parcelBytes) && ps.sameAge(m, rest)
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
	if ps.sources = append(ps.sources, pc); rest.messages > 0 {
		m.join(rest)
	}
	ps.part.discarded += uint64(pc.messages - rest.messages)
	then()
}

// sameAge reports whether joining two drafts keeps no tombstone for more than an eighth longer.
func (ps *pass) sameAge(a, b *draft) bool {
	policy := &ps.part.policy
	grain := max((policy.NowMs-min(policy.TombstonesMs, policy.NowMs))/8, 1)
	return a.tombstonesMs == 0 || b.tombstonesMs == 0 || a.tombstonesMs/grain == b.tombstonesMs/grain
}

// flush replaces the sources with what has become of them.
func (ps *pass) flush(then func()) {
	d, sources, changed := ps.merged, ps.sources, ps.changed
	if ps.merged, ps.sources, ps.changed = (draft{}), nil, false; changed {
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
	ps.store.write(pc, d.records, old, func(err error) {
		if ps.writing = nil; err == nil && ps.stage != abandoned {
			ps.part.replace(old, pc)
		}
		ps.step(then)(err)
	})
}

// copySurvivors is step 3.
func (ps *pass) copySurvivors() {
	k := &ps.packer
	k.parcelBytes, k.tombstonesMs, k.drafts = ps.store.limits.parcelBytes, ps.part.policy.NowMs, nil
	ps.release()
	if ps.next = ps.survivors.next(ps.first, ps.end); mutant.Is("trim-before-copy") {
		ps.next = ps.end
	}
	keep := func(m *message) bool {
		return ps.survivors.has(m.seq) && (!m.tombstone || !mutant.Is("tombstone-dropped-early"))
	}
	ps.walk(func(rec *wal.Record) error {
		ps.next = ps.survivors.next(rec.Last()+1, ps.end)
		return k.add(rec, keep)
	}, func() {
		ps.writeDrafts(0, func() {
			if ps.end > ps.first {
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
	case ps.store.full():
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

// walk visits the record at next, which visit advances, until next reaches end. It writes the drafts that fill up.
func (ps *pass) walk(visit func(*wal.Record) error, then func()) {
	again := func() { ps.walk(visit, then) }
	var rec wal.Record
	for work := 0; ps.next < ps.end; {
		switch {
		case len(ps.packer.drafts) > 1:
			ps.writeDrafts(1, again)
			return
		case work >= turnBytes:
			ps.later(again)
			return
		case ps.next >= ps.dataEnd && !ps.loadTail():
			ps.load(again)
			return
		case !ps.part.log.Knows(ps.next):
			ps.part.log.LoadAborted(ps.next, ps.step(again))
			return
		}
		size := wal.PeekRecord(ps.data, &rec)
		if ps.data = ps.data[size:]; rec.Last() >= ps.next {
			if err := visit(&rec); err != nil {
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

// loadTail gets the records from next on if they are in memory.
func (ps *pass) loadTail() bool {
	if !ps.part.log.InTail(ps.next) {
		return false
	}
	var hit logread.Hit
	ps.part.log.Find(new(logread.Position), ps.next, &hit)
	data := hit.Data
	for hit.Advance() {
	}
	ps.hold(data, hit.Record.Last()+1, hit.Owner)
	return true
}

// load gets the records from next on.
func (ps *pass) load(then func()) {
	if ps.loadTail() {
		then()
		return
	}
	ps.store.readPatiently(ps.part.stream(), ps.next, turnBytes, func(c *wal.Chunk, err error) {
		if err == nil && c.First > ps.next {
			err = errMissing
		}
		if err == nil {
			ps.hold(c.Bytes(), c.Last()+1, c)
		}
		ps.step(then)(err)
	})
}

var errMissing = errors.New("messages are missing from the partition's segments")

func (ps *pass) hold(data []byte, end wal.Sequence, owner logread.Owner) {
	ps.release()
	owner.Retain()
	ps.data, ps.dataEnd, ps.held = data, end, owner
	ps.store.holder = ps
}

func (ps *pass) release() {
	if ps.held != nil {
		ps.held.Release()
		ps.store.holder = nil
	}
	ps.data, ps.dataEnd, ps.held = nil, 0, nil
}

package delivery

import (
	"errors"
	"log/slog"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// search looks in a group's dead-letter topic for the letters that an earlier start may have written: behind the sequence
// that each one's EXHAUSTED names. Nothing of the group is written before that is known. It needs a pause.
func (d *Loop) search(g *groupDelivery) {
	b := d.box(g)
	if b.next == 0 {
		b.next, b.last = b.searches[0].after+1, b.part.Last
		for _, l := range b.searches {
			b.next = min(b.next, l.after+1)
		}
	}
	b.next = max(b.next, b.part.First) // what retention has removed isn't found
	if b.next > b.last {
		for _, l := range b.searches {
			l.search = false
		}
		b.searches, b.next = nil, 0
		return
	}
	if p := b.part; p.InTail(b.next) {
		for data := range p.Runs(b.next) {
			d.findLetters(g, data)
		}
		b.next = p.Last + 1
		return
	}
	b.searching = true
	d.office.active++
	d.readLetters(b.part, b.next, wal.DefaultReadBytes, &coldRead{search: g})
}

// searched takes a stretch of the dead-letter topic.
func (d *Loop) searched(g *groupDelivery, chunk *wal.Chunk, err error) {
	b := d.box(g)
	b.searching = false
	d.office.active--
	switch {
	case err != nil && !errors.Is(err, wal.ErrNoMemory):
		d.rest(g, "the topic can't be read: "+err.Error())
		d.log.Debug("searching for dead letters", slog.Uint64("from", uint64(b.next)), slog.Any("err", err))
	case chunk == nil:
		b.pause = d.now + readPause
	default:
		b.next = max(b.next, chunk.Last()+1)
		d.findLetters(g, chunk.Bytes())
		chunk.Release()
	}
}

// findLetters looks for the group's letters in records of its dead-letter topic. What has one is done.
func (d *Loop) findLetters(g *groupDelivery, data []byte) {
	var rec wal.Record
	for len(data) > 0 {
		data = data[wal.PeekRecord(data, &rec):]
		var e deadletter.Envelope
		if err := d.envelopeOf(d.box(g).part, &rec, &e); err != nil {
			continue
		}
		rd := d.s.reader(g.id, 0, e.Partition)
		if rd == nil || rd.loop != d || rd.part.topic != e.TopicID {
			continue
		}
		if l := rd.letters[ledger.Sequence(e.Sequence)]; l != nil && l.search && rec.Sequence > l.after {
			l.rd.cur.Drop(l.seq)
			d.closeLetter(l, 0)
		}
	}
}

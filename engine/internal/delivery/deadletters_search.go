package delivery

import (
	"errors"
	"log/slog"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// search looks in a group's dead-letter topic for what an earlier leader may have written, after the sequence that
// each EXHAUSTED names. The group's writes wait until it ends. It needs a pause.
func (x *deadLetters) search(g *groupDelivery, q *letterQueue) {
	p := q.target
	if q.next == 0 {
		q.next, q.last = q.recovered[0].after+1, p.Last
		for _, l := range q.recovered {
			q.next = min(q.next, l.after+1)
		}
	}
	switch q.next = max(q.next, p.First); { // what retention has removed cannot be found
	case q.next > q.last:
		for _, l := range q.recovered {
			l.search = false
		}
		q.recovered, q.next = nil, 0
	case p.InTail(q.next):
		for data := range p.Runs(q.next) {
			x.finishFound(g, data)
		}
		q.next = p.Last + 1
	default:
		q.searching = true
		x.active++
		x.reads.from(p, q.next, wal.DefaultReadBytes, &coldRead{search: g})
	}
}

// searchRead takes the result of reading a group's dead-letter topic.
func (x *deadLetters) searchRead(g *groupDelivery, chunk *wal.Chunk, err error) {
	q := x.queueOf(g)
	q.searching = false
	x.active--
	switch {
	case err != nil && !errors.Is(err, wal.ErrNoMemory):
		x.backOff(g, "the topic can't be read: "+err.Error())
		x.log.Debug("searching for dead letters", slog.Uint64("from", uint64(q.next)), slog.Any("err", err))
	case chunk == nil:
		q.retryAt = x.clock.now + readPause
	default:
		q.next = max(q.next, chunk.Last()+1)
		x.finishFound(g, chunk.Bytes())
		chunk.Release()
	}
}

// finishFound finishes the recovered messages whose dead letters are among the encoded records.
func (x *deadLetters) finishFound(g *groupDelivery, data []byte) {
	var rec wal.Record
	for len(data) > 0 {
		data = data[wal.PeekRecord(data, &rec):]
		key, ok := x.decode(x.queueOf(g).target, &rec)
		if !ok {
			continue
		}
		rd := x.groups.reader(g.id, 0, key.partition)
		if rd == nil || rd.part.journal != x.journal || rd.part.topic != key.topic {
			continue
		}
		if l := rd.letters[ledger.Sequence(key.seq)]; l != nil && l.search && rec.Sequence > l.after {
			l.rd.cur.Drop(l.seq)
			x.finish(l, 0)
		}
	}
}

package delivery

import (
	"errors"
	"log/slog"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// searchPossiblyWritten looks in a group's dead-letter topic for what an earlier leader may have written, after the
// sequence that each EXHAUSTED names. The group's writes wait until it ends. It needs a pause.
func (x *deadLetterWriter) searchPossiblyWritten(g *groupDelivery, q *deadLetterQueue) {
	p := q.targetPartition
	if q.nextSearchSeq == 0 {
		q.nextSearchSeq, q.lastSearchSeq = q.possiblyWritten[0].searchAfterSeq+1, p.Last
		for _, l := range q.possiblyWritten {
			q.nextSearchSeq = min(q.nextSearchSeq, l.searchAfterSeq+1)
		}
	}
	switch q.nextSearchSeq = max(q.nextSearchSeq, p.First); { // what retention has removed cannot be found
	case q.nextSearchSeq > q.lastSearchSeq:
		for _, l := range q.possiblyWritten {
			l.needsSearch = false
		}
		q.possiblyWritten, q.nextSearchSeq = nil, 0
	default:
		q.searchReadInFlight = true
		x.operationsInFlight++
		x.reads.Get(&p.Partition, q.nextSearchSeq, wal.DefaultReadBytes, func(o logread.Outcome) { x.onSearchRead(g, o) })
	}
}

// onSearchRead handles the result of reading a group's dead-letter topic.
func (x *deadLetterWriter) onSearchRead(g *groupDelivery, o logread.Outcome) {
	q := x.queueOf(g)
	q.searchReadInFlight = false
	x.operationsInFlight--
	switch {
	case o.Err == nil:
		x.finishAlreadyWritten(g, q, o.Records)
	case errors.Is(o.Err, wal.ErrNoMemory):
		q.retryAt = x.clock.leaseNow + noMemoryRetryDelay
	default:
		x.backOff(g, "the topic can't be read: "+o.Err.Error())
		x.log.Debug("searching for dead letters", slog.Uint64("from", uint64(q.nextSearchSeq)), slog.Any("err", o.Err))
	}
}

// finishAlreadyWritten moves the search past some records, and finishes the recovered messages whose dead letters they
// are.
func (x *deadLetterWriter) finishAlreadyWritten(g *groupDelivery, q *deadLetterQueue, data []byte) {
	var rec wal.Record
	for len(data) > 0 {
		data = data[wal.PeekRecord(data, &rec):]
		q.nextSearchSeq = max(q.nextSearchSeq, rec.Last()+1)
		key, ok := x.decodeLetterKey(q.targetPartition, &rec)
		if !ok {
			continue
		}
		rd := x.groups.reader(g.id, 0, key.partition)
		if rd == nil || rd.part.journal != x.journal || rd.part.topic != key.topic {
			continue
		}
		// A record at or before searchAfterSeq is from an earlier failure of the same message, before a reset.
		if l := rd.deadLetters[ledger.Sequence(key.seq)]; l != nil && l.needsSearch && rec.Sequence > l.searchAfterSeq {
			l.rd.cur.Drop(l.seq)
			x.finish(l, 0)
		}
	}
}

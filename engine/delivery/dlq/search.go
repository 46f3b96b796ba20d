package dlq

import (
	"errors"
	"log/slog"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// searchForWrittenLetters starts the next read of a search through the group's dead-letter topic, or ends the search if
// nothing is left to read. The search looks for dead letters that an earlier leader may have written. It begins after
// the lowest searchAfterSeq among them. The group writes no dead letter until the search ends. The loops must be
// paused.
func (x *Writer) searchForWrittenLetters(g *Group, q *deadLetterQueue) {
	p := q.targetPartition
	if q.nextSearchSeq == 0 {
		q.nextSearchSeq, q.lastSearchSeq = q.possiblyWrittenLetters[0].searchAfterSeq+1, p.Last
		for _, l := range q.possiblyWrittenLetters {
			q.nextSearchSeq = min(q.nextSearchSeq, l.searchAfterSeq+1)
		}
	}
	// Start no earlier than p.First, because dead letters that retention has removed cannot be found.
	switch q.nextSearchSeq = max(q.nextSearchSeq, p.First); {
	case q.nextSearchSeq > q.lastSearchSeq:
		for _, l := range q.possiblyWrittenLetters {
			l.needsSearch = false
		}
		q.possiblyWrittenLetters, q.nextSearchSeq = nil, 0
	default:
		q.searchReadInFlight = true
		x.operationsInFlight++
		x.cfg.Reads.Get(p.Partition, q.nextSearchSeq, wal.DefaultReadBytes,
			func(o logread.Outcome) { x.onSearchRead(g, o) })
	}
}

// onSearchRead handles the result of reading a group's dead-letter topic.
func (x *Writer) onSearchRead(g *Group, o logread.Outcome) {
	q := x.queueOf(g)
	q.searchReadInFlight = false
	x.operationsInFlight--
	switch {
	case o.Err == nil:
		x.finishAlreadyWritten(g, q, o.Records)
	case errors.Is(o.Err, wal.ErrNoMemory):
		q.retryAt = x.cfg.Clock.Now() + logread.NoMemoryRetryDelay
	default:
		x.backOff(g, "the topic can't be read: "+o.Err.Error())
		x.cfg.Logger.Debug("searching for dead letters",
			slog.Uint64("from", uint64(q.nextSearchSeq)), slog.Any("err", o.Err))
	}
}

// finishAlreadyWritten examines the dead-letter records in data and advances the search past them. If a record is the
// dead letter of a message that is being searched for, that message is finished without another write.
func (x *Writer) finishAlreadyWritten(g *Group, q *deadLetterQueue, data []byte) {
	var rec wal.Record
	for len(data) > 0 {
		data = data[wal.PeekRecord(data, &rec):]
		q.nextSearchSeq = max(q.nextSearchSeq, rec.Last()+1)
		key, ok := x.DecodeKey(q.targetPartition.Partition, &rec)
		if !ok {
			continue
		}
		source := x.cfg.Loop.Source(g.id, key.Partition)
		if source == nil || source.Partition.Stream.Topic != key.Topic {
			continue
		}
		// A record at or before searchAfterSeq is from an earlier failure of the same message, before a reset.
		if l := source.letters[ledger.Sequence(key.seq)]; l != nil && l.needsSearch && rec.Sequence > l.searchAfterSeq {
			l.source.Cursor.Drop(l.seq)
			x.finish(l, 0)
		}
	}
}

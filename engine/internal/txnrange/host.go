package txnrange

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// host implements kafkatxn.Host. The machine calls it under Service.mu. It passes the work to the journals' loops,
// which take that lock again to call back.
type host struct{ s *Service }

func (h host) Now() time.Duration {
	_, now, _ := h.s.clock.Read()
	return now
}

func (h host) WallMs() uint64 {
	_, _, wallMs := h.s.clock.Read()
	return wallMs
}

func (h host) AgingMs(kept time.Duration) uint64 {
	return h.s.clock.AgingMs(h.WallMs(), uint64(kept.Milliseconds()))
}

func (h host) AllowsV2() bool { return h.s.topics.FeatureLevel() >= feature.KafkaTransactionsV2.Level }

func (h host) Write(change kafkatxn.Write) {
	first, w := h.s.journals[0], &port.Write{Essential: true}
	addRows(&w.Changes, idTable, change.Rows)
	addRows(&w.Changes, offsetTable, change.Offsets)
	w.Done = func(refusal *port.Refusal) {
		h.s.withLock(func() {
			if refusal != nil {
				change.Stored(refusal)
				return
			}
			change.Stored(nil)
			if change.Ends != nil {
				h.Close(*change.Ends, change.Closed)
			}
		})
	}
	if change.Ends != nil && mutant.Is("kafka-tx-closed-early") {
		for _, j := range h.s.journals[1:] {
			j.ledger.Do(func() { j.closeRanges(*change.Ends, func() {}) })
		}
	}
	first.ledger.Do(func() {
		if change.Ends != nil {
			first.addClosing(w, *change.Ends)
		}
		propose(first.ledger, w)
	})
}

func addRows(c *ledger.Changes, table ledger.TableID, rows []kafkatxn.Row) {
	for _, r := range rows {
		if r.Value == nil {
			c.Delete(table, []byte(r.Key))
		} else {
			c.Put(table, []byte(r.Key), r.Value)
		}
	}
}

func (h host) Open(
	t kafkatxn.Txn, startedMs uint64, partitions []kafkatxn.Partition, done func([]kafkatxn.Range, error),
) {
	byJournal := make([][]kafkatxn.Partition, len(h.s.journals))
	listed := make(map[kafkatxn.Partition]bool, len(partitions))
	for _, id := range partitions {
		if i := h.s.place(id.Topic, id.Partition); !listed[id] {
			byJournal[i], listed[id] = append(byJournal[i], id), true
		}
	}
	var all []kafkatxn.Range
	var failure error
	waiting := 0
	finish := func(opened []kafkatxn.Range, err error) {
		h.s.withLock(func() {
			all, failure = append(all, opened...), cmp.Or(failure, err)
			if waiting--; waiting == 0 {
				done(all, failure)
			}
		})
	}
	for i, j := range h.s.journals {
		if len(byJournal[i]) > 0 || len(partitions) == 0 {
			waiting++
			j.ledger.Do(func() { j.openRanges(t, startedMs, byJournal[i], nil, finish) })
		}
	}
}

func (h host) Close(o kafkatxn.Outcome, done func()) {
	waiting := len(h.s.journals)
	finish := func() {
		h.s.withLock(func() {
			if waiting--; waiting == 0 {
				done()
			}
		})
	}
	for _, j := range h.s.journals {
		j.ledger.Do(func() { j.closeRanges(o, finish) })
	}
}

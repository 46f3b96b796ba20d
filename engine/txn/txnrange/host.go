package txnrange

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// machineHost implements kafkatxn.Host. The kafkatxn.Machine calls its methods with Service.mu held. They pass the work
// to the journals' delivery loops, which take that lock again before they call back into the machine.
type machineHost struct{ service *Service }

func (h machineHost) Now() time.Duration {
	_, now, _ := h.service.clock.Read()
	return now
}

func (h machineHost) WallMs() uint64 {
	_, _, wallMs := h.service.clock.Read()
	return wallMs
}

func (h machineHost) AgingMs(kept time.Duration) uint64 {
	return h.service.clock.AgeReferenceMs(h.WallMs(), uint64(kept.Milliseconds()))
}

func (h machineHost) Write(change kafkatxn.Write) {
	first, w := h.service.rangesByJournal[0], &port.Write{AllowOnFullDisk: true}
	addRows(&w.Changes, transactionalIDTable, change.IDRows)
	addRows(&w.Changes, kafkaOffsetsTable, change.Offsets)
	w.Done = func(refusal *port.Refusal) {
		h.service.withLock(func() {
			if refusal != nil {
				change.OnStored(refusal)
				return
			}
			change.OnStored(nil)
			if change.EndedTxn != nil {
				h.CloseRanges(*change.EndedTxn, change.OnRangesClosed)
			}
		})
	}
	if change.EndedTxn != nil && mutant.Is("kafka-tx-closed-early") {
		for _, j := range h.service.rangesByJournal[1:] {
			j.ledger.Do(func() { j.closeRanges(*change.EndedTxn, func() {}) })
		}
	}
	first.ledger.Do(func() {
		if change.EndedTxn != nil {
			first.addRangeClosings(w, *change.EndedTxn)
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

func (h machineHost) OpenRanges(
	t kafkatxn.Txn, startedMs uint64, partitions []kafkatxn.Partition, done func([]kafkatxn.Range, error),
) {
	byJournal := make([][]kafkatxn.Partition, len(h.service.rangesByJournal))
	listed := make(map[kafkatxn.Partition]bool, len(partitions))
	for _, id := range partitions {
		if i := h.service.journalOf(id.Topic, id.Partition); !listed[id] {
			byJournal[i], listed[id] = append(byJournal[i], id), true
		}
	}
	var all []kafkatxn.Range
	var failure error
	waiting := 0
	finish := func(opened []kafkatxn.Range, err error) {
		h.service.withLock(func() {
			all, failure = append(all, opened...), cmp.Or(failure, err)
			if waiting--; waiting == 0 {
				done(all, failure)
			}
		})
	}
	for i, j := range h.service.rangesByJournal {
		if len(byJournal[i]) > 0 || len(partitions) == 0 {
			waiting++
			j.ledger.Do(func() { j.openRanges(t, startedMs, byJournal[i], nil, finish) })
		}
	}
}

func (h machineHost) CloseRanges(o kafkatxn.Outcome, done func()) {
	waiting := len(h.service.rangesByJournal)
	finish := func() {
		h.service.withLock(func() {
			if waiting--; waiting == 0 {
				done()
			}
		})
	}
	for _, j := range h.service.rangesByJournal {
		j.ledger.Do(func() { j.closeRanges(o, finish) })
	}
}

package delivery

import (
	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// A group with order per key never sends a new message directly. The loop first reads the message's key and "admits"
// the message to the cursor (see ledger.Cursor.Admit). The cursor offers it once all earlier messages of that key are
// finished. No message is therefore sent before its key has been read, except for delayed messages, which are not
// ordered. After a change of leader, a member can still resume its lease on a message whose key has not been read yet.

const (
	// maxAdmittedPerCall bounds how many messages one call of admitMessages admits.
	maxAdmittedPerCall = 1024
	// admitBudgetBytes is charged to the turn's byte budget for each admitted message.
	admitBudgetBytes = 16
)

// orderingKeyReader reads the keys of messages for the cursors of one loop.
type orderingKeyReader struct {
	clock            *turnTime
	deliveryIDIssuer *deliveryIDIssuer
	expander         *logread.BatchExpander
	message          logread.Message
}

// keyHashOf returns the hash of the key that orders message seq of rec. Delayed messages and those without a key are
// unordered, and get ledger.NoKey.
func (k *orderingKeyReader) keyHashOf(p *partition, rec *wal.Record, seq ledger.Sequence) (ledger.KeyHash, error) {
	if rec.DelayMs > 0 {
		return ledger.NoKey, nil
	}
	err := k.expander.ReadMessage(&p.Partition, rec, wal.Sequence(seq), &k.message)
	if err != nil || len(k.message.Key) == 0 {
		return ledger.NoKey, err
	}
	return max(ledger.KeyHash(xxhash.Sum64(k.message.Key)), ledger.NoKey+1), nil
}

// admitMessages admits new messages to the cursor, beginning with the one in hit, and stops when enough of them are
// ready for delivery. The parameter want is the number needed. It returns how many it admitted, including those that
// must wait for their key. It stops before a delayed, redriven or filtered message, which sendFromPartition has to
// examine.
func (k *orderingKeyReader) admitMessages(rd *groupReader, hit *logread.Hit, want int) (n int, err error) {
	cur, rec, rest := rd.cur, hit.Record, hit.Data[hit.Size:]
	room := min(cur.AdmitRoom(), maxAdmittedPerCall)
	if f := rd.group.filter; f != nil {
		room = f.countConsecutive(rd.part, hit, wal.Sequence(cur.Next()), true, room, room)
	}
	for ; n < room && want > 0; n++ {
		if cur.Next() > ledgerSeq(rec.Last()) {
			if len(rest) == 0 {
				break
			}
			rest = rest[wal.PeekRecord(rest, &rec):]
			if isDelayedOrRedriven(&rec) || !rd.part.IsVisibleRecordAt(&rec, wal.Sequence(cur.Next())) {
				break
			}
		}
		key, err := k.keyHashOf(rd.part, &rec, cur.Next())
		if err != nil {
			return n, err
		}
		if cur.Admit(key, ledger.DeliveryID(k.deliveryIDIssuer.take(1)), k.clock.leaseNow) {
			want--
		}
	}
	return n, nil
}

// admitNewMessages admits messages from d.currentRecord on, until enough are deliverable to use the member's credit. It
// reports false if the partition cannot be read.
func (d *Loop) admitNewMessages(con *consumer, rd *groupReader, budget *int) bool {
	n, err := d.orderingKeyReader.admitMessages(rd, &d.currentRecord, int(con.credit.availableMessages))
	*budget -= n*admitBudgetBytes + d.batchExpander.TakeExpandedBytes()
	if err != nil && n == 0 {
		d.reportUnreadable(rd, wal.Sequence(rd.cur.Next()), err)
		return false
	}
	if ledger.WaitlistOf(rd.cur).HoldsBackAdmitted() {
		rd.ensureReads().prefetcher.KeepChunk(&d.currentRecord)
	}
	// Also make the due delayed messages deliverable. sendFromPartition does that when the cursor has nothing to send,
	// which may never happen while new messages keep being admitted.
	d.delayScheduler.adoptParcelsAndFireDue(rd)
	return true
}

// rereadOrderingKeys reads the keys of the messages that were unfinished when this node began to lead, since the ledger
// does not record keys. It returns stopNone when all are known.
func (d *Loop) rereadOrderingKeys(rd *groupReader, budget *int) stopReason {
	for seq, ok := rd.cur.Unread(); ok; seq, ok = rd.cur.Unread() {
		key, at := ledger.NoKey, wal.Sequence(seq)
		if *budget <= 0 {
			return stopTurnEnded
		}
		// Read the message only if it is still in the segments. A removed message needs no key: a delayed one is not
		// ordered, and any other is dropped instead of sent.
		kind := logread.Removed
		if !rd.part.InRemovedGap(at) && rd.part.NextStored(at) == at {
			kind, _ = rd.seek(seq, &d.currentRecord)
		}
		if kind == logread.NeedsLoad {
			return stopAwaitsDiskRead
		}
		if kind == logread.RecordFound {
			var err error
			if key, err = d.orderingKeyReader.keyHashOf(rd.part, &d.currentRecord.Record, seq); err != nil {
				d.reportUnreadable(rd, at, err)
				return stopAwaitsDiskRead
			}
		}
		rd.cur.Learn(seq, key, d.leaseNow)
		*budget -= admitBudgetBytes + d.batchExpander.TakeExpandedBytes()
	}
	return stopNone
}

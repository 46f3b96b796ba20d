package delivery

import (
	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// A group with order per key never sends a fresh message directly. The loop reads its key and admits it to the cursor
// (see ledger.Cursor.Admit), which offers it when no earlier message of that key is open. So no path can lease a
// message whose key was not read.

const (
	// admitRun is the most messages that are admitted in a row.
	admitRun = 1024
	// admitCost is what admitting a message takes of a turn, in bytes.
	admitCost = 16
)

// keyReader tells the cursors of one loop the keys of their messages.
type keyReader struct {
	clock    *turnTime
	ids      *deliveryIDs
	expander *logread.Expander
	message  logread.Message
}

// keyOf returns what orders message seq of rec. Delayed messages and those without a key have no order.
func (k *keyReader) keyOf(p *partition, rec *wal.Record, seq ledger.Sequence) (ledger.KeyHash, error) {
	if rec.DelayMs > 0 {
		return ledger.NoKey, nil
	}
	err := k.expander.Read(&p.Partition, rec, wal.Sequence(seq), &k.message)
	if err != nil || len(k.message.Key) == 0 {
		return ledger.NoKey, err
	}
	return max(ledger.KeyHash(xxhash.Sum64(k.message.Key)), ledger.NoKey+1), nil
}

// admit admits fresh messages, beginning with the one in hit, until want of them can be delivered. It returns their
// number, and stops before a record that sendFrom has to look at.
func (k *keyReader) admit(rd *reader, hit *logread.Hit, want int) (n int, err error) {
	cur, rec, rest := rd.cur, hit.Record, hit.Data[hit.Size:]
	room := min(cur.AdmitRoom(), admitRun)
	if f := rd.group.filter; f != nil {
		room = f.span(rd.part, hit, wal.Sequence(cur.Next()), true, room, room)
	}
	for ; n < room && want > 0; n++ {
		if cur.Next() > sequence(rec.Last()) {
			if len(rest) == 0 {
				break
			}
			rest = rest[wal.PeekRecord(rest, &rec):]
			if beginsRow(&rec) || !rd.part.Continues(&rec, wal.Sequence(cur.Next())) {
				break
			}
		}
		key, err := k.keyOf(rd.part, &rec, cur.Next())
		if err != nil {
			return n, err
		}
		if cur.Admit(key, ledger.DeliveryID(k.ids.take(1)), k.clock.now) {
			want--
		}
	}
	return n, nil
}

// admitFresh admits messages from d.hit on for a member. It reports false if the partition cannot be read.
func (d *Loop) admitFresh(con *consumer, rd *reader, budget *int) bool {
	n, err := d.keys.admit(rd, &d.hit, int(con.credit.count))
	*budget -= n*admitCost + d.expander.TakeWork()
	if err != nil && n == 0 {
		d.unreadable(rd, wal.Sequence(rd.cur.Next()), err)
		return false
	}
	if rd.cur.Behind() > 0 {
		rd.it.Keep(&d.hit)
	}
	d.delays.serve(rd) // Peek may never come up empty, which is when spans fire otherwise
	return true
}

// learnKeys reads the keys of the messages that were open when this node began to lead. It returns stopNone when all
// are known.
func (d *Loop) learnKeys(rd *reader, budget *int) stop {
	for seq, ok := rd.cur.Unread(); ok; seq, ok = rd.cur.Unread() {
		key, at := ledger.NoKey, wal.Sequence(seq)
		if *budget <= 0 {
			return stopTurn
		}
		kind := logread.Removed // such a message is delayed, or ends when the cursor offers it
		if !rd.part.Removed(at) && rd.part.NextStored(at) == at {
			kind, _ = rd.seek(seq, &d.hit)
		}
		if kind == logread.Pending {
			return stopReading
		}
		if kind == logread.Record {
			var err error
			if key, err = d.keys.keyOf(rd.part, &d.hit.Record, seq); err != nil {
				d.unreadable(rd, at, err)
				return stopReading
			}
		}
		rd.cur.Learn(seq, key, d.now)
		*budget -= admitCost + d.expander.TakeWork()
	}
	return stopNone
}

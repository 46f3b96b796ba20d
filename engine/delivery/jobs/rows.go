package jobs

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
)

const (
	// SweepInterval is the time between two sweeps of a table. It is multiplied by the number of times that the table
	// holds DefaultMaxIDs rows, so that a larger table costs no more CPU time.
	SweepInterval = time.Second
	// A sweep examines at most sweptRowsPerTurn rows in a turn, and deletes at most deletedRowsPerWrite in a write.
	sweptRowsPerTurn    = 1024
	deletedRowsPerWrite = 512
)

// rowLockingTable is a ledger.PackedTable with a lock for each row. The table shows only committed values, so a row
// that is being written may be about to change. A write therefore locks its rows until it ends, and a request that
// depends on a locked row waits.
type rowLockingTable struct {
	*ledger.PackedTable
	id         ledger.TableID
	lockedRows map[ledger.PackedKey]bool
}

func newRowLockingTable(tables Ledger, id ledger.TableID) rowLockingTable {
	return rowLockingTable{tables.Packed(id), id, make(map[ledger.PackedKey]bool)}
}

// rowWrite is a table write that locks the rows that it changes; see rowLockingTable.
type rowWrite struct {
	port.Write
	locks []rowLock
}

type rowLock struct {
	table *rowLockingTable
	key   ledger.PackedKey
}

// set locks a row and adds its new value to the write. A nil value deletes the row.
func (w *rowWrite) set(t *rowLockingTable, key ledger.PackedKey, value []byte) {
	t.lockedRows[key] = true
	w.locks = append(w.locks, rowLock{t, key})
	if value == nil {
		w.Changes.Delete(t.id, key[:])
	} else {
		w.Changes.Put(t.id, key[:], value)
	}
}

// propose starts the write. When the write has committed or was refused, its rows are unlocked and done is called. If
// the write is empty or is refused immediately, done is called before propose returns.
func (w *rowWrite) propose(tables Ledger, done func(*port.Refusal)) {
	w.Done = func(refusal *port.Refusal) {
		for _, l := range w.locks {
			delete(l.table.lockedRows, l.key)
		}
		done(refusal)
	}
	if len(w.locks) == 0 {
		done(nil)
	} else if refusal := tables.Propose(&w.Write); refusal != nil {
		w.Done(refusal)
	}
}

// expiredRowSweeper deletes the rows of a table that have expired or whose topic is deleted. It scans the whole table,
// a few rows per turn. It therefore needs no index of expiry times, which a new leader would have to rebuild.
type expiredRowSweeper struct {
	table     *rowLockingTable
	isExpired func(key *ledger.PackedKey, value []byte) bool
	ledger    Ledger
	topics    *port.RegistryHolder

	nextSweepAt        time.Duration
	remainingRowCount  int // the sweep has yet to examine the rows before this index
	deletionCandidates []ledger.PackedKey
	writeInFlight      bool
}

// tick examines the next rows of the table, and returns when to call it again, or 0.
func (x *expiredRowSweeper) tick(now time.Duration) time.Duration {
	switch {
	case x.writeInFlight || x.table.Len() == 0:
		return 0
	case x.remainingRowCount > 0:
	case now < x.nextSweepAt:
		return x.nextSweepAt
	default:
		x.remainingRowCount = x.table.Len()
	}
	x.nextSweepAt = now + SweepInterval*time.Duration(max(x.table.Len()/DefaultMaxIDs, 1))
	for n := min(x.remainingRowCount, sweptRowsPerTurn); n > 0 && len(x.deletionCandidates) < deletedRowsPerWrite; n-- {
		x.remainingRowCount--
		if key, value := x.table.At(x.remainingRowCount); x.isObsolete(key, value) {
			x.deletionCandidates = append(x.deletionCandidates, *key)
		}
	}
	if n := len(x.deletionCandidates); n == deletedRowsPerWrite || (n > 0 && x.remainingRowCount == 0) {
		x.deleteCandidates()
	}
	if x.remainingRowCount == 0 {
		return x.nextSweepAt
	}
	return max(now, 1)
}

func (x *expiredRowSweeper) isObsolete(key *ledger.PackedKey, value []byte) bool {
	id, incarnation := key.Topic()
	t, ok := x.topics.Registry().Topic(id)
	return !ok || t.Incarnation != incarnation || x.isExpired(key, value)
}

// deleteCandidates proposes the deletion of the candidate rows. It checks each row again, because a request may have
// rewritten the row since the sweep examined it. Only the sweeper deletes rows, so all candidates still exist.
func (x *expiredRowSweeper) deleteCandidates() {
	w := &rowWrite{Write: port.Write{AllowOnFullDisk: true}}
	for i := range x.deletionCandidates {
		if key := &x.deletionCandidates[i]; !x.table.lockedRows[*key] && x.isObsolete(key, x.table.Get(*key)) {
			w.set(x.table, *key, nil)
		}
	}
	x.deletionCandidates, x.writeInFlight = x.deletionCandidates[:0], true
	w.propose(x.ledger, func(refusal *port.Refusal) {
		x.writeInFlight = false
		if refusal != nil {
			x.remainingRowCount = 0 // the next sweep tries again
		}
	})
}

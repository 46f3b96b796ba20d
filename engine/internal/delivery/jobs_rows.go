package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
)

const (
	// rowSweepInterval is the time between two sweeps of a table.
	rowSweepInterval = time.Second
	// A sweep examines at most sweptRowsPerTurn rows in a turn, and deletes at most deletedRowsPerWrite in a write.
	sweptRowsPerTurn    = 1024
	deletedRowsPerWrite = 512
)

// lockedTable is a packed table with a lock for each row. A table shows only what is committed, so a write locks its
// rows until it ends, and nothing is decided by a locked row.
type lockedTable struct {
	*ledger.PackedTable
	id     ledger.TableID
	locked map[ledger.PackedKey]bool
}

func newLockedTable(book *ledger.Book, id ledger.TableID) lockedTable {
	return lockedTable{book.Packed(id), id, make(map[ledger.PackedKey]bool)}
}

// rowWrite is a write to locked tables.
type rowWrite struct {
	port.Write
	locks []rowLock
}

type rowLock struct {
	table *lockedTable
	key   ledger.PackedKey
}

// set locks a row and adds its new value to the write. A nil value deletes the row.
func (w *rowWrite) set(t *lockedTable, key ledger.PackedKey, value []byte) {
	t.locked[key] = true
	w.locks = append(w.locks, rowLock{t, key})
	if value == nil {
		w.Changes.Delete(t.id, key[:])
	} else {
		w.Changes.Put(t.id, key[:], value)
	}
}

// propose starts the write, and calls done once its rows are unlocked. That is at once if it is empty or refused.
func (w *rowWrite) propose(tables *tableWriter, done func(*port.Refusal)) {
	w.Done = func(refusal *port.Refusal) {
		for _, l := range w.locks {
			delete(l.table.locked, l.key)
		}
		done(refusal)
	}
	if len(w.locks) == 0 {
		done(nil)
	} else if refusal := tables.Propose(&w.Write); refusal != nil {
		w.Done(refusal)
	}
}

// rowSweeper deletes the rows of a table that have expired or whose topic is deleted. It walks the table in short
// steps, so it needs no index, and a new leader has nothing to rebuild.
type rowSweeper struct {
	table   *lockedTable
	expired func(key *ledger.PackedKey, value []byte) bool
	tables  *tableWriter
	topics  *port.Topics

	nextSweepAt time.Duration
	rowsLeft    int // the sweep has yet to examine the rows before this index
	candidates  []ledger.PackedKey
	writing     bool
}

// tick takes one step, and returns when the next is due, or 0.
func (x *rowSweeper) tick(now time.Duration) time.Duration {
	switch {
	case x.writing || x.table.Len() == 0:
		return 0
	case x.rowsLeft > 0:
	case now < x.nextSweepAt:
		return x.nextSweepAt
	default:
		x.rowsLeft = x.table.Len()
	}
	x.nextSweepAt = now + rowSweepInterval
	for n := min(x.rowsLeft, sweptRowsPerTurn); n > 0 && len(x.candidates) < deletedRowsPerWrite; n-- {
		x.rowsLeft--
		if key, value := x.table.At(x.rowsLeft); x.isObsolete(key, value) {
			x.candidates = append(x.candidates, *key)
		}
	}
	if n := len(x.candidates); n == deletedRowsPerWrite || (n > 0 && x.rowsLeft == 0) {
		x.deleteCandidates()
	}
	if x.rowsLeft == 0 {
		return x.nextSweepAt
	}
	return max(now, 1)
}

func (x *rowSweeper) isObsolete(key *ledger.PackedKey, value []byte) bool {
	id, incarnation := key.Topic()
	t, ok := x.topics.Registry().Topic(id)
	return !ok || t.Incarnation != incarnation || x.expired(key, value)
}

// deleteCandidates checks each candidate again, since it may have been renewed after it was examined. Nothing else
// deletes rows, so they all still exist.
func (x *rowSweeper) deleteCandidates() {
	w := &rowWrite{Write: port.Write{Essential: true}}
	for i := range x.candidates {
		if key := &x.candidates[i]; !x.table.locked[*key] && x.isObsolete(key, x.table.Get(*key)) {
			w.set(x.table, *key, nil)
		}
	}
	x.candidates, x.writing = x.candidates[:0], true
	w.propose(x.tables, func(refusal *port.Refusal) {
		x.writing = false
		if refusal != nil {
			x.rowsLeft = 0 // the next sweep tries again
		}
	})
}

package txnrange

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal/image"
)

// FenceRestoredBackup rewrites the ledger snapshots of a backup's journals so that no transaction continues after a
// restore. Every transactional id gets a new epoch, because its producer may be in a transaction that began after the
// backup. Open ranges are aborted unless their commit was already decided. The first leader after the restore sets the
// last sequence of each of those aborted ranges. A snapshot that needs no change is left as it is.
func FenceRestoredBackup(states []image.State) error {
	committed := make(map[kafkatxn.Txn]bool)
	for i := range states {
		snapshot := &states[i].Cursors
		book := ledger.NewBook(nil, nil)
		var changes ledger.Changes
		err := book.Load(snapshot.Data)
		if err == nil {
			err = fenceIDs(book, &changes, committed)
		}
		if err == nil {
			err = closeRanges(book, &changes, committed)
		}
		if err == nil && changes.Len() > 0 {
			if err = book.Apply(changes.Bytes(), 0, new(ledger.Effects)); err == nil {
				snapshot.Data = book.AppendSnapshot(nil, 0, 0)
			}
		}
		if err != nil {
			return fmt.Errorf("the ledger of shard %d: %w", i, err)
		}
	}
	return nil
}

// fenceIDs adds to changes a fenced record for every transactional id in book, which is a ledger's decoded state. It
// adds each id's last transaction to the set `committed` if that transaction has committed.
func fenceIDs(book *ledger.Book, changes *ledger.Changes, committed map[kafkatxn.Txn]bool) error {
	for key, value := range book.Table(transactionalIDTable).All() {
		fenced, last, err := kafkatxn.FenceRestoredID(value)
		if err != nil {
			return fmt.Errorf("transactional id %q: %w", key, err)
		}
		changes.Put(transactionalIDTable, []byte(key), fenced)
		if last != nil {
			committed[*last] = true
		}
	}
	return nil
}

// closeRanges adds to changes the end of every open range in book. It deletes the ranges of the transactions in the set
// `committed`, and marks the others as aborted.
func closeRanges(book *ledger.Book, changes *ledger.Changes, committed map[kafkatxn.Txn]bool) error {
	x := newIndex()
	for key, value := range book.Table(rangeTable).All() {
		x.apply(key, value)
		switch r := x.rows[key]; {
		case r == nil || r.aborted:
		case committed[r.txn]:
			changes.Delete(rangeTable, r.key())
		default:
			aborted := *r
			aborted.aborted = true
			changes.Put(rangeTable, r.key(), aborted.value())
		}
	}
	return x.decodeErr
}

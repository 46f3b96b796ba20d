package txnrange

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/wal"
)

// rangeIndex is an in-memory copy of a journal's rangeTable, indexed by partition and by transaction. Leaders and
// followers both maintain it.
type rangeIndex struct {
	rows            map[string]*rangeRow
	partitions      map[kafkatxn.Partition]*Partition
	openTxns        map[kafkatxn.Txn]*openTxn
	openByStartTime container.Heap[*openTxn]
	// abortedCount counts the aborted ranges that are not empty. rangeCountByTopic counts all ranges of each topic.
	abortedCount      int
	rangeCountByTopic map[uint16]int
	// decodeErr is set once a row could not be decoded.
	decodeErr error

	// Any goroutine may read these two. rangeCount is the number of ranges. oldestOpenStartMs is when the oldest open
	// transaction started, or 0 if none is open.
	rangeCount        atomic.Int64
	oldestOpenStartMs atomic.Uint64
}

// openTxn is a transaction's open ranges in one journal.
type openTxn struct {
	rows         []*rangeRow
	startedMs    uint64
	heapPosition int
}

func (t *openTxn) Before(o *openTxn) bool { return t.startedMs < o.startedMs }
func (t *openTxn) Moved(place int)        { t.heapPosition = place }

func newIndex() *rangeIndex {
	return &rangeIndex{
		rows: make(map[string]*rangeRow), partitions: make(map[kafkatxn.Partition]*Partition),
		openTxns: make(map[kafkatxn.Txn]*openTxn), rangeCountByTopic: make(map[uint16]int),
	}
}

// apply updates the index for a changed row; a nil value is a deletion. It returns the row's partition, or nil if the
// row is malformed.
func (x *rangeIndex) apply(key string, value []byte) *Partition {
	k := []byte(key)
	r, isRange := decodeRow(k, value)
	isFloor := len(k) == partitionKeyLen && (value == nil || len(value) == lowestReadableValueLen)
	var roots []pageRef
	isRoots := len(k) == rootsKeyLen && k[partitionKeyLen] == pageKind
	if isRoots {
		roots, isRoots = decodeRefs(value)
	}
	if !isRange && !isFloor && !isRoots && (value != nil || x.rows[key] == nil) {
		x.decodeErr = cmp.Or(x.decodeErr,
			fmt.Errorf("row %x of the table of Kafka transaction ranges is malformed", key))
		return nil
	}
	id := decodePartition(k)
	p := x.partitions[id]
	if p == nil {
		p = &Partition{ID: id}
		x.partitions[id] = p
	}
	x.abortedCount -= p.abortedCount
	if old := x.rows[key]; old != nil {
		delete(x.rows, key)
		x.remove(p, old)
	}
	switch {
	case isRange:
		x.rows[key] = &r
		x.add(p, &r)
	case isRoots:
		p.partitionPages = partitionPages{rootPages: roots}
	case isFloor && value == nil:
		p.LowestReadable = 0
	case isFloor:
		p.LowestReadable = wal.Sequence(binary.BigEndian.Uint64(value))
	}
	x.abortedCount += p.abortedCount
	if p.hasNoRows() {
		delete(x.partitions, id)
	}
	x.publishStats()
	return p
}

func (x *rangeIndex) add(p *Partition, r *rangeRow) {
	x.rangeCountByTopic[p.ID.Topic]++
	p.add(r)
	if r.aborted {
		return
	}
	t := x.openTxns[r.txn]
	if t == nil {
		t = &openTxn{startedMs: r.startedMs}
		x.openTxns[r.txn] = t
		x.openByStartTime.Push(t)
	}
	t.rows = append(t.rows, r)
}

func (x *rangeIndex) remove(p *Partition, r *rangeRow) {
	x.rangeCountByTopic[p.ID.Topic]--
	if x.rangeCountByTopic[p.ID.Topic] == 0 {
		delete(x.rangeCountByTopic, p.ID.Topic)
	}
	p.remove(r)
	if r.aborted {
		return
	}
	t := x.openTxns[r.txn]
	t.rows = removeRow(t.rows, r)
	if len(t.rows) == 0 {
		delete(x.openTxns, r.txn)
		x.openByStartTime.Remove(t.heapPosition - 1)
	}
}

func (x *rangeIndex) publishStats() {
	oldest := uint64(0)
	if len(x.openByStartTime) > 0 {
		oldest = x.openByStartTime[0].startedMs
	}
	x.oldestOpenStartMs.Store(oldest)
	x.rangeCount.Store(int64(len(x.rows)))
}

// openRowsOf returns a transaction's open ranges. The caller must not modify the slice.
func (x *rangeIndex) openRowsOf(t kafkatxn.Txn) []*rangeRow {
	if o := x.openTxns[t]; o != nil {
		return o.rows
	}
	return nil
}

// sortedPartitions returns the partitions in an order that is the same in every run.
func (x *rangeIndex) sortedPartitions() []*Partition {
	return slices.SortedFunc(maps.Values(x.partitions), func(p, q *Partition) int {
		a, b := p.ID, q.ID
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition),
			cmp.Compare(a.Incarnation, b.Incarnation))
	})
}

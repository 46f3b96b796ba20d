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

// index mirrors a journal's rangeTable by partition and by transaction, in every role of the node.
type index struct {
	rows       map[string]*row
	partitions map[kafkatxn.Partition]*Partition
	open       map[kafkatxn.Txn]*openTxn
	byAge      container.Heap[*openTxn]
	// abortedCount counts the aborted ranges that are not empty. rangesByTopic counts all ranges of each topic.
	abortedCount  int
	rangesByTopic map[uint16]int
	// err is set once a row could not be decoded.
	err error

	// Any goroutine may read these: the number of ranges, and the start of the oldest open one or 0.
	rangeCount atomic.Int64
	oldestMs   atomic.Uint64
}

// openTxn is a transaction's open ranges in one journal.
type openTxn struct {
	rows         []*row
	startedMs    uint64
	heapPosition int
}

func (t *openTxn) Before(o *openTxn) bool { return t.startedMs < o.startedMs }
func (t *openTxn) Moved(place int)        { t.heapPosition = place }

func newIndex() *index {
	return &index{
		rows: make(map[string]*row), partitions: make(map[kafkatxn.Partition]*Partition),
		open: make(map[kafkatxn.Txn]*openTxn), rangesByTopic: make(map[uint16]int),
	}
}

// apply updates the index for a changed row; a nil value is a deletion. It returns the row's partition, or nil if the
// row is malformed.
func (x *index) apply(key string, value []byte) *Partition {
	k := []byte(key)
	r, isRange := decodeRow(k, value)
	isFloor := len(k) == floorKeyLen && (value == nil || len(value) == floorValueLen)
	var roots []pageRef
	isRoots := len(k) == rootsKeyLen && k[floorKeyLen] == pageKind
	if isRoots {
		roots, isRoots = decodeRefs(value)
	}
	if !isRange && !isFloor && !isRoots && (value != nil || x.rows[key] == nil) {
		x.err = cmp.Or(x.err, fmt.Errorf("row %x of the table of Kafka transaction ranges is malformed", key))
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
		p.pages = pages{roots: roots}
	case isFloor && value == nil:
		p.Floor = 0
	case isFloor:
		p.Floor = wal.Sequence(binary.BigEndian.Uint64(value))
	}
	x.abortedCount += p.abortedCount
	if p.unused() {
		delete(x.partitions, id)
	}
	x.publishStats()
	return p
}

func (x *index) add(p *Partition, r *row) {
	x.rangesByTopic[p.ID.Topic]++
	p.add(r)
	if r.aborted {
		return
	}
	t := x.open[r.txn]
	if t == nil {
		t = &openTxn{startedMs: r.startedMs}
		x.open[r.txn] = t
		x.byAge.Push(t)
	}
	t.rows = append(t.rows, r)
}

func (x *index) remove(p *Partition, r *row) {
	x.rangesByTopic[p.ID.Topic]--
	if x.rangesByTopic[p.ID.Topic] == 0 {
		delete(x.rangesByTopic, p.ID.Topic)
	}
	p.remove(r)
	if r.aborted {
		return
	}
	t := x.open[r.txn]
	t.rows = removeRow(t.rows, r)
	if len(t.rows) == 0 {
		delete(x.open, r.txn)
		x.byAge.Remove(t.heapPosition - 1)
	}
}

func (x *index) publishStats() {
	oldest := uint64(0)
	if len(x.byAge) > 0 {
		oldest = x.byAge[0].startedMs
	}
	x.oldestMs.Store(oldest)
	x.rangeCount.Store(int64(len(x.rows)))
}

// openRows returns a transaction's open ranges. The caller only reads them.
func (x *index) openRows(t kafkatxn.Txn) []*row {
	if o := x.open[t]; o != nil {
		return o.rows
	}
	return nil
}

// sortedPartitions returns the partitions in an order that is the same in every run.
func (x *index) sortedPartitions() []*Partition {
	return slices.SortedFunc(maps.Values(x.partitions), func(p, q *Partition) int {
		a, b := p.ID, q.ID
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition),
			cmp.Compare(a.Incarnation, b.Incarnation))
	})
}

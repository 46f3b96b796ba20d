package share

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// locksPerPage is the number of consecutive offsets in a lockPage. It is small, so that a page with only one lock takes
// no more memory than the gateway accounts for one unacknowledged delivery.
const locksPerPage = 16

// recordPosition identifies a record within a topic. Its offset is never negative.
type recordPosition struct{ partition, offset int64 }

func (p recordPosition) pageStart() recordPosition {
	return recordPosition{p.partition, p.offset - p.offset%locksPerPage}
}

type recordLock struct {
	delivery workqueue.Delivery // nil if there is no lock
	deadline time.Duration      // measured from recordLocks.startedAt
}

type lockPage struct {
	start     recordPosition
	lockCount int
	locks     [locksPerPage]recordLock
}

// lockTable maps positions to locks. It keeps the locks of consecutive offsets in pages, because offsets mostly come in
// sequence and one map lookup then serves a whole page. The zero value is empty.
type lockTable struct {
	len          int
	pages        map[recordPosition]*lockPage // none is empty
	lastUsedPage *lockPage
}

func (t *lockTable) page(at recordPosition) *lockPage {
	if start := at.pageStart(); t.lastUsedPage == nil || t.lastUsedPage.start != start {
		t.lastUsedPage = t.pages[start]
	}
	return t.lastUsedPage
}

// get returns the locked delivery, or nil.
func (t *lockTable) get(at recordPosition) workqueue.Delivery {
	if p := t.page(at); p != nil {
		return p.locks[at.offset%locksPerPage].delivery
	}
	return nil
}

// put stores a lock. It returns the delivery of the lock that it has replaced, or nil.
func (t *lockTable) put(at recordPosition, k recordLock) (replaced workqueue.Delivery) {
	p := t.page(at)
	if p == nil {
		if t.pages == nil {
			t.pages = map[recordPosition]*lockPage{}
		}
		p = &lockPage{start: at.pageStart()}
		t.pages[p.start] = p
	}
	slot := &p.locks[at.offset%locksPerPage]
	if replaced, *slot = slot.delivery, k; replaced == nil {
		p.lockCount++
		t.len++
	}
	return replaced
}

// remove deletes a lock, which must exist. It may be called during an iteration with lockTable.all.
func (t *lockTable) remove(at recordPosition) {
	p := t.page(at)
	p.locks[at.offset%locksPerPage] = recordLock{}
	t.len--
	p.lockCount--
	if p.lockCount == 0 {
		delete(t.pages, p.start)
		t.lastUsedPage = nil
	}
}

func (t *lockTable) all() iter.Seq2[recordPosition, recordLock] {
	return func(yield func(recordPosition, recordLock) bool) {
		for start, p := range t.pages {
			for i, k := range &p.locks {
				if k.delivery != nil && !yield(recordPosition{start.partition, start.offset + int64(i)}, k) {
					return
				}
			}
		}
	}
}

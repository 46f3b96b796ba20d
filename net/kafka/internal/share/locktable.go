package share

import (
	"iter"
	"time"

	"github.com/mortarmq/mortarmq/internal/workqueue"
)

// pageLen is small enough that a lone lock's page fits in what the gateway charges for a receipt.
const pageLen = 16

// position has an offset that is not negative.
type position struct{ partition, offset int64 }

func (p position) pageStart() position { return position{p.partition, p.offset - p.offset%pageLen} }

type recordLock struct {
	delivery workqueue.Delivery // nil if there is no lock
	deadline time.Duration      // since locks.began
}

type lockPage struct {
	start position
	used  int
	locks [pageLen]recordLock
}

// lockTable maps positions to locks. Offsets mostly come in runs, so it hashes once per page. The zero value is empty.
type lockTable struct {
	len    int
	pages  map[position]*lockPage // none is empty
	recent *lockPage
}

func (t *lockTable) page(at position) *lockPage {
	if start := at.pageStart(); t.recent == nil || t.recent.start != start {
		t.recent = t.pages[start]
	}
	return t.recent
}

// get returns the locked delivery, or nil.
func (t *lockTable) get(at position) workqueue.Delivery {
	if p := t.page(at); p != nil {
		return p.locks[at.offset%pageLen].delivery
	}
	return nil
}

// put returns the delivery that it has replaced, or nil.
func (t *lockTable) put(at position, k recordLock) (replaced workqueue.Delivery) {
	p := t.page(at)
	if p == nil {
		if t.pages == nil {
			t.pages = map[position]*lockPage{}
		}
		p = &lockPage{start: at.pageStart()}
		t.pages[p.start] = p
	}
	slot := &p.locks[at.offset%pageLen]
	if replaced, *slot = slot.delivery, k; replaced == nil {
		p.used++
		t.len++
	}
	return replaced
}

// remove deletes a lock that exists. It may be called during all.
func (t *lockTable) remove(at position) {
	p := t.page(at)
	p.locks[at.offset%pageLen] = recordLock{}
	t.len--
	p.used--
	if p.used == 0 {
		delete(t.pages, p.start)
		t.recent = nil
	}
}

func (t *lockTable) all() iter.Seq2[position, recordLock] {
	return func(yield func(position, recordLock) bool) {
		for start, p := range t.pages {
			for i, k := range &p.locks {
				if k.delivery != nil && !yield(position{start.partition, start.offset + int64(i)}, k) {
					return
				}
			}
		}
	}
}

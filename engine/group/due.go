package group

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// when is when something is to be done about the notice of a partition.
func (p *part) when() time.Duration { return min(p.deadline, p.repeatAt) }

// partHeap is a binary heap of the parts with an unconfirmed notice, by the time at which something is to be done about it;
// of equal ones, the older notice first. A part knows its place.
type partHeap container.Heap[*part]

// set puts a part where its time belongs.
func (h *partHeap) set(p *part) {
	if heap := (*container.Heap[*part])(h); p.place == 0 {
		heap.Push(p)
	} else {
		heap.Fix(p.place - 1)
	}
}

func (h *partHeap) remove(p *part) { (*container.Heap[*part])(h).Remove(p.place - 1) }

func (p *part) Before(o *part) bool {
	return cmp.Or(cmp.Compare(p.when(), o.when()), cmp.Compare(p.notice.NoticeID, o.notice.NoticeID)) < 0
}

func (p *part) Moved(place int) { p.place = place }

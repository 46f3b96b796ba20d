package group

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// nextResendOrTimeout returns when the partition's notice must be resent or times out, whichever is first.
func (p *partitionState) nextResendOrTimeout() time.Duration {
	return min(p.pendingNotice.deadline, p.pendingNotice.resendAt)
}

// noticeHeap is a min-heap of the partitions with an unconfirmed notice, by nextResendOrTimeout and then by notice id.
// Each partition stores its position in pendingNotice.heapIndex.
type noticeHeap container.Heap[*partitionState]

// insertOrUpdate inserts p, or restores the heap order after its time has changed.
func (h *noticeHeap) insertOrUpdate(p *partitionState) {
	if heap := (*container.Heap[*partitionState])(h); p.pendingNotice.heapIndex == 0 {
		heap.Push(p)
	} else {
		heap.Fix(p.pendingNotice.heapIndex - 1)
	}
}

func (h *noticeHeap) remove(p *partitionState) {
	(*container.Heap[*partitionState])(h).Remove(p.pendingNotice.heapIndex - 1)
}

func (p *partitionState) Before(o *partitionState) bool {
	return cmp.Or(cmp.Compare(p.nextResendOrTimeout(), o.nextResendOrTimeout()),
		cmp.Compare(p.pendingNotice.NoticeID, o.pendingNotice.NoticeID)) < 0
}

func (p *partitionState) Moved(index int) { p.pendingNotice.heapIndex = index }

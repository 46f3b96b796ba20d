package client

import "slices"

// activePartitions lists the partitions that a member's tick must visit: those that got a message or a REVOKE, until a
// tick finds them idle. A tick holds the member's lock, so visiting thousands of idle partitions would delay deliveries
// by milliseconds. The member's lock guards it.
type activePartitions struct{ list []*assignedPartition }

func (a *activePartitions) add(part *assignedPartition) {
	if !part.inActiveList {
		part.inActiveList = true
		a.list = append(a.list, part)
	}
}

// removeIdle forgets the partitions that need no further tick.
func (a *activePartitions) removeIdle() {
	a.list = slices.DeleteFunc(a.list, func(part *assignedPartition) bool {
		part.inActiveList = !part.isIdle()
		return !part.inActiveList
	})
}

// isIdle reports whether the partition has no REVOKE to confirm and no message, not even one whose delivery has ended
// while a worker holds it.
func (part *assignedPartition) isIdle() bool {
	inUse := func(l *messageLane) bool { return l.busy || l.queue.Len() > 0 }
	return part.unfinishedHead == nil && part.pendingRevoke == nil && !slices.ContainsFunc(part.lanes, inUse)
}

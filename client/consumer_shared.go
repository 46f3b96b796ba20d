package client

import (
	"errors"

	"github.com/mortarmq/mortarmq/protocol"
)

// Shared reports whether the consumer's group is a shared one (GroupOptions.Shared). Its members take single messages from all partitions, so
// there is no order, and ConsumerOptions.ParallelKeys has no effect. OnAssign is called before the first message of each partition and OnRevoke
// when the membership ends; neither implies that other members are kept out.
func (k *Consumer) Shared() bool {
	if k.spread != nil {
		return k.spread.any((*Consumer).Shared)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.shared
}

// becomeShared reports whether the refusal of a SUB says that the group is shared, and prepares to subscribe again. A consumer that has joined
// before keeps its kind: its group was replaced by another.
func (k *Consumer) becomeShared(refusal error) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.shared || k.hasJoined() || !errors.Is(refusal, protocol.CodeSharedGroup) {
		return false
	}
	k.shared, k.lanes, k.seat = true, 1, newSeat(k)
	return true
}

// In a shared group every message of a partition waits in its first lane, which is never busy. A process that takes some gets a spare lane
// for the time that it works on them, so any free process can take the next message.

// takeLimit returns how many of the n messages that a process has room for it may take at once.
func (k *Consumer) takeLimit(n int) int {
	if k.shared && k.opts.Concurrency > 1 {
		return 1
	}
	return n
}

// spareLane returns a lane of the partition that no process has.
func (part *assigned) spareLane() *lane {
	if n := len(part.spare); n > 0 {
		l := part.spare[n-1]
		part.spare = part.spare[:n-1]
		return l
	}
	l := &lane{part: part}
	part.lanes = append(part.lanes, l)
	return l
}

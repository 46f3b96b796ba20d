package ledger

import "time"

// Obstacle is what keeps a cursor from offering a message.
type Obstacle uint8

// The obstacles.
const (
	ObstacleNone       Obstacle = iota // a message is ready for a consumer
	ObstacleKey                        // messages wait for an earlier one of their key
	ObstacleDeadLetter                 // a message is out of attempts, and its dead letter is not stored yet
	ObstacleRoom                       // too many messages are open
	ObstacleDelay                      // delayed messages hold back later ones
	ObstacleRetry                      // no retry is due yet
	ObstacleLease                      // everything that can be delivered is in flight
)

// FindObstacle returns what a cursor with unfinished messages is waiting for. It also returns the message that causes
// the wait, or 0. The argument known is a hint that can save a search: pass the message that an earlier call returned
// with ObstacleKey, or 0. A call can cost a pass over the open messages.
func FindObstacle(c *Cursor, now time.Duration, known Sequence) (Obstacle, Sequence) {
	w := &c.openSet
	fresh := w.nextFresh <= c.lastCommittedSeq
	// Report no obstacle if some keys are unknown, because the delivery loop reads those keys as soon as a consumer
	// asks for messages.
	if _, unread := c.keyOrder.advanceToUnknownKey(); unread {
		return ObstacleNone, 0
	}
	switch {
	case c.delayedSpans.holdsOldestOfOrderedGroup():
		return ObstacleDelay, 0
	case c.openSet.opts.Ordered && w.openCount > 0:
		e := w.entryAt(w.head)
		return obstacleOf(w, e, now), e.seq
	case fresh && !c.openLimitHit && !c.deferLimitHit && !c.keyOrder.blocksNewMessages():
		return ObstacleNone, 0
	}
	first, failedKey := scanObstacles(c, now)
	switch {
	case first[ObstacleNone] != 0:
		return ObstacleNone, 0
	case first[ObstacleDeadLetter] != 0 && first[ObstacleLease] == 0 && first[ObstacleRetry] == 0:
		return ObstacleDeadLetter, first[ObstacleDeadLetter]
	case fresh && c.keyOrder.blocksNewMessages():
		if !c.keyOrder.blocksLaterMessages(known) {
			known = c.keyOrder.oldestOfLongestChain()
		}
		return ObstacleKey, known
	case fresh && c.openLimitHit:
		return ObstacleRoom, 0
	case fresh:
		return ObstacleDelay, 0
	case failedKey != 0:
		return ObstacleKey, failedKey
	case first[ObstacleRetry] != 0:
		return ObstacleRetry, first[ObstacleRetry]
	case first[ObstacleLease] != 0:
		return ObstacleLease, first[ObstacleLease]
	}
	return ObstacleNone, 0
}

// obstacleOf returns what one open message waits for.
func obstacleOf(w *openSet, e *openMessage, now time.Duration) Obstacle {
	if e.state.awaitsDueTime() && w.clock.dueTime(e) <= now {
		return ObstacleNone
	}
	switch e.state {
	case waiting, failing:
		return ObstacleRetry
	case deferred, addingToSpan:
		return ObstacleDelay
	case keyBlocked:
		return ObstacleKey
	case exhausted, preparingDeadLetter, awaitingDeadLetter, droppingDeadLettered:
		return ObstacleDeadLetter
	default:
		return ObstacleLease
	}
}

// scanObstacles returns the oldest open message for each kind of obstacle. It also returns the oldest failed message
// that blocks later messages of its key. The scan stops at the first message that is ready for delivery.
func scanObstacles(c *Cursor, now time.Duration) (first [ObstacleLease + 1]Sequence, failedKey Sequence) {
	w := &c.openSet
	for pos, end := w.head, w.ringEndPos(); pos != end && first[ObstacleNone] == 0; pos++ {
		e := w.ringEntry(pos)
		if e.state == done || e.state == keyBlocked {
			continue
		}
		if o := obstacleOf(w, e, now); first[o] == 0 {
			first[o] = e.seq
		}
		if failedKey == 0 && e.failedAttempts > 0 && c.Behind() > 0 && c.keyOrder.blocksLaterMessages(e.seq) {
			failedKey = e.seq
		}
	}
	if first[ObstacleLease] == 0 && w.trailingRanges.messageCount > 0 { // these are all in flight
		first[ObstacleLease] = w.trailingRanges.firstSeq
	}
	return first, failedKey
}

// blocksLaterMessages reports whether seq is the oldest of several open messages of its key.
func (k *keyChains) blocksLaterMessages(seq Sequence) bool {
	l := k.links[seq]
	return l.prev == 0 && l.next != 0
}

// oldestOfLongestChain returns the oldest message of the key that has the most open ones.
func (k *keyChains) oldestOfLongestChain() (head Sequence) {
	most := 0
	for pos, end := k.openSet.head, k.openSet.ringEndPos(); pos != end; pos++ {
		e := k.openSet.ringEntry(pos)
		if e.state == done || e.state == keyBlocked || !k.blocksLaterMessages(e.seq) {
			continue
		}
		n := 0
		for seq := e.seq; seq != 0; seq = k.links[seq].next {
			n++
		}
		if n > most {
			head, most = e.seq, n
		}
	}
	return head
}

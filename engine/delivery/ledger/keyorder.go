package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// With Options.ByKey, a message is delivered only after a committed record has finished every earlier message with the
// same key. The ledger does not read messages, so the delivery loop supplies their keys through two methods:
//
//	Admit  opens a fresh message without delivering it. The message is then either due at once or keyBlocked.
//	Learn  supplies the key of a message that Restore found open. Until then that message is keyBlocked too.
//
// Keys are never persisted. An admitted message gets a placeholder DELIVER, so the records and snapshots are the same
// as for any work queue.

// MaxBehind is how many messages of a partition may wait for an earlier message of their key. At this limit, the cursor
// opens no more fresh messages.
const MaxBehind = 1 << 14

// KeyHash identifies a message's key. Keys with the same hash are ordered as one key.
type KeyHash uint64

// NoKey marks a message that is exempt from ordering.
const NoKey KeyHash = 0

// keyChains enforces order per key. For each key, it keeps a "chain": a doubly linked list of the key's open messages,
// in sequence order.
type keyChains struct {
	openSet        *openSet
	retries        *retryQueues
	newestSeqByKey map[KeyHash]Sequence
	links          map[Sequence]keyLink
	// The keys of the open messages in [unknownKeysFrom, unknownKeysEnd) are not known yet.
	unknownKeysFrom, unknownKeysEnd Sequence
}

// keyLink is a message's place in the linked list of the open messages that have its key. prev and next are 0 if there
// is no such neighbour.
type keyLink struct {
	key        KeyHash
	prev, next Sequence
}

// appendToChain adds seq to the end of its key's list of open messages. It reports whether seq is first in that list,
// and so has no earlier message to wait for.
func (k *keyChains) appendToChain(seq Sequence, key KeyHash) (first bool) {
	if key == NoKey {
		return true
	}
	if k.links == nil {
		k.newestSeqByKey, k.links = make(map[KeyHash]Sequence), make(map[Sequence]keyLink)
	}
	prev := k.newestSeqByKey[key]
	if prev != 0 {
		before := k.links[prev]
		before.next = seq
		k.links[prev] = before
	}
	k.newestSeqByKey[key], k.links[seq] = seq, keyLink{key: key, prev: prev}
	return prev == 0
}

// removeFromChain removes seq from its key's list of open messages. If seq was first in that list, it returns the
// message that is first now. Otherwise it returns 0.
func (k *keyChains) removeFromChain(seq Sequence) (first Sequence) {
	l, ok := k.links[seq]
	if !ok {
		return 0
	}
	delete(k.links, seq)
	switch {
	case l.next != 0:
		after := k.links[l.next]
		after.prev = l.prev
		k.links[l.next] = after
	case l.prev != 0:
		k.newestSeqByKey[l.key] = l.prev
	default:
		delete(k.newestSeqByKey, l.key)
	}
	if l.prev == 0 {
		return l.next
	}
	before := k.links[l.prev]
	before.next = l.next
	k.links[l.prev] = before
	return 0
}

// AdmitRoom returns how many times in a row Admit may be called. Call it after Peek has returned a message that is not
// open yet.
func (c *Cursor) AdmitRoom() int {
	return min(c.openSet.openableFreshCount(c.lastCommittedSeq), MaxBehind-int(c.openSet.countByState[keyBlocked]))
}

// Admit opens the cursor's next message in a group with order per key, without delivering it. key is the hash of that
// message's key. Admit reports whether the message can be delivered now, which is the case unless an earlier message
// with the same key is unfinished.
func (c *Cursor) Admit(key KeyHash, delivery DeliveryID, now time.Duration) (free bool) {
	if c.keyOrder == nil {
		c.keyOrder = &keyChains{openSet: &c.openSet, retries: &c.retries}
	}
	c.openSet.openWithoutDelivering(c.ensureEventQueue(), keyBlocked, 1, delivery)
	return c.keyOrder.appendToChain(c.openSet.nextFresh-1, key) && c.keyOrder.tryUnblock(c.openSet.tail-1, now)
}

// tryUnblock makes the message at pos deliverable if it is keyBlocked, and reports whether it was keyBlocked. The
// message is queued after the retries that became due earlier.
func (k *keyChains) tryUnblock(pos uint64, now time.Duration) bool {
	e := k.openSet.entryAt(pos)
	if e.state != keyBlocked {
		return false
	}
	e.dueAt = max(e.dueAt, now&^(deadlineQuantum-1))
	k.retries.enqueue(pos)
	return true
}

// finishAndUnblockNext removes the finished message seq from its key's list of open messages. If seq was first in that
// list, the next message of the key becomes deliverable.
func (k *keyChains) finishAndUnblockNext(seq Sequence, now time.Duration) {
	if pos, ok := k.openSet.find(k.removeFromChain(seq)); ok {
		k.tryUnblock(pos, now)
	}
}

// blockUntilKeysKnown starts order per key for open messages. Keys are not persisted, so it blocks the waiting
// messages of w until Cursor.Learn has supplied their keys. It returns nil if no keys are needed.
func blockUntilKeysKnown(w *openSet, r *retryQueues) *keyChains {
	if !w.opts.ByKey || w.openCount == 0 || mutant.Is("keys-not-rebuilt") {
		return nil
	}
	for pos := w.head; pos != w.tail; pos++ {
		if w.entryAt(pos).state == waiting {
			w.setState(pos, keyBlocked)
		}
	}
	r.waitingHeap = r.waitingHeap[:0]
	return &keyChains{openSet: w, retries: r, unknownKeysFrom: w.oldestUnfinishedSeq(), unknownKeysEnd: w.nextFresh}
}

// BeginKeyOrder prepares a cursor whose group may just have gained order per key. Its open messages were sent without
// regard to their keys, so they wait until those are read, as after a restart. Those in flight stay so.
func BeginKeyOrder(c *Cursor) { c.keyOrder = blockUntilKeysKnown(&c.openSet, &c.retries) }

// Unread returns the oldest open message whose key the cursor does not know, as happens after a restart. The delivery
// loop must read that message and pass its key to Learn. Messages that are being dead-lettered need their key too.
// Deferred messages do not, because they are exempt from ordering.
func (c *Cursor) Unread() (seq Sequence, ok bool) { return c.keyOrder.advanceToUnknownKey() }

// advanceToUnknownKey implements Unread, and advances unknownKeysFrom to its result. k may be nil.
func (k *keyChains) advanceToUnknownKey() (seq Sequence, ok bool) {
	if k == nil || k.unknownKeysFrom >= k.unknownKeysEnd {
		return 0, false
	}
	for pos, _ := k.openSet.find(k.unknownKeysFrom); pos != k.openSet.tail && k.openSet.entryAt(pos).seq < k.unknownKeysEnd; pos++ {
		if e := k.openSet.entryAt(pos); e.state != done && e.state != deferred {
			k.unknownKeysFrom = e.seq
			return e.seq, true
		}
	}
	k.unknownKeysFrom = k.unknownKeysEnd
	return 0, false
}

// Learn supplies the key of the message that Unread has just returned.
func (c *Cursor) Learn(seq Sequence, key KeyHash, now time.Duration) {
	if c.keyOrder.learnKey(seq, key, now) {
		c.book.rearmTimers(c, now)
	}
}

// learnKey records the key of seq, which was unknown until now. It reports whether seq thereby became deliverable.
func (k *keyChains) learnKey(seq Sequence, key KeyHash, now time.Duration) bool {
	k.unknownKeysFrom = seq + 1
	pos, _ := k.openSet.find(seq)
	return k.appendToChain(seq, key) && k.tryUnblock(pos, now)
}

// blocksNewMessages reports whether fresh messages must wait, because keys are unknown or too many messages are
// keyBlocked. k may be nil.
func (k *keyChains) blocksNewMessages() bool {
	if k == nil {
		return false
	}
	_, unread := k.advanceToUnknownKey()
	return unread || k.openSet.countByState[keyBlocked] >= MaxBehind ||
		(k.openSet.countByState[keyBlocked] > 0 && mutant.Is("key-blocks-partition"))
}

// Behind returns how many messages wait for an earlier one of their key.
func (c *Cursor) Behind() int { return int(c.openSet.countByState[keyBlocked]) }

// Waiting returns how many messages wait only for a consumer or for the time of their retry.
func (c *Cursor) Waiting() int { return int(c.openSet.countByState[waiting]) }

// FreeRun is for groups with order per key. It counts the consecutive open messages, starting at seq, that TakeRun may
// deliver in one call. Peek must have just returned seq. The count is capped at limit, but is never less than 1. If it
// is more than 1, all those messages are on their first attempt.
func (c *Cursor) FreeRun(seq Sequence, limit int) (n int) {
	for pos, _ := c.openSet.find(seq); pos != c.openSet.tail && n < limit; pos, n = pos+1, n+1 {
		if e := c.openSet.entryAt(pos); e.seq != seq+Sequence(n) || e.state != waiting || e.failedAttempts > 0 || e.delayMs > 0 {
			break
		}
	}
	return max(n, 1)
}

// leaseUnblockedMessages leases n consecutive messages that Cursor.FreeRun has found deliverable, and queues their
// DELIVER item. It sets no timers. The caller must therefore deliver one more message with Cursor.Take, which sets
// them.
func (r *retryQueues) leaseUnblockedMessages(
	q *eventQueue, first Sequence, n int, delivery DeliveryID, until time.Duration,
) {
	pos, _ := r.openSet.find(first)
	for i := range uint64(n) {
		e := r.openSet.entryAt(pos + i)
		if len(r.waitingHeap) > 0 && r.waitingHeap[0].seq == e.seq {
			r.waitingHeap.Pop()
		}
		e.deliveryID, e.dueAt = delivery+DeliveryID(i), until
		r.openSet.setState(pos+i, leased)
		r.openSet.setLeaseHolder(pos+i, r.openSet.owner.Member)
		q.addDeliver(e.seq, e.deliveryID, r.openSet.owner)
	}
}

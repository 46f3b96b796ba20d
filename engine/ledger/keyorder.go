package ledger

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// With Options.ByKey, a message is delivered only when every earlier message with its key is finished and that is
// committed. The host tells the keys:
//
//	Admit  opens a fresh message without delivering it. It waits like a retry that is due, or is behind another.
//	Learn  names the key of a message that Restore found open. Until then that message is behind as well.
//
// Keys are never recorded. In the ledger an admitted message is delivered to nobody, so the records and snapshots are
// those of any shared group.

// MaxBehind is how many messages of a partition may wait for an earlier one of their key. At the bound fresh ones wait.
const MaxBehind = 1 << 14

// KeyHash stands for a message's key. Keys with the same hash share one order.
type KeyHash uint64

// NoKey marks a message that has no order.
const NoKey KeyHash = 0

// keyChains links the open messages of each key in the order of their sequences.
type keyChains struct {
	win     *openSet
	retries *retries
	last    map[KeyHash]Sequence
	links   map[Sequence]keyLink
	// The keys of the open messages from unread up to, but excluding, unreadEnd are unknown.
	unread, unreadEnd Sequence
}

// keyLink is a message's place in its chain. A neighbour is 0 if there is none.
type keyLink struct {
	key        KeyHash
	prev, next Sequence
}

// join adds a message, which is the newest of its key, and reports whether it is also the oldest.
func (k *keyChains) join(seq Sequence, key KeyHash) (first bool) {
	if key == NoKey {
		return true
	}
	if k.links == nil {
		k.last, k.links = make(map[KeyHash]Sequence), make(map[Sequence]keyLink)
	}
	prev := k.last[key]
	if prev != 0 {
		before := k.links[prev]
		before.next = seq
		k.links[prev] = before
	}
	k.last[key], k.links[seq] = seq, keyLink{key: key, prev: prev}
	return prev == 0
}

// leave removes a message. It returns the one that has thereby become the oldest of its key, or 0.
func (k *keyChains) leave(seq Sequence) (first Sequence) {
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
		k.last[l.key] = l.prev
	default:
		delete(k.last, l.key)
	}
	if l.prev == 0 {
		return l.next
	}
	before := k.links[l.prev]
	before.next = l.next
	k.links[l.prev] = before
	return 0
}

// AdmitRoom returns how many fresh messages Admit may take in a row, after Peek has returned the first of them.
func (c *Cursor) AdmitRoom() int {
	return min(c.win.roomInRow(c.last), MaxBehind-int(c.win.counts[behind]))
}

// Admit opens the next fresh message, under a delivery id that nobody gets, and reports whether Peek may return it.
func (c *Cursor) Admit(key KeyHash, delivery DeliveryID, now time.Duration) (free bool) {
	if c.keys == nil {
		c.keys = &keyChains{win: &c.win, retries: &c.retries}
	}
	c.win.addUnsent(c.events(), behind, 1, delivery)
	return c.keys.join(c.win.next-1, key) && c.keys.free(c.win.tail-1, now)
}

// free offers the message at pos if it was behind, and reports that. It comes after the retries that were due before.
func (k *keyChains) free(pos uint64, now time.Duration) bool {
	e := k.win.at(pos)
	if e.state != behind {
		return false
	}
	e.at = max(e.at, now&^(quantum-1))
	k.retries.await(pos)
	return true
}

// finish takes a message out of its key's order, and offers the next one if its turn has come.
func (k *keyChains) finish(seq Sequence, now time.Duration) {
	if pos, ok := k.win.find(k.leave(seq)); ok {
		k.free(pos, now)
	}
}

// unreadKeys holds back the waiting messages of a restored window until their keys are known. It returns nil if no keys
// are needed.
func unreadKeys(w *openSet, r *retries) *keyChains {
	if !w.opts.ByKey || w.live == 0 || mutant.Is("keys-not-rebuilt") {
		return nil
	}
	for pos := w.head; pos != w.tail; pos++ {
		if w.at(pos).state == waiting {
			w.set(pos, behind)
		}
	}
	r.failed = r.failed[:0]
	return &keyChains{win: w, retries: r, unread: w.oldest(), unreadEnd: w.next}
}

// Unread returns the oldest open message whose key the host has yet to tell with Learn. Messages on their way to the
// dead letters are among them; deferred ones are not, since they have no order.
func (c *Cursor) Unread() (seq Sequence, ok bool) { return c.keys.firstUnread() }

// firstUnread implements Unread. k may be nil.
func (k *keyChains) firstUnread() (seq Sequence, ok bool) {
	if k == nil || k.unread >= k.unreadEnd {
		return 0, false
	}
	for pos, _ := k.win.find(k.unread); pos != k.win.tail && k.win.at(pos).seq < k.unreadEnd; pos++ {
		if e := k.win.at(pos); e.state != done && e.state != deferred {
			k.unread = e.seq
			return e.seq, true
		}
	}
	k.unread = k.unreadEnd
	return 0, false
}

// Learn tells the key of the message that Unread has just returned.
func (c *Cursor) Learn(seq Sequence, key KeyHash, now time.Duration) {
	if c.keys.learn(seq, key, now) {
		c.book.rearm(c, now)
	}
}

// learn chains an unread message, and reports whether that freed it.
func (k *keyChains) learn(seq Sequence, key KeyHash, now time.Duration) bool {
	k.unread = seq + 1
	pos, _ := k.win.find(seq)
	return k.join(seq, key) && k.free(pos, now)
}

// holdsFresh reports whether fresh messages must wait, because keys are unknown or too many messages are behind.
func (k *keyChains) holdsFresh() bool {
	if k == nil {
		return false
	}
	_, unread := k.firstUnread()
	return unread || k.win.counts[behind] >= MaxBehind || k.win.counts[behind] > 0 && mutant.Is("key-blocks-partition")
}

// Behind returns how many messages wait for an earlier one of their key.
func (c *Cursor) Behind() int { return int(c.win.counts[behind]) }

// Waiting returns how many messages wait only for a consumer or for the time of their retry.
func (c *Cursor) Waiting() int { return int(c.win.counts[waiting]) }

// FreeRun returns how many admitted messages, up to limit, TakeRun may take from seq on, which Peek has just returned.
// They are all on their first attempt.
func (c *Cursor) FreeRun(seq Sequence, limit int) (n int) {
	for pos, _ := c.win.find(seq); pos != c.win.tail && n < limit; pos, n = pos+1, n+1 {
		if e := c.win.at(pos); e.seq != seq+Sequence(n) || e.state != waiting || e.failures > 0 || e.delayMs > 0 {
			break
		}
	}
	return max(n, 1)
}

// takeFree leases n messages of a FreeRun. A Take must follow, which sets the timers.
func (r *retries) takeFree(q *queue, first Sequence, n int, delivery DeliveryID, until time.Duration) {
	pos, _ := r.win.find(first)
	for i := range uint64(n) {
		e := r.win.at(pos + i)
		if len(r.failed) > 0 && r.failed[0].seq == e.seq {
			r.failed.Pop()
		}
		e.delivery, e.at = delivery+DeliveryID(i), until
		r.win.set(pos+i, leased)
		r.win.hold(pos+i, r.win.owner.Member)
		q.deliver(e.seq, e.delivery, r.win.owner)
	}
}

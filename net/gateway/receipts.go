package gateway

import (
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// Delivery is the part of *client.Message that a receipt needs.
type Delivery interface {
	DropContent()
	Progress() error
	NackWith(client.NackOptions) error
}

// ReceiptCounters sum over a listener's receipt tables.
type ReceiptCounters struct {
	Held    atomic.Int64
	Expired atomic.Uint64
}

// Drain waits while consumers keep finishing their messages, at most until ctx ends. A node that stops calls it after
// its last delivery, because only receipts of ordered or limited queues outlast the node.
func (n *ReceiptCounters) Drain(ctx context.Context) {
	const poll, stallTimeout = 10 * time.Millisecond, time.Second
	for held, since := n.Held.Load(), time.Now(); held > 0 && time.Since(since) < stallTimeout && ctx.Err() == nil; {
		time.Sleep(poll)
		if now := n.Held.Load(); now < held {
			held, since = now, time.Now()
		}
	}
}

// Receipts holds one consumer's unacknowledged deliveries by handle. The Go client renews their leases, so the caller's
// deadlines are kept here. A receipt that expires uses an attempt, so a message that kills its worker is dead-lettered.
type Receipts[M Delivery] struct {
	prefix   string
	expired  client.NackOptions
	account  *Account
	counters *ReceiptCounters

	mu       sync.Mutex
	byHandle map[string]*receipt[M] // nil after Close
}

type receipt[M any] struct {
	message  M
	batch    string
	deadline time.Time
	expiry   *time.Timer
}

// NewReceipts returns a table whose handles start with prefix. expired is the NACK for an expired receipt, which is
// retried at once.
func NewReceipts[M Delivery](prefix string, expired client.NackOptions, a *Account, n *ReceiptCounters) *Receipts[M] {
	expired.Reason = protocol.NackRetryNow
	return &Receipts[M]{prefix: prefix, expired: expired, account: a, counters: n, byHandle: map[string]*receipt[M]{}}
}

// Len returns the number of receipts.
func (t *Receipts[M]) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byHandle)
}

// Issue returns the handle of a receipt that expires after d. batch labels it for TakeAll. After Close or Detach it
// returns "". The message then returns to its group, and must not be handed out.
//
// The message must come from Account.Admit, and loses its content.
func (t *Receipts[M]) Issue(m M, d time.Duration, batch string) string {
	m.DropContent()
	handle := t.prefix + rand.Text() + positionSuffix(m)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byHandle == nil {
		return ""
	}
	t.byHandle[handle] = &receipt[M]{m, batch, time.Now().Add(d), time.AfterFunc(d, func() { t.expire(handle) })}
	t.counters.Held.Add(1)
	return handle
}

// Take ends a receipt and returns its message, or nil if there is no such receipt.
func (t *Receipts[M]) Take(handle string) M {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.takeLocked(handle)
}

func (t *Receipts[M]) takeLocked(handle string) (none M) {
	r := t.byHandle[handle]
	if r == nil {
		return none
	}
	r.expiry.Stop()
	delete(t.byHandle, handle)
	if len(t.byHandle) == 0 {
		t.byHandle = map[string]*receipt[M]{} // a map never shrinks
	}
	t.account.Unhold(1)
	t.counters.Held.Add(-1)
	return r.message
}

// TakeAll ends the receipts that match, and returns their messages.
func (t *Receipts[M]) TakeAll(match func(m M, batch string) bool) (messages []M) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for handle, r := range t.byHandle {
		if match(r.message, r.batch) {
			messages = append(messages, t.takeLocked(handle))
		}
	}
	return messages
}

// Extend makes a receipt expire after d from now, and reports whether it is valid.
func (t *Receipts[M]) Extend(handle string, d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byHandle[handle]
	if r == nil || r.message.Progress() != nil {
		return false
	}
	r.deadline = time.Now().Add(d)
	r.expiry.Reset(d)
	return true
}

func (t *Receipts[M]) expire(handle string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byHandle[handle]; r == nil || time.Now().Before(r.deadline) {
		return // it was taken or extended while this call waited for the lock
	}
	if t.takeLocked(handle).NackWith(t.expired) == nil { // otherwise the broker redelivers it anyway
		t.counters.Expired.Add(1)
	}
}

// Close drops all receipts without failing their messages.
func (t *Receipts[M]) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for handle := range t.byHandle {
		t.takeLocked(handle)
	}
	t.byHandle = nil
}

// Release returns messages that no caller has seen to their group, without using an attempt. It skips nil.
func Release(messages []*client.Message) {
	for _, m := range messages {
		if m != nil {
			_ = m.Release() // if the delivery has ended, the broker redelivers it anyway
		}
	}
}

// Package budget divides memory among clients, so that a crowd of them cannot stall a quiet one.
//
// A Pool is divided among budgets, each of which counts its memory in a Share. A Budget divides its share among clients.
// It has a shared part and a reserve, and each client has an Account in it. These rules apply:
//
//   - An account that stays within Limits.Small uses the reserve, and does not wait behind larger ones.
//   - An account's Allowance shrinks as the shared part fills. A caller that can choose the size of its response
//     therefore gets less instead of waiting, and leaves most of the free memory to others.
//   - Accounts that need more than is free wait in the order of their arrival. An account has one place in that order,
//     so clients take turns however much each of them wants.
//   - A request that exceeds the whole shared part is granted when that part is empty, so no limit refuses a message.
//
// Waiting cannot deadlock as long as a waiting client goes on to release what it already holds.
//
// A Budget has no clock. It is the caller that closes a client which makes no progress while others wait.
package budget

import (
	"container/list"
	"fmt"
	"sync"
)

// allowanceDivisor is the fraction of the free memory that one account is offered. With n stalled clients, (7/8)^n of
// the shared part is still free.
const allowanceDivisor = 8

// A reserve is at most 1/reserveDivisor of the pool.
const reserveDivisor = 16

// Limits are the sizes of a Budget while its Pool has plenty, in bytes.
type Limits struct {
	Shared, Reserve int64
	// Small is the most that an account may hold in the reserve.
	Small int64
}

// Budget is memory that clients share. Its methods and those of its accounts may be called from any goroutine.
type Budget struct {
	pool   *Pool
	share  *Share // counts the shared part
	limits Limits

	mu          sync.Mutex
	reserveUsed int64
	holders     map[*Account]struct{}
	// These list the waiting accounts, oldest first. The small ones can also be served from the reserve.
	largeWaiters, smallWaiters list.List
}

// New returns an unused budget in a pool, which may be nil. Operators see its name.
func New(pool *Pool, name string, kind Kind, limits Limits) *Budget {
	b := &Budget{pool: pool, limits: limits, holders: map[*Account]struct{}{}}
	b.share = &Share{pool: pool, spec: Spec{Name: name, Kind: kind, Max: limits.Shared, Describe: b.describe}}
	pool.add(b.share) // last, because describe reads b.share
	return b
}

// Share returns the shared part. Only the budget may change its use.
func (b *Budget) Share() *Share { return b.share }

// Usage returns the budget's state, including the reserve. Its cost grows with the number of accounts that hold memory.
func (b *Budget) Usage() Usage { return b.share.Usage() }

func (b *Budget) describe(u *Usage) {
	b.mu.Lock()
	u.Used, u.Waiting = b.share.Used()+b.reserveUsed, b.waitingCount()
	u.Limit += b.reserveLimit()
	var owner fmt.Stringer
	for a := range b.holders {
		if a.held > u.Held {
			owner, u.Held = a.owner, a.held
		}
	}
	b.mu.Unlock()
	if owner != nil {
		u.Holder = owner.String()
	}
}

func (b *Budget) reserveLimit() int64 { return min(b.limits.Reserve, b.pool.Size()/reserveDivisor) }

// FairShare returns how many bytes a client should hold at most, if it has a choice. That is at least Limits.Small.
func (b *Budget) FairShare() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.fairShare()
}

func (b *Budget) fairShare() int64 {
	if b.waitingCount() > 0 {
		return b.limits.Small
	}
	return max((b.share.Limit()-b.share.Used())/allowanceDivisor, b.limits.Small)
}

// Contended reports whether any account is waiting.
func (b *Budget) Contended() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waitingCount() > 0
}

func (b *Budget) waitingCount() int { return b.largeWaiters.Len() + b.smallWaiters.Len() }

// isSmall reports whether a could hold n more bytes in the reserve, if that had space.
func (b *Budget) isSmall(a *Account, n int64) bool { return a.held+n <= b.limits.Small }

// admit gives a n more bytes if they fit. It uses the shared part only if mayShare is set.
func (b *Budget) admit(a *Account, n int64, mayShare bool) bool {
	total, sharedUsed := a.held+n, b.share.Used()
	sharedByOthers, reservedByOthers := sharedUsed-a.held, b.reserveUsed
	if a.inReserve {
		sharedByOthers, reservedByOthers = sharedUsed, b.reserveUsed-a.held
	}
	switch {
	case b.isSmall(a, n) && reservedByOthers+total <= b.reserveLimit():
		b.setHeld(a, total, true)
	case mayShare && (sharedByOthers+total <= b.share.Limit() || sharedUsed == 0):
		b.setHeld(a, total, false)
	default:
		return false
	}
	return true
}

// setHeld changes what a holds. An account lies wholly in one part, so a large one occupies none of the reserve.
func (b *Budget) setHeld(a *Account, bytes int64, inReserve bool) {
	b.addUse(a.inReserve, -a.held)
	b.addUse(inReserve, bytes)
	if bytes == 0 {
		delete(b.holders, a)
	} else if a.held == 0 {
		b.holders[a] = struct{}{}
	}
	a.held, a.inReserve = bytes, inReserve
}

func (b *Budget) addUse(inReserve bool, n int64) {
	if inReserve {
		b.reserveUsed += n
	} else {
		b.share.Add(n)
	}
}

// serveWaiters grants the oldest requests that fit. It follows every change that can free memory or shorten a queue.
func (b *Budget) serveWaiters() {
	// A grant can move an account from one part to the other, and so free memory for the other queue.
	for b.serveOldest(&b.largeWaiters, true) || b.serveOldest(&b.smallWaiters, b.largeWaiters.Len() == 0) {
	}
}

func (b *Budget) serveOldest(queue *list.List, mayShare bool) bool {
	if queue.Len() == 0 {
		return false
	}
	a := queue.Front().Value.(*Account)
	if !b.admit(a, a.request.bytes, mayShare) {
		return false
	}
	a.request.leaveQueue()
	select {
	case a.request.wake <- struct{}{}:
	default:
	}
	return true
}

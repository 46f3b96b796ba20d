package budget

import (
	"container/list"
	"context"
	"fmt"
)

// Account is what one client holds of a Budget. It needs no closing once it holds nothing and has no request.
type Account struct {
	budget *Budget
	owner  fmt.Stringer

	// The budget's lock guards these fields. held includes a request that was granted but not collected yet.
	held      int64
	inReserve bool
	request   request
}

// request is memory that an account has asked for. Its size is 0 if there is none.
type request struct {
	bytes int64
	wake  chan<- struct{}
	// queue and place are nil once the request is granted.
	queue *list.List
	place *list.Element
}

func (r *request) leaveQueue() {
	r.queue.Remove(r.place)
	r.queue, r.place = nil, nil
}

// Open returns an empty account. Usage calls the owner's String method, from any goroutine.
func (b *Budget) Open(owner fmt.Stringer) *Account { return &Account{budget: b, owner: owner} }

// Budget returns the budget that the account belongs to.
func (a *Account) Budget() *Budget { return a.budget }

// Allowance returns the budget's FairShare, or what the account holds if that is more. It reserves nothing, so TryTake
// may still fail.
func (a *Account) Allowance() int64 {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(b.fairShare(), a.held)
}

// TryTake takes n bytes if they are free and no earlier request has a claim to them.
func (a *Account) TryTake(n int64) bool {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.smallWaiters.Len() > 0 && b.isSmall(a, n) {
		return false
	}
	if !b.admit(a, n, b.waitingCount() == 0) {
		return false
	}
	b.serveWaiters()
	return true
}

// Overdraw takes n bytes even beyond the limit. It is for memory that is in use already.
func (a *Account) Overdraw(n int64) {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.admit(a, n, true) {
		b.setHeld(a, a.held+n, false)
	}
	b.serveWaiters()
}

// Release returns n bytes that the account holds.
func (a *Account) Release(n int64) {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if n > a.held {
		panic(fmt.Sprintf("budget %s: %d bytes are released, but the account holds %d", b.share.spec.Name, n, a.held))
	}
	b.setHeld(a, a.held-n, a.inReserve)
	b.serveWaiters()
}

// Request asks for n bytes, n > 0, without blocking. When they are granted, which may be at once, it signals wake
// unless that channel is full. The caller must end the request with Collect or Withdraw. If the account already has a
// request, that one keeps its size and its place.
func (a *Account) Request(n int64, wake chan<- struct{}) {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.request.bytes > 0 {
		return
	}
	queue := &b.largeWaiters
	if b.isSmall(a, n) {
		queue = &b.smallWaiters
	}
	a.request = request{bytes: n, wake: wake, queue: queue, place: queue.PushBack(a)}
	b.serveWaiters()
	if a.request.queue != nil {
		b.share.NoteShortage()
	}
}

// Collect ends a granted request and returns its size, which the caller must release. It returns 0 if the account has
// no request or is still waiting.
func (a *Account) Collect() (n int64) {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	if a.request.queue == nil {
		n, a.request = a.request.bytes, request{}
	}
	return n
}

// Withdraw ends the account's request, if it has one, and releases whatever was granted for it.
func (a *Account) Withdraw() {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.request.queue != nil {
		a.request.leaveQueue()
	} else {
		b.setHeld(a, a.held-a.request.bytes, a.inReserve)
	}
	a.request = request{}
	b.serveWaiters()
}

// Take waits for n bytes, n > 0, or until ctx ends. The account must have no request.
func (a *Account) Take(ctx context.Context, n int64) error {
	granted := make(chan struct{}, 1)
	a.Request(n, granted)
	select {
	case <-granted:
		a.Collect()
		return nil
	case <-ctx.Done():
		a.Withdraw()
		return ctx.Err()
	}
}

package gateway

import (
	"context"
	"sync"
	"time"
)

// Memory is what all gateways of the process may use together; docs/reference/host.md lists it. Each stage of a
// message has its own budget, so that a full one never stops the calls that would drain it.
var Memory = struct{ Sessions, Requests, Deliveries, Responses, Receipts Budget }{
	Sessions:   Budget{Use: "sessions", Limit: 512 << 20},
	Requests:   Budget{Use: "requests in progress", Limit: 256 << 20},
	Deliveries: Budget{Use: "messages on their way to consumers", Limit: 128 << 20},
	Responses:  Budget{Use: "responses that consumers have yet to read", Limit: 256 << 20},
	Receipts:   Budget{Use: "receipts of unacknowledged messages", Limit: 128 << 20},
}

const (
	// What a session, each partition of its topic, and a receipt are charged.
	sessionBytes   = 96 << 10
	partitionBytes = 512
	receiptBytes   = 1 << 10
	// maxDeliveryWait is how long a session leaves a frame unread for lack of memory. It then reconnects, so that the
	// leader can give the messages to another node.
	maxDeliveryWait = 20 * time.Second
)

// turns paces receives while Memory.Deliveries is contended. Nobody knows the size of what a receive will bring. If all
// asked at once, the leader would queue more than it can hold, for calls that end before it is read.
var turns = Budget{Limit: Memory.Deliveries.Limit}

const (
	// turnBytes is what a receive is assumed to bring. Its turn ends when it has messages, or after maxTurn.
	turnBytes = 8 << 20
	maxTurn   = 100 * time.Millisecond
	// pacingCooldown is how long pacing outlasts the contention.
	pacingCooldown = 2 * time.Second
)

// Account is one session's part of Memory. It implements client.MemoryLimit.
type Account struct {
	user string

	mu       sync.Mutex
	receipts int
	closed   bool
	endTurn  func() // of the latest paced receive, or nil
}

// Wait implements client.MemoryLimit.
func (a *Account) Wait(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, maxDeliveryWait)
	defer cancel()
	return Memory.Deliveries.Wait(ctx, a.user, n)
}

// Add implements client.MemoryLimit.
func (a *Account) Add(n int) { Memory.Deliveries.Add(a.user, n) }

// Ready precedes a receive. It waits while the user's earlier deliveries wait for memory. It returns a *LimitError if
// ctx ends first, or if the user can have no more receipts.
func (a *Account) Ready(ctx context.Context) error {
	if err := Memory.Receipts.Take(a.user, receiptBytes); err != nil {
		return err
	}
	Memory.Receipts.Add(a.user, -receiptBytes)
	if !Memory.Deliveries.contended(pacingCooldown) {
		return nil
	}
	if err := turns.Wait(ctx, a.user, turnBytes); err != nil {
		return Memory.Deliveries.refusal(a.user)
	}
	err := Memory.Deliveries.Wait(ctx, a.user, 0)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.endTurn = sync.OnceFunc(func() { turns.Add(a.user, -turnBytes) })
	time.AfterFunc(maxTurn, a.endTurn)
	return err
}

// Hold charges up to n receipts, and returns how many. They count until Unhold or the end of the session.
func (a *Account) Hold(n int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.endTurn != nil {
		a.endTurn()
	}
	if a.closed {
		return 0
	}
	for n > 0 && Memory.Receipts.Take(a.user, n*receiptBytes) != nil {
		n /= 2
	}
	a.receipts += n
	return n
}

// Unhold returns n receipts.
func (a *Account) Unhold(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	n = min(n, a.receipts)
	a.receipts -= n
	Memory.Receipts.Add(a.user, -n*receiptBytes)
}

func (a *Account) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	Memory.Receipts.Add(a.user, -a.receipts*receiptBytes)
	a.receipts, a.closed = 0, true
}

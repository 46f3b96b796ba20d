package kafka

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/budget"
)

// crowdedFetchWait bounds one wait of a Fetch that holds memory which others may need, or that is beyond the budget for
// waiting.
const crowdedFetchWait = 250 * time.Millisecond

// memoryRequest is a consumer's place among those that wait for the memory of a response. It outlasts the Fetch that
// made it. A Fetch may wait for only a few milliseconds, and the memory for a large batch can take longer to drain.
type memoryRequest struct {
	account *budget.Account // nil unless a request is pending
}

func (r *memoryRequest) isPending() bool { return r.account != nil }

// collect adds the requested memory to a reservation of the same account, if it has been granted.
func (r *memoryRequest) collect(into *reservation) {
	if !r.isPending() {
		return
	}
	if n := r.account.Collect(); n > 0 {
		into.bytes += n
		r.account = nil
	}
}

func (r *memoryRequest) withdraw() {
	if r.isPending() {
		r.account.Withdraw()
		r.account = nil
	}
}

// requestMissingMemory queues for the memory that the latest reads lacked. If they lacked none, it gives up the place.
func (f *fetcher) requestMissingMemory(c *conn) {
	if f.missingBytes == 0 {
		f.memoryRequest.withdraw()
		return
	}
	f.memoryRequest.account = c.accounts[forFetch]
	f.memoryRequest.account.Request(int64(f.missingBytes), f.watches.wake)
}

// shrinkToAllowance lowers the response's limit to the consumer's share of the budget. The first batch may exceed the
// limit, so a response shrinks down to one batch.
func (f *fetcher) shrinkToAllowance(requested int32) {
	account := f.reservedMemory.account
	f.memoryRequest.collect(&f.reservedMemory)
	f.maxBytes = int(min(max(int64(requested), 1), maxFetchBytes, account.Allowance()))
	if f.batchBytes > 0 && account.Budget().Contended() {
		f.respondNow = true // instead of holding the memory until fetch.min.bytes have arrived
	}
}

// reserveAtLeast grows the response's reservation to n bytes without waiting, and reports whether it could.
func (g *responseBuilder) reserveAtLeast(n int) bool {
	return int64(n) <= g.reservedMemory.bytes || g.reservedMemory.resize(n)
}

// chargeAsWaiting replaces the current request's charge with n bytes of the budget for waiting, so that a crowd of
// waiting consumers takes nothing that other requests need. It returns false if that budget is full.
func (c *conn) chargeAsWaiting(n int) bool {
	if !c.fetcher.waitingMemory.resize(n) {
		return false
	}
	c.requestMemory.release()
	return true
}

// settleKeptMemory is called at the end of a Fetch. It leaves the charge for what the connection keeps until the next.
func (f *fetcher) settleKeptMemory() {
	f.waitingMemory.release()
	f.notesMemory.settle((len(f.sentRanges) + len(f.oversized) + len(f.referrals.byPartition)) * partitionNoteBytes)
}

// close releases what the connection has kept between its Fetch requests.
func (f *fetcher) close(sessions *sessionCache) {
	f.incrementalFetch.abandon(sessions)
	f.watches.byPartition = nil // an armed watch keeps the connection reachable, through its account
	f.watches.memory.release()
	f.notesMemory.release()
}

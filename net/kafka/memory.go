package kafka

import (
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/budget"
)

// The listener's budgets while Options.Memory has plenty, in bytes. No budget refuses a request: one that exceeds its
// whole budget waits until it is alone there.
const (
	// A connection that holds at most maxLightConnBytes of a budget uses that budget's reserve.
	maxLightConnBytes = 64 << 10
	requestReserve    = 16 << 20
	// Requests of up to maxSmallRequestBytes have their own budget, and reserve memory only once they have fully
	// arrived. A connection that stalls in the middle of a request therefore cannot delay small requests.
	maxSmallRequestBytes = 16 << 10
	smallRequestBudget   = 32 << 20
	produceBudget        = 256 << 20
	// Produce requests above hugeRequestBytes have a budget of their own, so that a few stalled ones cannot hold up
	// requests of ordinary size.
	hugeRequestBytes  = 2 << 20
	hugeRequestBudget = 2 * maxProduceBytes
	// splitBudget is for the parts of batches whose messages are due at different times. It is separate because a
	// request waits for it while it holds memory of its own budget.
	splitBudget = 64 << 20
	// decodedRequestBudget is for requests other than Produce that are larger than maxSmallRequestBytes. Each reserves
	// decodedSizeFactor times its size, because its decoded structs can be that much larger than its encoding. The
	// budget is also for smaller requests that concern many partitions; see growRequestMemory.
	decodedRequestBudget = 256 << 20
	decodedSizeFactor    = 64
	// loginBudget is for requests above maxSmallRequestBytes that arrive before login. When it is exhausted, they are
	// refused.
	loginBudget = 32 << 20

	fetchBudget  = 224 << 20
	fetchReserve = 32 << 20
	// readAheadBudget is separate, so that speculative reads take no memory from actual requests.
	readAheadBudget = 64 << 20

	// waitingBudget is for Fetch requests that wait, and for what consumers keep between requests.
	waitingBudget  = 768 << 20
	waitingReserve = 32 << 20
)

// What a Fetch is charged apart from its records, in bytes. TestFetch_MemoryOfAWaitingConsumer compares the charges of
// a waiting one with the heap.
const (
	waitingFetchBytes = 1024
	// These are for a partition of a fetchPlan, and of the response. An active one includes its read in the engine.
	activePartitionBytes   = 768
	parkedPartitionBytes   = 88
	reportedPartitionBytes = 144
	sessionSlotBytes       = 136
	// watchBytes is for a watch, with its state in the engine. Each connection that joins it adds the other two.
	watchBytes      = 512
	watchEntryBytes = 48
	waiterBytes     = 8
	// partitionNoteBytes is for an entry in one of the connection's other maps of partitions.
	partitionNoteBytes = 80
)

// budgetKind identifies one of the listener's budgets.
type budgetKind int

const (
	forSmallRequests budgetKind = iota
	forProduce
	forHugeRequests
	forSplitBatches
	forDecodedRequests
	forLogin
	forFetch
	forReadAhead
	forWaiting
	budgetKindCount
)

type memoryBudgets struct {
	budgets       [budgetKindCount]*budget.Budget
	decompression *decompressionSlots
	// borrowedReadCount is the number of the engine's read buffers that Fetch responses currently hold.
	borrowedReadCount atomic.Int32
}

func newMemoryBudgets(pool *budget.Pool) *memoryBudgets {
	open := func(name string, kind budget.Kind, shared, reserve int64) *budget.Budget {
		return budget.New(pool, name, kind, budget.Limits{Shared: shared, Reserve: reserve, Small: maxLightConnBytes})
	}
	return &memoryBudgets{
		budgets: [...]*budget.Budget{
			forSmallRequests:   open("kafka_small_requests", budget.Priority, smallRequestBudget, requestReserve),
			forProduce:         open("kafka_produce", budget.Elastic, produceBudget, requestReserve),
			forHugeRequests:    open("kafka_huge_produce", budget.Elastic, hugeRequestBudget, 0),
			forSplitBatches:    open("kafka_split_batches", budget.Elastic, splitBudget, requestReserve),
			forDecodedRequests: open("kafka_other_requests", budget.Priority, decodedRequestBudget, 0),
			forLogin:           open("kafka_logins", budget.Fixed, loginBudget, 0),
			forFetch:           open("kafka_fetch", budget.Elastic, fetchBudget, fetchReserve),
			forReadAhead:       open("kafka_read_ahead", budget.Elastic, readAheadBudget, 0),
			forWaiting:         open("kafka_waiting", budget.Priority, waitingBudget, waitingReserve),
		},
		decompression: newDecompressionSlots(pool),
	}
}

// holderName names the owner of an account that belongs to no connection.
type holderName string

func (n holderName) String() string { return string(n) }

// connAccounts are a connection's accounts in the listener's budgets.
type connAccounts [budgetKindCount]*budget.Account

func (m *memoryBudgets) openAccounts(owner fmt.Stringer) (accounts connAccounts) {
	for kind, b := range m.budgets {
		accounts[kind] = b.Open(owner)
	}
	return accounts
}

// produceBudgetFor returns the budget of a Produce request above maxSmallRequestBytes.
func produceBudgetFor(size int) budgetKind {
	if size > hugeRequestBytes {
		return forHugeRequests
	}
	return forProduce
}

// reservation is a number of bytes that an account holds.
type reservation struct {
	account *budget.Account
	bytes   int64
}

// resize sets the reservation to n bytes without waiting, and reports whether it could.
func (r *reservation) resize(n int) bool {
	if more := int64(n) - r.bytes; more < 0 {
		r.account.Release(-more)
	} else if more > 0 && !r.account.TryTake(more) {
		return false
	}
	r.bytes = int64(n)
	return true
}

// settle sets the reservation to the n bytes that are in use, even if the budget does not have them.
func (r *reservation) settle(n int) {
	if !r.resize(n) {
		r.account.Overdraw(int64(n) - r.bytes)
		r.bytes = int64(n)
	}
}

func (r *reservation) release() { r.resize(0) }

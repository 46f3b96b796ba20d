package kafka

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/budget"
)

// MemoryLimits bound the memory that the listener's clients share, in bytes. A field that is 0 has its default. No
// limit refuses a request: one that exceeds its whole budget waits until it is alone there.
type MemoryLimits struct {
	// Requests is for the requests in progress, of which most are Produce requests.
	Requests int64
	// Responses is for Fetch and ShareFetch responses until they are sent, and for reading ahead.
	Responses int64
	// Waiting is for the consumers that wait for new messages.
	Waiting int64
}

// DefaultMemoryLimits returns the limits of a listener that has plenty of memory.
func DefaultMemoryLimits() MemoryLimits {
	return MemoryLimits{
		Requests:  smallRequestBudget + produceBudget + hugeRequestBudget + decodedRequestBudget + loginBudget + 2*requestReserve,
		Responses: fetchBudget + fetchReserve + readAheadBudget,
		Waiting:   waitingBudget + waitingReserve,
	}
}

// The listener's budgets at DefaultMemoryLimits, in bytes. Other limits scale them in proportion.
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
	// decodedRequestBudget is for requests other than Produce that are larger than maxSmallRequestBytes. Each reserves
	// decodedSizeFactor times its size, because its decoded structs can be that much larger than its encoding.
	decodedRequestBudget = 256 << 20
	decodedSizeFactor    = 64
	// loginBudget is for requests above maxSmallRequestBytes that arrive before login. When it is exhausted, they are
	// refused.
	loginBudget = 32 << 20

	fetchBudget  = 224 << 20
	fetchReserve = 32 << 20
	// readAheadBudget is separate, so that speculative reads take no memory from actual requests.
	readAheadBudget = 64 << 20

	// A Fetch that waits is charged waitingSizeFactor times the size of its request, and watchBytes for each watch.
	// That is at most 1,560 bytes per partition, so the budget holds over 500,000 of them.
	waitingBudget     = 768 << 20
	waitingReserve    = 32 << 20
	waitingSizeFactor = 24
	watchBytes        = 768
)

// budgetKind identifies one of the listener's budgets.
type budgetKind int

const (
	forSmallRequests budgetKind = iota
	forProduce
	forHugeRequests
	forDecodedRequests
	forLogin
	forFetch
	forReadAhead
	forWaiting
	budgetKindCount
)

type memoryBudgets struct {
	budgets [budgetKindCount]*budget.Budget
	alarms  [budgetKindCount]budget.Alarm
	log     *slog.Logger
	// decompressionSlots has a token for each batch that is being decompressed.
	decompressionSlots chan struct{}
	// borrowedReadCount is the number of the engine's read buffers that Fetch responses currently hold.
	borrowedReadCount atomic.Int32
}

func newMemoryBudgets(limits MemoryLimits, log *slog.Logger) *memoryBudgets {
	defaults := DefaultMemoryLimits()
	scaler := func(limit, byDefault int64) func(name string, shared, reserve float64) *budget.Budget {
		scale := float64(cmp.Or(limit, byDefault)) / float64(byDefault)
		return func(name string, shared, reserve float64) *budget.Budget {
			return budget.New(name, budget.Limits{
				Shared: int64(scale * shared), Reserve: int64(scale * reserve), Small: maxLightConnBytes,
			})
		}
	}
	ofRequests, ofResponses := scaler(limits.Requests, defaults.Requests), scaler(limits.Responses, defaults.Responses)
	ofWaiting := scaler(limits.Waiting, defaults.Waiting)
	return &memoryBudgets{
		budgets: [...]*budget.Budget{
			forSmallRequests:   ofRequests("kafka_small_requests", smallRequestBudget, requestReserve),
			forProduce:         ofRequests("kafka_produce", produceBudget, requestReserve),
			forHugeRequests:    ofRequests("kafka_huge_produce", hugeRequestBudget, 0),
			forDecodedRequests: ofRequests("kafka_other_requests", decodedRequestBudget, 0),
			forLogin:           ofRequests("kafka_logins", loginBudget, 0),
			forFetch:           ofResponses("kafka_fetch", fetchBudget, fetchReserve),
			forReadAhead:       ofResponses("kafka_read_ahead", readAheadBudget, 0),
			forWaiting:         ofWaiting("kafka_waiting", waitingBudget, waitingReserve),
		},
		log:                log,
		decompressionSlots: make(chan struct{}, maxConcurrentInflates),
	}
}

// noteShortage is called when a client has to wait for a budget.
func (m *memoryBudgets) noteShortage(kind budgetKind) { m.alarms[kind].Check(m.budgets[kind], m.log) }

// Budgets describes the listener's memory budgets.
func (s *Server) Budgets() (list []budget.Usage) {
	for _, b := range s.memory.budgets {
		list = append(list, b.Usage())
	}
	return list
}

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

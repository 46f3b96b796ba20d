package api

import (
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// TransactionQueues serves the requests for each transactional id in the order of their arrival, on all connections.
//
// A client that times out repeats its request on a new connection. If the repetition overtook the abandoned request,
// that one could end or change the client's next transaction. A connection has at most one request in the queues.
//
// The zero value is ready to use.
type TransactionQueues struct {
	mu sync.Mutex
	// byID has no empty queue. The first request of each is being served.
	byID map[string][]ticket
}

// ticket is a request's place in a queue. It receives OK when the earlier requests have left.
type ticket chan kafkatxn.Code

// join queues a request, which must leave later. If it is the first, its ticket receives nothing.
func (q *TransactionQueues) join(id string) (t ticket, first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byID == nil {
		q.byID = map[string][]ticket{}
	}
	t = make(ticket, 1)
	q.byID[id] = append(q.byID[id], t)
	return t, len(q.byID[id]) == 1
}

func (q *TransactionQueues) leave(id string, t ticket) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.byID[id], t)
	rest := slices.Delete(q.byID[id], i, i+1)
	if len(rest) == 0 {
		delete(q.byID, id)
		return
	}
	q.byID[id] = rest
	if i == 0 {
		rest[0] <- kafkatxn.OK
	}
}

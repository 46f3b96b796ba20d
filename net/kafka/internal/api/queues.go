package api

import (
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// TxnRequestQueues serves the requests for each transactional id in the order of their arrival, on all connections.
//
// A client that times out retries its request on a new connection. If the retry overtook the abandoned request, the
// abandoned one could then end or change the client's next transaction. A connection has at most one request in the
// queues.
//
// The zero value is ready to use.
type TxnRequestQueues struct {
	mu sync.Mutex
	// byID maps a transactional id to its queue, which is never empty. The first request of each queue is being served.
	byID map[string][]queueTicket
}

// queueTicket is a request's place in a queue. The channel receives OK when all earlier requests have left the queue.
type queueTicket chan kafkatxn.Code

// join appends a request to the queue of id. The caller must call leave afterwards. If first is true, the request may
// proceed at once, and its ticket receives nothing.
func (q *TxnRequestQueues) join(id string) (t queueTicket, first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byID == nil {
		q.byID = map[string][]queueTicket{}
	}
	t = make(queueTicket, 1)
	q.byID[id] = append(q.byID[id], t)
	return t, len(q.byID[id]) == 1
}

// leave removes a request from the queue of id. If the request was the first, the next one may proceed.
func (q *TxnRequestQueues) leave(id string, t queueTicket) {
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

package share

import (
	"fmt"
	"sync"
	"time"
)

const (
	// recallFor is how long a recall outlasts the latest request for it. That bridges the retries of a transfer.
	recallFor = 6 * time.Second
	// remindEvery is how often a recall visits the sessions.
	remindEvery = 20 * time.Millisecond
)

// recall takes the workers out of the queues with order per key before a planned transfer. They get no more records,
// and each leaves when it holds none. The zero value is ready to use.
//
// Their locks cannot move to the next leader as native leases do. Kafka's clients drop the acknowledgements of a former
// leader's records but keep processing them, so that leader could not learn when a key is free.
type recall struct {
	mu                sync.Mutex
	until, remindedAt time.Time
	feeds             map[*feed]*session // in such a queue, or joining one
}

// PrepareTransfer starts or prolongs a recall, and returns nil once it is complete. It does not block.
func (co *Coordinator) PrepareTransfer() error {
	if t := co.current(); t != nil {
		return t.recall.request()
	}
	return nil
}

func (r *recall) request() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.until = now.Add(recallFor)
	if now.Sub(r.remindedAt) >= remindEvery {
		r.remindedAt = now
		for _, s := range r.feeds {
			s.pruneSoon()
		}
	}
	for _, s := range r.feeds {
		return fmt.Errorf("member %q of share group %q still holds records with order per key",
			s.key.member, s.key.group)
	}
	return nil
}

func (r *recall) active() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Now().Before(r.until)
}

// admit reports whether a feed may join a queue with order per key. If so, it counts until forget.
func (r *recall) admit(f *feed, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.until) {
		return false
	}
	if r.feeds == nil {
		r.feeds = map[*feed]*session{}
	}
	r.feeds[f] = s
	return true
}

func (r *recall) forget(f *feed) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.feeds, f)
}

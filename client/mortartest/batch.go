package mortartest

import (
	"maps"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

// NewBatch returns a batch of at least one record, with sequences from 1. It is otherwise like [NewMessage].
func NewBatch(t testing.TB, records ...client.Record) (*client.Batch, *BatchRecorder) {
	t.Helper()
	if len(records) == 0 {
		t.Fatalf("mortartest: a batch needs at least one record")
	}
	messages := make([]*client.Message, len(records))
	for i, record := range records {
		messages[i], _ = NewMessage(t, record)
		messages[i].Sequence += uint64(i)
	}
	b, take := hooks.NewBatch(messages)
	return b, &BatchRecorder{takeOutcome: take, errorsByIndex: map[int]error{}}
}

// BatchRecorder records what a handler does with a batch. It is safe for concurrent use.
type BatchRecorder struct {
	takeOutcome func() (map[int]error, []chan error)

	mu            sync.Mutex
	errorsByIndex map[int]error
	ackWaiters    []chan error
}

// Failed returns the errors that were passed to BatchMessage.Fail. The key is the record's index in the call of
// NewBatch, even if the handler has reordered the messages.
func (r *BatchRecorder) Failed() map[int]error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectOutcome()
	return maps.Clone(r.errorsByIndex)
}

// Confirm sends err to the channels that Batch.Acked has returned. With nil, it simulates that the broker has
// committed the ACKs.
func (r *BatchRecorder) Confirm(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collectOutcome()
	for _, acked := range r.ackWaiters {
		acked <- err
	}
	r.ackWaiters = nil
}

func (r *BatchRecorder) collectOutcome() {
	failed, waiting := r.takeOutcome()
	maps.Copy(r.errorsByIndex, failed)
	r.ackWaiters = append(r.ackWaiters, waiting...)
}

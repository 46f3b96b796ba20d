package mortartest

import (
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/internal/testhook"
)

var hooks = testhook.Client.(testhook.Hooks[client.Record, client.Message, client.NackOptions, client.Batch])

// Outcome is how a message was finished.
type Outcome string

// The outcomes.
const (
	Unfinished Outcome = "unfinished"
	Acked      Outcome = "acked"    // by Ack or AckSync
	Nacked     Outcome = "nacked"   // by Nack, NackWith or NackSync
	Released   Outcome = "released" // by Release
)

// NewMessage returns the first delivery of a record, as sequence 1 in partition 0 of the topic "test". Set its
// exported fields, such as Attempt, to test other cases. The test fails if a producer would refuse the record.
func NewMessage(t testing.TB, record client.Record) (*client.Message, *Recorder) {
	t.Helper()
	r := &Recorder{outcome: Unfinished}
	m, end, err := hooks.NewMessage(record, r.observe)
	if err != nil {
		t.Fatalf("mortartest: invalid record: %v", err)
	}
	r.endDelivery = end
	return m, r
}

// Recorder records the calls of a message's methods. It is safe for concurrent use.
//
// It does not see what a handler returns. Check that error itself, with errors.Is(err, client.ErrReject) or
// [client.RetryDelay].
type Recorder struct {
	endDelivery func()

	mu                sync.Mutex
	outcome           Outcome
	nackOptions       client.NackOptions
	progressCallCount int
}

func (r *Recorder) observe(event testhook.Event, opts client.NackOptions) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch event {
	case testhook.Progress:
		r.progressCallCount++
	case testhook.Ack:
		r.outcome = Acked
	case testhook.Nack:
		r.outcome, r.nackOptions = Nacked, opts
	case testhook.Release:
		r.outcome = Released
	}
}

// Outcome returns how the message was finished. As with a real message, only the first call that finishes it succeeds.
func (r *Recorder) Outcome() Outcome {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outcome
}

// NackOptions returns the reason, delay and error text if the outcome is Nacked.
func (r *Recorder) NackOptions() client.NackOptions {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.nackOptions
}

// ProgressCalls returns the number of successful calls of Progress.
func (r *Recorder) ProgressCalls() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.progressCallCount
}

// EndDelivery simulates a lost connection or a revoked partition. The message is no longer Active, and the methods
// that finish or renew it return [client.ErrDeliveryEnded].
func (r *Recorder) EndDelivery() { r.endDelivery() }

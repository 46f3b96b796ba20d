// Package workqueue is how the Kafka listener consumes work queues for its share groups. A listener may not import the
// Go client, so the broker's command implements these interfaces.
package workqueue

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/batch"
)

// MaxHeld is the most records that a Worker holds.
const MaxHeld = 4096

var (
	// ErrLimit refuses a Worker because the node has too many.
	ErrLimit = errors.New("too many share sessions")
	// ErrNotHeld means that a delivery had ended before it was settled.
	ErrNotHeld = errors.New("the delivery has ended")
)

// Queues opens workers on this node.
type Queues interface {
	Join(ctx context.Context, m Membership) (Worker, error)
	// Close disconnects all workers.
	Close()
}

// Membership says who joins which work queue.
type Membership struct {
	Session                *access.Session
	ClientID, Topic, Group string
	// Settings are the queue's current ones, as JSON.
	Settings []byte
}

// Worker is a member of a work queue. It renews the leases of its deliveries until they are settled. Settle may be
// called during Receive.
type Worker interface {
	// Receive waits for a record until ctx ends, and appends up to most of those that are ready. An error means
	// that the membership has ended.
	Receive(ctx context.Context, dst []Record, most int) ([]Record, error)
	// SetLimited says whether the queue has limits. The worker then takes only the records that Receive waits for.
	SetLimited(limited bool)
	// DropContent stops counting the bytes of one or more records against the node's memory. They must no longer be
	// in use, because their memory is reused.
	DropContent(records []Record)
	// Settle sends verdicts, which it does not keep. Its result waits until they are committed.
	Settle(verdicts []Verdict) (wait func(context.Context) error)
	// Close ends the membership. The unsettled records return to the queue without using an attempt.
	Close()
}

// Record is a delivered message.
type Record struct {
	batch.Stored
	Partition, Attempt uint16
	Delivery           Delivery
	// ReceivedAt is when the worker had the first record of this one's batch.
	ReceivedAt time.Time
}

// Delivery is a Worker's lease on a record.
type Delivery interface {
	// Active reports whether it can still be settled.
	Active() bool
}

// Outcome is what becomes of a delivery.
type Outcome uint8

const (
	// Accepted finishes the message.
	Accepted Outcome = iota
	// Released, Expired, Lost and Abandoned are failed attempts: the client said so, its lock ran out, its connection
	// broke, or it closed without acknowledging.
	Released
	Expired
	Lost
	Abandoned
	// Rejected makes the message a dead letter.
	Rejected
	// Renewed continues the delivery.
	Renewed
	// Returned gives the message back without using an attempt. It also disposes of a delivery that has ended.
	Returned
	// Detached is Returned after Verdict.Left. Until then the message holds its key, also under the next leader.
	Detached
)

// Verdict gives a delivery its outcome.
type Verdict struct {
	Delivery Delivery
	Outcome  Outcome
	// Left is the positive time that remains of a Detached delivery's lock.
	Left time.Duration
}

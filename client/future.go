package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Record is a message to publish. The Producer copies it, so its slices may be reused after the call.
type Record struct {
	// Key chooses the partition, so messages with the same key stay in order. Messages with an empty key are
	// distributed over the partitions. It has at most MaxKeyLen bytes.
	Key []byte
	// Value is at most MaxValueLen bytes.
	Value []byte
	// Redriven marks a message that is republished from a dead-letter topic; see Message.Redriven.
	Redriven bool
	// Delay withholds the message from consumer groups for this long after it is stored, at most 40 days. It is rounded
	// up to a millisecond. A delay of more than 17 minutes may be rounded up further, by at most two parts per million.
	// Later messages overtake a delayed one, except in ordered groups.
	Delay time.Duration
	// DeliverAt, if set, replaces Delay. Messages of a partition with the same DeliverAt are delivered in order. A time
	// in the past means no delay, but one in early 1970 that is plausible only as Unix seconds is refused with ErrDelay.
	// It is converted to a delay, by this host's clock, if that clock is minutes off.
	// Each message is then late by the time that it takes to store.
	DeliverAt time.Time
	// Tag is not sent; it comes back in Result.Tag.
	Tag uint64
	// Properties are optional. Like Key and Value, they are copied by the call.
	Properties Properties
}

// Result says where a message was stored.
type Result struct {
	Partition uint16
	// Sequence is the message's number in the partition. It is 0 for a duplicate that has left the deduplication
	// window: the broker knows that it stored the message, but no longer where.
	Sequence    uint64
	Durability  Durability // the level that was reached
	LeaderEpoch uint64
	// Below quorum durability, Sequence is provisional until the partition's CommitSeq has reached it.
	CommitSeq uint64
	// Deduplicated reports that an earlier attempt had already stored the message.
	Deduplicated bool
	Tag          uint64 // the Tag of the Record
}

// Future is the pending result of SendAsync.
type Future struct {
	mu          sync.Mutex
	completed   bool
	waiterCount int           // goroutines in Wait
	doneCh      chan struct{} // created by Done, if the result is still pending
	result      Result
	err         error
	unreported  *unreportedFailures // counts this Future's failure until Wait returns the error
}

// unreportedFailures tracks the failed Futures whose errors the application has not read, so that Flush can report
// them.
type unreportedFailures struct {
	mu      sync.Mutex
	count   int
	samples []failedFuture // at most maxFailureSamples
}

type failedFuture struct {
	future *Future
	err    error
}

const maxFailureSamples = 64

// add records that the message of f has failed. Call it under the Producer's lock, before f is finished.
func (u *unreportedFailures) add(f *Future, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	f.unreported = u
	u.count++
	if len(u.samples) < maxFailureSamples {
		u.samples = append(u.samples, failedFuture{f, err})
	}
}

// remove forgets the failure of f, which the application has now seen.
func (u *unreportedFailures) remove(f *Future) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count--
	u.samples = slices.DeleteFunc(u.samples, func(s failedFuture) bool { return s.future == f })
}

// err returns an error that sums up the unreported failures, or nil if there are none.
func (u *unreportedFailures) err() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.count == 0:
		return nil
	case len(u.samples) == 0:
		return fmt.Errorf("%d message(s) of SendAsync failed", u.count)
	default:
		return fmt.Errorf("%d message(s) of SendAsync failed, one of them with: %w", u.count, u.samples[0].err)
	}
}

// markReported records that the application has seen the error, so that Flush does not report it again.
func (f *Future) markReported() {
	if f.unreported != nil {
		f.unreported.remove(f)
		f.unreported = nil
	}
}

// closedChan is what Done returns if the Future was complete before its first call.
var closedChan = func() chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return ch
}()

// Done returns a channel that is closed when the result is available.
func (f *Future) Done() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.doneCh == nil {
		if f.completed {
			return closedChan
		}
		f.doneCh = make(chan struct{})
	}
	return f.doneCh
}

// Wait waits for the result, or until ctx ends. That does not cancel the publish: call Wait again, or use Done.
func (f *Future) Wait(ctx context.Context) (Result, error) {
	f.mu.Lock()
	f.waiterCount++
	f.mu.Unlock()
	select {
	case <-f.Done():
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiterCount--
	if !f.completed {
		return Result{}, ctx.Err()
	}
	f.markReported()
	return f.result, f.err
}

func (f *Future) finish(r Result, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.result, f.err, f.completed = r, err, true
	if f.doneCh != nil {
		close(f.doneCh)
	}
	if f.waiterCount > 0 {
		f.markReported()
	}
}

// completion is a result that has yet to be passed to its future or callback.
type completion struct {
	future   *Future
	callback func(Result, error)
	result   Result
	err      error
	// targets, if set, replaces future and callback with one target per message. The messages have consecutive
	// sequences, and result is that of the first.
	targets *[]resultTarget
}

// count returns how many results c delivers.
func (c *completion) count() int {
	if c.targets != nil {
		return len(*c.targets)
	}
	return 1
}

func (c *completion) deliver() {
	if c.targets == nil {
		c.deliverOne()
		return
	}
	for i := range *c.targets {
		from := &(*c.targets)[i]
		c.future, c.callback, c.result.Tag = from.future, from.callback, from.tag
		c.deliverOne()
		if c.result.Sequence != 0 {
			c.result.Sequence++
		}
	}
	recycleTargets(c.targets)
}

func (c *completion) deliverOne() {
	if c.future != nil {
		c.future.finish(c.result, c.err)
	}
	if c.callback != nil {
		c.callback(c.result, c.err)
	}
}

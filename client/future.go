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
	// up to a millisecond, and beyond 17 minutes by up to two millionths. Later messages overtake it, except in ordered
	// groups.
	Delay time.Duration
	// DeliverAt, if set, replaces Delay. Messages of a partition with the same DeliverAt are delivered in order. A time
	// in the past means no delay. Below feature level 3, or if this host's clock is minutes off, it is converted to a
	// delay by this host's clock. Each message is then late by the time that it takes to store.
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
	CommitSeq   uint64 // below quorum durability, Sequence is provisional until this passes it
	// Deduplicated reports that an earlier attempt had already stored the message.
	Deduplicated bool
	Tag          uint64 // of the Record
}

// Future is the pending result of SendAsync.
type Future struct {
	mu       sync.Mutex
	complete bool
	waiting  int           // in Wait
	ch       chan struct{} // made when somebody asks for it; nil before
	result   Result
	err      error
	unheard  *unheard // it counts as one of these until somebody gets err
}

// unheard are failures of messages whose Futures nobody has looked at.
type unheard struct {
	mu    sync.Mutex
	count int
	some  []failure // up to maxSome of them
}

type failure struct {
	f   *Future
	err error
}

const maxSome = 64

// fails notes, under the Producer's lock, that the message of f has failed. The Future has yet to be finished.
func (u *unheard) fails(f *Future, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	f.unheard = u
	u.count++
	if len(u.some) < maxSome {
		u.some = append(u.some, failure{f, err})
	}
}

// heard takes a failure back.
func (u *unheard) heard(f *Future) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count--
	u.some = slices.DeleteFunc(u.some, func(s failure) bool { return s.f == f })
}

// err returns an error that sums up the unreported failures, or nil if there are none.
func (u *unheard) err() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.count == 0:
		return nil
	case len(u.some) == 0:
		return fmt.Errorf("%d message(s) of SendAsync failed", u.count)
	default:
		return fmt.Errorf("%d message(s) of SendAsync failed, one of them with: %w", u.count, u.some[0].err)
	}
}

// tell records that the application has seen the error, so that Flush does not report it again.
func (f *Future) tell() {
	if f.unheard != nil {
		f.unheard.heard(f)
		f.unheard = nil
	}
}

// closedChan is the Done channel of futures that were complete before anybody asked.
var closedChan = func() chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return ch
}()

// Done returns a channel that is closed when the result is available.
func (f *Future) Done() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ch == nil {
		if f.complete {
			return closedChan
		}
		f.ch = make(chan struct{})
	}
	return f.ch
}

// Wait waits for the result, or until ctx ends. That does not cancel the publish: call Wait again, or use Done.
func (f *Future) Wait(ctx context.Context) (Result, error) {
	f.mu.Lock()
	f.waiting++
	f.mu.Unlock()
	select {
	case <-f.Done():
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiting--
	if !f.complete {
		return Result{}, ctx.Err()
	}
	f.tell()
	return f.result, f.err
}

func (f *Future) finish(r Result, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.result, f.err, f.complete = r, err, true
	if f.ch != nil {
		close(f.ch)
	}
	if f.waiting > 0 {
		f.tell()
	}
}

// completion is a result on its way to whoever sent the message.
type completion struct {
	future *Future
	f      func(Result, error)
	result Result
	err    error
	// senders, if set, replace future and f. They have sent consecutive messages, and result is that of the first.
	senders *[]sender
}

// count returns how many results c stands for.
func (c *completion) count() int {
	if c.senders != nil {
		return len(*c.senders)
	}
	return 1
}

func (c *completion) deliver() {
	if c.senders == nil {
		c.deliverOne()
		return
	}
	for i := range *c.senders {
		from := &(*c.senders)[i]
		c.future, c.f, c.result.Tag = from.future, from.f, from.tag
		if c.deliverOne(); c.result.Sequence != 0 {
			c.result.Sequence++
		}
	}
	recycleSenders(c.senders)
}

func (c *completion) deliverOne() {
	if c.future != nil {
		c.future.finish(c.result, c.err)
	}
	if c.f != nil {
		c.f(c.result, c.err)
	}
}

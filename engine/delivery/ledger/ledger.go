package ledger

import (
	"cmp"
	"fmt"
	"time"
)

// Sequence is a message's position in its partition, from 1.
type Sequence uint64

// DeliveryID identifies one delivery of one message. The delivery loop takes it from a counter that never decreases.
type DeliveryID uint64

// Key names a cursor.
type Key struct {
	Group, Topic, Partition uint16
	// Member is the id of the member that owns the cursor in a broadcast group. It is 0 in other groups, whose members
	// share the cursors.
	Member uint64
}

// cursorMapKey is a Key in a form without struct padding, so that a map can hash it as one block of memory.
type cursorMapKey [2]uint64

func (k Key) mapKey() cursorMapKey {
	return cursorMapKey{uint64(k.Group)<<32 | uint64(k.Topic)<<16 | uint64(k.Partition), k.Member}
}

func (k Key) String() string {
	s := fmt.Sprintf("group %d topic %d partition %d", k.Group, k.Topic, k.Partition)
	if k.Member != 0 {
		s += fmt.Sprintf(" member %d", k.Member)
	}
	return s
}

// Compare orders keys by group, topic, member, partition.
func (k Key) Compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Group, o.Group), cmp.Compare(k.Topic, o.Topic), cmp.Compare(k.Member, o.Member),
		cmp.Compare(k.Partition, o.Partition))
}

// Owner is the member that a partition is assigned to. The zero Owner means that it is unassigned.
type Owner struct {
	Member uint64
	Epoch  uint64 // ownership epoch; fences requests from earlier owners
}

// Source supplies the randomness for jitter. It is a seeded generator, such as math/rand/v2's *PCG.
type Source interface{ Uint64() uint64 }

// Reason is why an attempt failed.
type Reason uint8

// The reasons. Their values are persisted and must never change.
const (
	ReasonNack       Reason = iota + 1 // the consumer asked for a retry
	ReasonExpired                      // the lease expired
	ReasonConnection                   // the connection was lost with the message in flight
	ReasonRejected                     // the consumer rejected the message permanently
)

func (r Reason) String() string {
	switch r {
	case ReasonNack:
		return "nack"
	case ReasonExpired:
		return "expired"
	case ReasonConnection:
		return "connection"
	case ReasonRejected:
		return "rejected"
	default:
		return fmt.Sprintf("reason %d", uint8(r))
	}
}

// Verdict is the outcome of an ACK or a NACK.
type Verdict uint8

const (
	// Settling means that the event is queued. The delivery loop responds to the client once its record is committed.
	Settling Verdict = iota
	// Renewed means that the lease was renewed. Nothing is persisted.
	Renewed
	// UnknownDelivery means that no such delivery is in flight, for example because the message is finished or was
	// redelivered. Nothing changed.
	UnknownDelivery
	// StaleOwner means that the ownership epoch is not the partition's. Nothing changed.
	StaleOwner
	// Released means that the message is available again; nothing is persisted.
	Released
)

// Limits that do not depend on a group's settings.
const (
	// maxOpenPerCursor bounds Options.MaxOpen and what recovery accepts.
	maxOpenPerCursor = 1 << 20
	// MaxDeferred is how many messages of one cursor may be deferred, that is, wait in its window for their delay. At
	// this limit the cursor stops at the next delayed message, which holds up all fresh messages after it. Room limits
	// the total over all cursors.
	MaxDeferred = maxOpenPerCursor / 2
	// maxFailedAttempts is where the count of failed attempts saturates. The protocol's attempt field has 16 bits.
	maxFailedAttempts = 1<<16 - 2
	// MaxAttempts is the largest valid Options.MaxAttempts.
	MaxAttempts = maxFailedAttempts
	// deadlineQuantum, about 17 ms, is the granularity of deadlines. Rounding them up to it limits a cursor to one scan
	// for expired leases per quantum, whatever the clients do.
	deadlineQuantum = 1 << 24 * time.Nanosecond
	// never is later than every deadline.
	never = time.Duration(1<<63 - 1)
)

// Options are a group's delivery settings. They are shared by its cursors and not changed once in use.
type Options struct {
	Lease time.Duration // how long a consumer has to acknowledge a delivery
	// MaxAttempts is the number of deliveries after which a message is exhausted; 0 means no maximum.
	MaxAttempts int
	// Backoff holds the delays before the second, third, ... attempt; the last one repeats.
	Backoff []time.Duration
	// JitterPercent is the largest random addition to a delay, in percent of it. MaxDelay caps the sum.
	JitterPercent int
	MaxDelay      time.Duration
	// MaxAge, unless 0, is the age at which the delivery loop skips a message. It also caps every retry delay, even one
	// that the consumer chose, since a message that will be skipped must not block younger ones.
	MaxAge time.Duration
	// Ordered holds a message back until the previous one is finished.
	Ordered bool
	// Shared makes the group a work queue, in which several members hold leases at once; see Cursor.Select.
	Shared bool
	// ByKey turns on order per key; see Cursor.Admit. It requires that Shared is true and Ordered is false.
	ByKey bool
	// SuspectsApart makes Peek hold back suspect messages, which may have crashed a consumer, until
	// Cursor.SelectForSuspects is called. The cursor of a work queue does so even without this option. See suspects.go.
	SuspectsApart bool
	// Review makes the delivery loop check, for each failed message that waits for a retry, whether the group still
	// wants it. That check is a "retry review". An unwanted message can then be skipped at once, instead of blocking
	// others until its retry is due. See Waitlist.NextReview.
	Review bool
	// MaxOpen limits a cursor's open messages, not counting deferred ones. At the limit, the cursor opens no further
	// messages. Each open message needs about 50 bytes of memory. Room limits the total over all cursors.
	MaxOpen int
}

// DefaultOptions returns a 30 s lease, five attempts, and a backoff with jitter that doubles from 1 s up to 30 s.
func DefaultOptions() Options {
	return Options{
		Lease:         30 * time.Second,
		MaxAttempts:   5,
		Backoff:       []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 8 * time.Second, 16 * time.Second, 30 * time.Second},
		JitterPercent: 25,
		MaxDelay:      30 * time.Second,
		MaxOpen:       1 << 17,
	}
}

// Fixed sets a backoff of exactly the given delays, without jitter. The last delay repeats. Fixed retains the slice,
// which must not be empty.
func (o *Options) Fixed(delays []time.Duration) {
	o.Backoff, o.JitterPercent, o.MaxDelay = delays, 0, deadlineQuantum
	for _, d := range delays {
		o.MaxDelay = max(o.MaxDelay, d)
	}
}

// maxDelayMs is the largest delay that a FAIL or a DEFER can carry.
const maxDelayMs = 1<<32 - 1

// retryDelay returns the delay, with jitter, before the attempt that follows the given number of failures.
func (o *Options) retryDelay(failures int, src Source) time.Duration {
	d := o.Backoff[min(failures-1, len(o.Backoff)-1)]
	if span := uint64(d) / 100 * uint64(o.JitterPercent); span > 0 {
		d += time.Duration(src.Uint64() % (span + 1))
	}
	return min(d, o.MaxDelay)
}

// outOfAttempts reports whether e was rejected or has used all its attempts.
func (o *Options) outOfAttempts(e *openMessage) bool {
	return e.failureReason == ReasonRejected || (o.MaxAttempts > 0 && int(e.failedAttempts) >= o.MaxAttempts)
}

// roundUpDeadline rounds t up to a multiple of deadlineQuantum.
func roundUpDeadline(t time.Duration) time.Duration {
	return (t + deadlineQuantum - 1) &^ (deadlineQuantum - 1)
}

// Exhausted is a message that will not be retried, because it used all its attempts or was rejected. It stays open, and
// counts toward Stats.Depth, until the delivery loop finishes it with Cursor.Drop. To dead-letter the message, the
// delivery loop calls Cursor.Park before that.
type Exhausted struct {
	Cursor   *Cursor
	Sequence Sequence
	Failures int
	Reason   Reason // of the last failure
}

// Parked is a message whose dead letter may now be written, because the item that Cursor.Park queued is committed. The
// delivery loop writes the dead letter and then calls Cursor.Drop. Letters is the last sequence that the dead-letter
// topic had when Park was called. If the topic already has the dead letter after that sequence, it must not be written
// again.
type Parked struct {
	Cursor   *Cursor
	Sequence Sequence
	Letters  Sequence
	Failures int
	Reason   Reason // of the last failure
}

// Effects are what the delivery loop has to do after Apply, Tick or Restore. The delivery loop calls Reset before it
// reuses them.
type Effects struct {
	// Ready lists cursors that may have gained something to deliver. A cursor may appear more than once.
	Ready     []*Cursor
	Exhausted []Exhausted
	Parked    []Parked
	// Forgotten are cursors that a FORGET has removed.
	Forgotten      []Key
	RestoredLeases []RestoredLease
}

// Reset empties the effects and keeps their memory.
func (fx *Effects) Reset() {
	clear(fx.Ready) // or removed cursors would stay in memory
	fx.Ready = fx.Ready[:0]
	fx.Exhausted = fx.Exhausted[:0]
	fx.Parked = fx.Parked[:0]
	fx.Forgotten = fx.Forgotten[:0]
	fx.RestoredLeases = nil // only Restore has any
}

// reportExhausted reports e, a message of c that is out of attempts. It adds the message to fx.Parked if its dead
// letter may be written now, and otherwise to fx.Exhausted.
func (fx *Effects) reportExhausted(c *Cursor, e *openMessage) {
	if e.state == awaitingDeadLetter {
		fx.Parked = append(fx.Parked, Parked{c, e.seq, Sequence(e.deliveryID), int(e.failedAttempts), e.failureReason})
	} else {
		fx.Exhausted = append(fx.Exhausted, Exhausted{c, e.seq, int(e.failedAttempts), e.failureReason})
	}
}

func (fx *Effects) markReady(c *Cursor) {
	if n := len(fx.Ready); n == 0 || fx.Ready[n-1] != c {
		fx.Ready = append(fx.Ready, c)
	}
}

package rocketmq

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxReceipts and maxReceiptBytes bound a consumer's unfinished deliveries.
	maxReceipts     = 4096
	maxReceiptBytes = 16 << 20
	// gatherTime is how long a receive that has some messages waits for the rest of its batch.
	gatherTime = time.Millisecond
	// leaveTimeout bounds leaving a group.
	leaveTimeout = 3 * time.Second
)

// errDisconnected ends the session of a push consumer whose client has gone without notice.
var errDisconnected = errors.New("the client's connection has ended")

// consumer is one client's membership in a consumer group, with the receipts of its unfinished deliveries. The Go
// client renews their leases, so the invisible duration is kept here.
//
// A receipt handle is the consumer's random id, a dot and a serial number.
type consumer struct {
	id       string
	key      sessionKey
	member   *client.Consumer
	counters *counters
	unwatch  func() bool // stops watching a push consumer's connection

	mu       sync.Mutex
	tags     []string // the last that were found to be the group's
	receipts map[string]*receipt
	serial   uint64
	closed   bool
	// attemptID is that of the last receive with messages.
	attemptID string
}

type receipt struct {
	message   *client.Message
	attemptID string
	deadline  time.Time
	expiry    *time.Timer
}

func newConsumer(key sessionKey, member *client.Consumer, tags []string, n *counters) *consumer {
	return &consumer{
		id: rand.Text(), key: key, member: member, counters: n, tags: tags, receipts: map[string]*receipt{},
	}
}

func consumerID(handle string) string {
	id, _, _ := strings.Cut(handle, ".")
	return id
}

// pushes reports whether the deliveries last as long as the client's connection, which is what push consumers ask for.
func (k *consumer) pushes() bool { return k.key.conn != nil }

// checkTags returns an error unless tags are the group's. It asks the broker only when they have changed.
func (k *consumer) checkTags(ctx context.Context, c *client.Client, tags []string) error {
	k.mu.Lock()
	known := slices.Equal(k.tags, tags)
	k.mu.Unlock()
	if known {
		return nil
	}
	if _, err := (subscription{k.key.topic, k.key.group}).settingsFor(ctx, c, tags); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tags = tags
	return nil
}

// poll waits for up to most messages until ctx ends. An error means that the membership has ended.
func (k *consumer) poll(ctx context.Context, most int) ([]*client.Message, error) {
	messages := make([]*client.Message, most)
	n, err := k.member.Receive(ctx, messages)
	if err != nil && ctx.Err() == nil {
		return nil, err
	}
	if n > 0 && n < most { // one call returns messages of only one partition
		ctx, cancel := context.WithTimeout(ctx, gatherTime)
		defer cancel()
		for more := n; more > 0 && n < most; n += more {
			more, _ = k.member.Receive(ctx, messages[n:]) // the next poll reports an error
		}
	}
	return messages[:n], nil
}

// unfinished returns the number of receipts.
func (k *consumer) unfinished() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.receipts)
}

// capacity returns how many more receipts there may be. It first drops those that a failover has made useless.
func (k *consumer) capacity() int {
	if k.unfinished() >= maxReceipts {
		k.takeAll(func(r *receipt) bool { return !r.message.Active() })
	}
	return maxReceipts - k.unfinished()
}

// issue returns a receipt handle for m. Unless it is taken within the invisible time, the attempt has failed.
func (k *consumer) issue(m *client.Message, invisible time.Duration, attemptID string) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.serial++
	handle := k.id + "." + strconv.FormatUint(k.serial, 36)
	if k.closed { // the message has returned to the group
		return handle
	}
	k.attemptID = attemptID
	k.receipts[handle] = &receipt{
		m, attemptID, time.Now().Add(invisible), time.AfterFunc(invisible, func() { k.expire(handle) }),
	}
	k.counters.receipts.Add(1)
	return handle
}

// take ends a receipt and returns its message, or nil if there is no such receipt.
func (k *consumer) take(handle string) *client.Message {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.takeLocked(handle)
}

func (k *consumer) takeLocked(handle string) *client.Message {
	r := k.receipts[handle]
	if r == nil {
		return nil
	}
	r.expiry.Stop()
	delete(k.receipts, handle)
	k.counters.receipts.Add(-1)
	return r.message
}

func (k *consumer) takeAll(match func(*receipt) bool) (messages []*client.Message) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for handle, r := range k.receipts {
		if match(r) {
			messages = append(messages, k.takeLocked(handle))
		}
	}
	return messages
}

// extend restarts a receipt's invisible time, and reports whether the receipt is valid.
func (k *consumer) extend(handle string, invisible time.Duration) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.receipts[handle]
	if r == nil || r.message.Progress() != nil {
		return false
	}
	r.deadline = time.Now().Add(invisible)
	r.expiry.Reset(invisible)
	return true
}

func (k *consumer) expire(handle string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.receipts[handle]; r == nil || time.Now().Before(r.deadline) {
		return // it was taken or extended while this call waited for the lock
	}
	nack := client.NackOptions{Reason: protocol.NackRetryNow, Error: "not acknowledged within the invisible duration"}
	if k.takeLocked(handle).NackWith(nack) == nil { // otherwise the broker redelivers it anyway
		k.counters.invisibleTimeouts.Add(1)
	}
}

// takeBackLost releases the messages of the last receive if attemptID repeats it. A push consumer does that when it has
// missed the response, and would never finish them.
func (k *consumer) takeBackLost(attemptID string) {
	k.mu.Lock()
	repeated := attemptID != "" && attemptID == k.attemptID
	k.mu.Unlock()
	if repeated {
		releaseAll(k.takeAll(func(r *receipt) bool { return r.attemptID == attemptID }))
	}
}

// releaseAll gives back messages that the client has not seen, without using up an attempt.
func releaseAll(messages []*client.Message) {
	for _, m := range messages {
		if m != nil {
			_ = m.Release() // if the delivery has ended, the broker redelivers it anyway
		}
	}
}

// close leaves the group, which returns the unfinished messages without using up an attempt. If the client has gone, it
// does not: the connection to the broker is then cut too, so the broker counts an attempt and isolates a message that
// keeps killing its consumers.
func (k *consumer) close(cause error) {
	if k.pushes() {
		k.unwatch()
	}
	if !errors.Is(cause, errDisconnected) {
		ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
		defer cancel()
		_ = k.member.Close(ctx) // every ACK that a call reported was confirmed before
	}
	k.mu.Lock()
	k.closed = true
	k.mu.Unlock()
	k.takeAll(func(*receipt) bool { return true })
}

package gateway

import (
	"context"
	"crypto/sha256"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// A node that stops detaches the leases of its receipts, and the leader keeps those of queues with order per key or
// a limit on the jobs in flight. Any node can then settle such a receipt without knowing it: the handle ends with the
// message's position, and the lease's token is a hash of the handle and its owner's login. In other groups the
// leader only notes each deadline, and refuses to cancel the message before it.

// detachTimeout bounds the wait for the leader to commit detached leases.
const detachTimeout = 3 * time.Second

// ErrUnknownReceipt means that a handle stands for no detached lease of the caller.
var ErrUnknownReceipt = errors.New("the receipt is unknown, used or expired")

// positionSuffix returns the end of the handle for a delivery.
func positionSuffix(d Delivery) string {
	m, ok := d.(*client.Message)
	if !ok {
		return ""
	}
	return "-" + strconv.Itoa(int(m.Partition)) + "-" + strconv.FormatUint(m.Sequence, 10)
}

func leaseToken(owner Key, handle string) (token protocol.LeaseToken) {
	sum := sha256.Sum256([]byte(owner.Token + "\x00" + handle))
	copy(token[:], sum[:])
	return token
}

// Detach is Receipts.Close for a node that stops. In such a queue, each message stays leased until its receipt's deadline.
// If the session belongs to a connection, nothing can report its worker's end any more, so the group's lease applies.
func Detach(t *Receipts[*client.Message], owner Key) {
	// The lock is held until the commit, so that a call which misses its receipt here finds it at the leader.
	t.mu.Lock()
	defer t.mu.Unlock()
	var batch client.AckBatch
	for handle, r := range t.byHandle {
		left := max(time.Until(r.deadline), time.Millisecond)
		if owner.Conn != nil {
			left = 0
		}
		client.Internal.DetachLease(&batch, t.takeLocked(handle), left, leaseToken(owner, handle))
	}
	t.byHandle = nil
	ctx, cancel := context.WithTimeout(context.Background(), detachTimeout)
	defer cancel()
	_ = batch.Wait(ctx) // without a leader, the messages are delivered again as after a crash
}

// Settlement is what a worker asks for a receipt. The zero value acknowledges it.
type Settlement struct {
	Action protocol.SettleAction
	Nack   client.NackOptions // for protocol.SettleNack
	Lease  time.Duration      // for protocol.SettleExtend
}

// DetachedReceipt is a receipt that a node may have issued before it stopped.
type DetachedReceipt struct {
	topic   string
	request protocol.Settle
}

// ParseReceipt reads a handle that the caller presents, or returns ErrUnknownReceipt.
func ParseReceipt(caller Key, handle string) (DetachedReceipt, error) {
	_, position, _ := strings.Cut(handle, "-")
	first, second, _ := strings.Cut(position, "-")
	partition, badPartition := strconv.ParseUint(first, 10, 16)
	sequence, badSequence := strconv.ParseUint(second, 10, 64)
	if badPartition != nil || badSequence != nil {
		return DetachedReceipt{}, ErrUnknownReceipt
	}
	return DetachedReceipt{caller.Topic, protocol.Settle{
		Group: caller.Group, Partition: uint16(partition), Sequence: sequence, Token: leaseToken(caller, handle),
	}}, nil
}

// Settle waits until the leader has committed s. After any error but ErrUnknownReceipt, the receipt may still be valid.
func (r DetachedReceipt) Settle(ctx context.Context, c *client.Client, s Settlement) error {
	m := r.request
	m.Action, m.Reason, m.Error = s.Action, s.Nack.Reason, protocol.CleanNackError(s.Nack.Error)
	m.TimeMs = uint32((max(s.Lease, s.Nack.Delay) + time.Millisecond - 1) / time.Millisecond)
	err := client.Internal.Settle(ctx, c, r.topic, m)
	switch code, _ := protocol.CodeOf(err); code {
	case protocol.CodeUnknownDelivery, protocol.CodeUnknownTopic, protocol.CodeUnknownGroup,
		protocol.CodeUnknownPartition, protocol.CodeAccessDenied, protocol.CodeFeatureNotEnabled:
		return ErrUnknownReceipt
	case protocol.CodeDLQUnavailable, protocol.CodeDLQPathOverflow:
		return nil // the failure is committed, and the dead letter is the broker's concern
	default:
		return err
	}
}

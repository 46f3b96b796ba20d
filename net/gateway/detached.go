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

// Detach ends the receipts of a node that stops. In such a queue, each message stays leased until its receipt's deadline.
// If the session belongs to a connection, nothing can report its worker's end any more, so the group's lease applies.
func (w *Worker) Detach() {
	t := w.Receipts
	// The lock is held until the commit, so that a call which misses its receipt here finds it at the leader.
	t.mu.Lock()
	defer t.mu.Unlock()
	var batch client.AckBatch
	for handle, r := range t.byHandle {
		left := max(time.Until(r.deadline), time.Millisecond)
		if w.Key.Conn != nil {
			left = 0
		}
		client.Internal.DetachLease(&batch, t.takeLocked(handle), left, leaseToken(w.Key, handle))
	}
	t.byHandle = nil
	ctx, cancel := context.WithTimeout(context.Background(), detachTimeout)
	defer cancel()
	_ = batch.Wait(ctx) // without a leader, the messages are delivered again as after a crash
}

// detachedReceipt is a receipt that a node may have issued before it stopped.
type detachedReceipt struct {
	request protocol.Settle
	result  *error
}

// parseReceipt returns the request for a handle that the caller presents.
func parseReceipt(caller Key, handle string) (request protocol.Settle, ok bool) {
	_, position, _ := strings.Cut(handle, "-")
	first, second, _ := strings.Cut(position, "-")
	partition, badPartition := strconv.ParseUint(first, 10, 16)
	sequence, badSequence := strconv.ParseUint(second, 10, 64)
	return protocol.Settle{
		Group: caller.Group, Partition: uint16(partition), Sequence: sequence, Token: leaseToken(caller, handle),
	}, badPartition == nil && badSequence == nil
}

// settleDetached waits until the leader has committed how for each receipt. It stops at the first error that is not
// ErrUnknownReceipt, which becomes the result of the remaining ones.
func (s Settler) settleDetached(receipts []detachedReceipt, how Settlement) error {
	err := s.Connect(func(ctx context.Context, c *client.Client) error {
		for ; len(receipts) > 0; receipts = receipts[1:] {
			err := receipts[0].settle(ctx, c, s.Caller.Topic, how)
			if err != nil && !errors.Is(err, ErrUnknownReceipt) {
				return err
			}
			*receipts[0].result = err
		}
		return nil
	})
	for _, r := range receipts {
		*r.result = err
	}
	return err
}

func (r detachedReceipt) settle(ctx context.Context, c *client.Client, topic string, how Settlement) error {
	m := r.request
	m.Action, m.Reason, m.Error = how.Action, how.Nack.Reason, protocol.CleanNackError(how.Nack.Error)
	m.TimeMs = uint32((max(how.Lease, how.Nack.Delay) + time.Millisecond - 1) / time.Millisecond)
	err := client.Internal.Settle(ctx, c, topic, m)
	switch code, _ := protocol.CodeOf(err); code {
	case protocol.CodeUnknownTopic, protocol.CodeUnknownGroup, protocol.CodeUnknownPartition,
		protocol.CodeAccessDenied, protocol.CodeFeatureNotEnabled:
		return ErrUnknownReceipt
	default:
		return SettleResult(err)
	}
}

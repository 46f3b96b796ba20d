package client

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// detachedLease has the fields of a NACK with the flag DETACH, which lets a lease outlive the member that holds it.
type detachedLease struct {
	remainingMs uint32
	token       protocol.LeaseToken
}

func (a *ackRequest) detachesLease() bool { return a.details != nil && a.details.leaseToDetach != nil }

// detachLease asks the broker to keep m's lease even if this member leaves. The argument left is how long the lease
// continues, or 0 for the group's lease. The response is added to b.
func detachLease(b *AckBatch, m *Message, left time.Duration, token protocol.LeaseToken) {
	mb := m.assignedPartition.member
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if !m.Active() {
		return
	}
	if mb.sub.connected {
		// Most groups deliver the message again at once. Withdraw the credit of any Receive that has just ended, or the
		// message would come back here, and the broker would forget that it is running.
		mb.credit.returnOwedCredit()
	}
	leftMs := uint32(min((left+time.Millisecond-1)/time.Millisecond, protocol.MaxDetachedLeaseMs))
	a := ackRequest{msg: m, op: protocol.OpNack, waiter: make(chan error, 1)}
	a.details = &nackDetails{leaseToDetach: &detachedLease{leftMs, token}}
	b.trackResponse(a.waiter, mb.finishLocked(a))
}

// settleDetachedLease sends a SETTLE request for a lease that detachLease has separated from its member.
func settleDetachedLease(ctx context.Context, c *Client, topic string, m protocol.Settle) error {
	if err := validateGroup(topic, m.Group); err != nil {
		return ErrUnknownGroup // no group can have an invalid name
	}
	var t Topic
	route, err := c.runPlainOrGetRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, err = c.lookUpLocal(ctx, topic)
		return err
	})
	if err != nil {
		return err
	}
	if route != nil {
		home, local, inside := route.Locate(int(m.Partition))
		if !inside {
			return protocol.CodeUnknownPartition
		}
		if c, err = c.ShareClient(route.Shares[home]); err != nil {
			return err
		}
		if t, err = c.lookUpLocal(ctx, topic); err != nil {
			return err
		}
		m.Partition = local
	}
	m.TopicID, m.Incarnation = uint32(t.ID), protocol.UnknownIncarnation
	_, err = c.link.Call(ctx, m.AppendFrame(nil))
	return err
}

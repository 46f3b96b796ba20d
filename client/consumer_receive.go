package client

import (
	"cmp"
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// Receive waits for messages, puts up to len(into) of them into into, and returns their number, which is 0 only with an
// error or an empty slice. Each must be ended as one from Messages. It may be called concurrently.
//
// In a shared group the broker is asked only for what the waiting calls have room for, so nothing is kept from other
// members between calls. ConsumerOptions.SharedCreditCount still bounds the unfinished messages.
func (k *Consumer) Receive(ctx context.Context, into []*Message) (n int, err error) {
	if len(into) == 0 {
		return 0, nil
	}
	if !k.join() {
		return 0, cmp.Or(k.Err(), ErrClosed)
	}
	defer k.processes.Done()
	defer k.wakeAtEnd(ctx, &k.takers)()
	s := k.slots
	s.update(nil, func() { s.asked += len(into) })
	handed := 0
	defer s.update(nil, func() { s.asked, s.handed = s.asked-len(into), s.handed+handed })
	for n == 0 {
		work, taken := k.take(ctx, into)
		if work == nil {
			return 0, cmp.Or(ctx.Err(), k.Err(), ErrClosed)
		}
		member, rest := work.part.consumer, into[:taken]
		for ; len(rest) > 0 && !work.part.stop.Load(); rest = rest[1:] {
			if m := rest[0]; m.Active() && m.turn.CompareAndSwap(0, received) {
				into[n] = m
				n++
			}
		}
		if member.giveBack(work, rest); member.shared {
			handed = n
		}
		clear(into[n:taken])
	}
	return n, nil
}

// Limit lowers how many unfinished messages the consumer may have in a shared group, below
// ConsumerOptions.SharedCreditCount, until the next call. Limit(0) drains a worker: running handlers go on and their
// leases are renewed, while new messages go to other members. A message that is already on its way may still be handed
// out; see Message.Release. In other groups Limit has no effect.
func (k *Consumer) Limit(n int) { k.slots.update(nil, func() { k.slots.limit = max(n, 0) }) }

var errNoRelease = fmt.Errorf("%w: it cannot take a message back without using up an attempt", ErrBrokerTooOld)

// Release gives back a message on which no work was begun. It is available to the group again at once, and no attempt
// is used up. With ErrBrokerTooOld the message is still this consumer's; Close then gives it back in the same way.
func (m *Message) Release() error {
	k := m.consumer
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case m.ended.Load() || k.gone:
		return ErrDeliveryEnded
	case !k.negotiated:
		return errNoRelease
	}
	k.release(m)
	k.settleRevoke(m.part)
	return nil
}

func (k *Consumer) release(m *Message) {
	k.request(answer{m: m, op: protocol.OpNack, release: true})
	k.end(m, false)
}

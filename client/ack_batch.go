package client

import (
	"cmp"
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/protocol"
)

// AckBatch finishes many messages and then waits once for the broker to commit that. It gives the guarantee of AckSync
// and NackSync at about the cost of Ack. It is not atomic: each message succeeds or fails by itself.
//
// The zero value is ready to use. An AckBatch must not be used concurrently.
type AckBatch struct {
	pendingResponses []chan error
	firstSendErr     error
}

// Ack sends the ACKs of messages. It is fastest if they are sorted by partition and sequence.
func (b *AckBatch) Ack(messages ...*Message) {
	for len(messages) > 0 {
		n := 1
		for n < len(messages) && messages[n].assignedPartition == messages[0].assignedPartition {
			n++
		}
		b.ackPartition(messages[0].assignedPartition, messages[:n])
		messages = messages[n:]
	}
}

// ackPartition acknowledges messages of one partition. All but the last go into ACK_RANGES frames, whose commit the
// broker may delay. The last message gets an ACK frame of its own, which the broker commits without that delay.
func (b *AckBatch) ackPartition(part *assignedPartition, messages []*Message) {
	mb := part.member
	if mb == nil {
		for _, m := range messages {
			b.firstSendErr = cmp.Or(b.firstSendErr, m.reportTestAck(nil))
		}
		return
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	// A frame has only one result, so other callers' ACKs must not share a frame with these.
	mb.acks.sendBuffered()
	for i, m := range messages {
		if i == len(messages)-1 || !m.Active() || !mb.canBufferAcks() {
			waiter := make(chan error, 1)
			b.trackResponse(waiter, mb.finishLocked(ackRequest{msg: m, op: protocol.OpAck, waiter: waiter}))
			continue
		}
		mb.acks.bufferAck(m, 1, true)
		if last := &part.bufferedAcks[len(part.bufferedAcks)-1]; last.waiter == nil {
			last.waiter = make(chan error, 1)
			b.trackResponse(last.waiter, nil)
		}
		mb.endDelivery(m)
	}
	mb.acks.sendBuffered()
	mb.tryConfirmRevoke(part)
}

// Nack reports that a message failed, like Message.NackWith.
func (b *AckBatch) Nack(m *Message, opts NackOptions) {
	waiter := make(chan error, 1)
	b.trackResponse(waiter, m.assignedPartition.member.nack(m, opts, waiter))
}

// trackResponse makes Wait wait for a request's response. If sending the request failed, it records err instead.
func (b *AckBatch) trackResponse(waiter chan error, err error) {
	b.firstSendErr = cmp.Or(b.firstSendErr, err)
	if err == nil {
		b.pendingResponses = append(b.pendingResponses, waiter)
	}
}

// Wait returns nil when the broker has committed every ACK and NACK. A dead letter may still be written later.
// Otherwise it returns one of the errors, as AckSync would, and any of the messages may be delivered again.
// The batch is empty afterwards.
func (b *AckBatch) Wait(ctx context.Context) error {
	pending, first := b.pendingResponses, b.firstSendErr
	*b = AckBatch{}
	for _, waiter := range pending {
		if err := awaitResponse(ctx, waiter, nil); !errors.Is(err, protocol.CodeDLQUnavailable) {
			first = cmp.Or(first, err)
		}
	}
	return first
}

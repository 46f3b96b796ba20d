package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Message is a delivered message. Finish it with exactly one call of Ack, Nack, one of their variants, or Release. Run
// does that for you.
//
// Key and Value belong to the application: they stay valid and are never reused. Small messages that arrived together
// share memory, so keeping one retains about 64 KiB, or its whole batch. Copy what you keep for long.
type Message struct {
	Topic     string
	Partition uint16
	// Sequence is the message's number in its partition. Topic, Partition and Sequence identify a message across
	// redeliveries.
	Sequence uint64
	Key      []byte
	Value    []byte
	// Attempt starts at 1, and is one more than the number of failed attempts that the broker has recorded.
	Attempt     uint16
	ProducerID  uint64
	ProducerSeq uint64
	// Redriven reports that the message was republished from a dead-letter topic after an earlier copy failed.
	Redriven bool

	// The small fields come first and share words, because allocating this struct is much of a delivery's cost.
	inRenewalQueue    bool // it waits in the renewalQueue
	connectionLost    bool // its connection was lost, and it has not been acknowledged since
	timeType          batch.TimeType
	extraMessageCount uint16 // how many more messages this Message stands for; see member_runs.go
	memoryCharged     bool   // it counts against the MemoryLimit
	creditBytes       uint32
	ended             atomic.Bool

	properties        *rawProperties // nil if there are none
	storedAtMs        int64
	assignedPartition *assignedPartition
	deliveryID        uint64
	ownershipEpoch    uint64
	storedBatch       *batch.Run      // the content, if this Message stands for several
	expiredSeqs       map[uint64]bool // its sequences whose delivery the broker has ended
	processingStage   atomic.Uint64   // how far the application has got with the message; see stageRunning
	startedTick       uint64          // the tick at which the application got it; the current tick while it is queued
	renewedTick       uint64          // tick of the last PROGRESS, or of the delivery
	prev, next        *Message        // in the partition's list of unfinished messages
}

// Properties decodes the message's headers, tag, id and producer time. Header values belong to the application, like
// Key and Value.
func (m *Message) Properties() Properties {
	if m.properties == nil {
		return Properties{}
	}
	return m.properties.decode()
}

// StoredAt returns when the broker stored the message.
func (m *Message) StoredAt() time.Time { return optionalTime(m.storedAtMs) }

// Ack acknowledges the message without waiting for the broker. The ACK is sent shortly afterwards, together with
// others; if the connection breaks first, the message is redelivered. ErrDeliveryEnded means that the message will be
// redelivered anyway, or was already finished.
func (m *Message) Ack() error {
	return m.assignedPartition.member.finishMessage(ackRequest{msg: m, op: protocol.OpAck})
}

// AckSync acknowledges the message and waits until the broker has committed the ACK. ErrUnknownDelivery means that the
// broker had already ended the delivery. If the cluster lost its majority meanwhile, an earlier attempt to send this
// same ACK may be what ended it.
func (m *Message) AckSync(ctx context.Context) error {
	response := make(chan error, 1)
	return awaitResponse(ctx, response,
		m.assignedPartition.member.finishMessage(ackRequest{msg: m, op: protocol.OpAck, waiter: response}))
}

// awaitResponse waits for the response to an ACK or NACK, unless sending it has failed with err.
func awaitResponse(ctx context.Context, response <-chan error, err error) error {
	if err != nil {
		return err
	}
	select {
	case err := <-response:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Nack reports that the message failed, without waiting for the broker. NackRetryLater has it redelivered
// after a pause and NackRetryNow at once. NackReject moves it to the group's dead-letter topic.
func (m *Message) Nack(reason NackReason) error {
	return m.NackWith(NackOptions{Reason: reason})
}

// Progress renews the lease of a slow message. The library does that by itself for up to ConsumerOptions.MaxProcessing;
// calling Progress restarts that period.
func (m *Message) Progress() error {
	mb := m.assignedPartition.member
	if mb == nil {
		return m.reportTestProgress()
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if m.ended.Load() {
		return ErrDeliveryEnded
	}
	m.startedTick = mb.connectedTicks
	mb.renewLease(m)
	return nil
}

// Active reports whether this consumer can still finish the message. It becomes false when the message is finished, its
// partition is revoked or the connection is lost. It is best to stop working on the message then.
func (m *Message) Active() bool { return !m.ended.Load() }

// Release gives back a message on which no work was started. It is available to the group again at once, without using
// up an attempt.
func (m *Message) Release() error {
	mb := m.assignedPartition.member
	if mb == nil {
		return m.reportTestRelease()
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if m.ended.Load() || mb.sub.leaveSent {
		return ErrDeliveryEnded
	}
	mb.releaseMessage(m)
	mb.tryConfirmRevoke(m.assignedPartition)
	return nil
}

// messagesPerBlock and valueBlockBytes are how many Message structs, and bytes of keys and values, are allocated at
// once.
const (
	messagesPerBlock = 64
	valueBlockBytes  = 64 << 10
)

// messageArena allocates messages, properties and bytes in blocks. Its fields are the unused remainders of the current
// blocks. Memory is never reused.
type messageArena struct {
	messages   []Message
	properties []rawProperties
	bytes      blockCopier
}

// setContent sets msg's content and metadata from m, without copying the bytes.
func (a *messageArena) setContent(msg *Message, m *batch.Stored) {
	msg.Sequence, msg.Key, msg.Value = m.Sequence, nilIfEmpty(m.Key), nilIfEmpty(m.Value)
	msg.ProducerID, msg.ProducerSeq = m.ProducerID, m.ProducerSeq
	msg.Redriven, msg.storedAtMs, msg.timeType = m.Redriven, m.StoredAtMs, m.TimeType
	if raw := rawPropertiesOf(&m.Message); m.Batched && raw.anySet() {
		msg.properties = allocFromBlock(&a.properties)
		*msg.properties = raw
	}
}

// allocFromBlock returns a zeroed element of *block, and allocates a new block when that is used up.
func allocFromBlock[T any](block *[]T) *T {
	if len(*block) == 0 {
		*block = make([]T, messagesPerBlock)
	}
	v := &(*block)[0]
	*block = (*block)[1:]
	return v
}

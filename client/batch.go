package client

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// BatchHandler processes a batch of messages. Returning nil acknowledges all of them, except those on which the handler
// has called Fail. After an error or a panic, all of them are retried in batches of at most half the size, and alone on
// their last attempt. That way, one bad message does not cause the others to be dead-lettered. For the same reason,
// returning ErrReject dead-letters only a batch of one message; for a larger batch it is an ordinary error.
//
// ctx ends under the same conditions as for a Handler. If the handler returns ctx.Err(), or any error after a
// revocation, the batch is given back without using up an attempt. To acknowledge the messages that are finished, call
// Fail with that error on the others and return nil.
type BatchHandler func(ctx context.Context, b *Batch) error

// Batch holds messages of one partition, in the order of their delivery.
//
// A Batch is borrowed: it, its Messages and their keys, values and header values are valid only until the handler
// returns, and their memory is then reused. Copy what you keep. Programs built with -race overwrite keys and values at
// that point, so that a mistake shows in tests.
type Batch struct {
	Topic     string
	Partition uint16
	// Messages is never empty. The handler may reorder or shorten it, which does not change what is acknowledged.
	Messages []BatchMessage

	outcome *batchOutcome
}

// Acked returns a channel that receives one value after the handler has returned: nil once the broker has committed
// the ACK of every message that succeeded, and otherwise an error as from Message.AckSync. Call it in the handler, but
// do not wait for it there. The channel stays valid, and need not be read.
func (b *Batch) Acked() <-chan error {
	v := b.outcome
	v.mu.Lock()
	defer v.mu.Unlock()
	v.ackWaiters = append(v.ackWaiters, make(chan error, 1))
	return v.ackWaiters[len(v.ackWaiters)-1]
}

// BatchMessage is a message of a Batch. Its fields and methods mean the same as those of Message.
type BatchMessage struct {
	Sequence    uint64
	Key         []byte
	Value       []byte
	ProducerID  uint64
	ProducerSeq uint64
	Attempt     uint16
	Redriven    bool

	index      int32 // its position in the batch before the handler could reorder it
	storedAtMs int64
	properties rawProperties
	outcome    *batchOutcome
}

// Properties decodes the message's headers, tag, id and producer time. Header values are borrowed, like Key and Value.
func (m *BatchMessage) Properties() Properties { return m.properties.decode() }

// StoredAt returns when the broker stored the message.
func (m *BatchMessage) StoredAt() time.Time { return optionalTime(m.storedAtMs) }

// Fail marks this message as failed, as if a Handler had returned err for it. The message is retried, or dead-lettered
// if err is ErrReject. The other messages are unaffected. A nil err does nothing, so m.Fail(process(m)) is enough. Any
// goroutine may call Fail, on any copy of the message, until the handler returns.
func (m *BatchMessage) Fail(err error) {
	if err != nil {
		m.outcome.recordFailure(int(m.index), err)
	}
}

func (m *BatchMessage) fillFromStored(s *batch.Stored) {
	m.Sequence, m.ProducerID, m.ProducerSeq = s.Sequence, s.ProducerID, s.ProducerSeq
	m.Key, m.Value = nilIfEmpty(s.Key), nilIfEmpty(s.Value)
	m.Redriven, m.storedAtMs, m.properties = s.Redriven, s.StoredAtMs, rawPropertiesOf(&s.Message)
}

func (m *BatchMessage) fillFromMessage(s *Message) {
	*m = BatchMessage{
		Sequence: s.Sequence, Key: s.Key, Value: s.Value, ProducerID: s.ProducerID, ProducerSeq: s.ProducerSeq,
		Redriven: s.Redriven, storedAtMs: s.storedAtMs,
	}
	if s.properties != nil {
		m.properties = *s.properties
	}
}

func nilIfEmpty(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return b
}

// batchOutcome records a handler's calls of Fail and Acked. Each batch has its own, so a call after the handler has
// returned affects no other batch.
type batchOutcome struct {
	mu            sync.Mutex
	errorsByIndex map[int]error // by the message's index in the batch
	ackWaiters    []chan error
}

func (v *batchOutcome) recordFailure(index int, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.errorsByIndex == nil {
		v.errorsByIndex = map[int]error{}
	}
	v.errorsByIndex[index] = err
}

// take returns the recorded failures and ACK waiters, and clears them.
func (v *batchOutcome) take() (failed map[int]error, acked []chan error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	failed, acked, v.errorsByIndex, v.ackWaiters = v.errorsByIndex, v.ackWaiters, nil, nil
	return failed, acked
}

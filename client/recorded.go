package client

import (
	"bytes"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/testhook"
	"github.com/mortarmq/mortarmq/internal/batch"
)

// A test message is one that package mortartest has made for an application's test. Its partition has no member, and
// has an observer that records the calls of Ack and similar methods. Real deliveries pay only a nil check for this.

func init() {
	testhook.Client = testhook.Hooks[Record, Message, NackOptions, Batch]{
		NewMessage: newTestMessage, NewBatch: newTestBatch,
	}
}

type testEventObserver = func(testhook.Event, NackOptions)

// newTestMessage encodes r as a producer would, so that the handler sees what a broker would deliver.
func newTestMessage(r Record, observe testEventObserver) (m *Message, end func(), err error) {
	if err := r.Validate(); err != nil {
		return nil, nil, err
	}
	key, value := r.encodedKeyValue()
	stored := batch.Stored{Sequence: 1, Batched: true, StoredAtMs: time.Now().UnixMilli()}
	stored.Key, stored.Value, stored.Redriven = bytes.Clone(key), bytes.Clone(value), r.Redriven
	if err := r.Properties.encode(&stored.Message, new([]byte)); err != nil {
		return nil, nil, err
	}
	m = &Message{Topic: "test", Attempt: 1, assignedPartition: &assignedPartition{testObserver: observe}}
	new(messageArena).setContent(m, &stored)
	return m, func() { m.ended.Store(true) }, nil
}

func newTestBatch(messages []*Message) (*Batch, func() (map[int]error, []chan error)) {
	b := &Batch{Topic: messages[0].Topic, Messages: make([]BatchMessage, len(messages)), outcome: new(batchOutcome)}
	for i, m := range messages {
		view := &b.Messages[i]
		view.fillFromMessage(m)
		view.Attempt, view.index, view.outcome = m.Attempt, int32(i), b.outcome
	}
	return b, b.outcome.take
}

func (m *Message) reportTestAck(waiter chan error) error {
	return m.reportTestEvent(testhook.Ack, NackOptions{}, waiter)
}

func (m *Message) reportTestNack(opts NackOptions, waiter chan error) error {
	return m.reportTestEvent(testhook.Nack, opts, waiter)
}

func (m *Message) reportTestProgress() error {
	return m.reportTestEvent(testhook.Progress, NackOptions{}, nil)
}
func (m *Message) reportTestRelease() error {
	return m.reportTestEvent(testhook.Release, NackOptions{}, nil)
}

func (m *Message) reportTestEvent(event testhook.Event, opts NackOptions, waiter chan error) error {
	if !m.ended.CompareAndSwap(false, event != testhook.Progress) {
		return ErrDeliveryEnded
	}
	m.assignedPartition.testObserver(event, opts)
	if waiter != nil {
		waiter <- nil
	}
	return nil
}

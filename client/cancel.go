package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// The refusals of Cancel, besides ErrMessageInFlight. They change nothing.
const (
	// ErrUnknownMessage says that there is no such message, or that the broker no longer remembers its id.
	ErrUnknownMessage = protocol.CodeUnknownMessage
	// ErrMessageFinished says that every consumer group has finished the message.
	ErrMessageFinished = protocol.CodeMessageFinished
)

// ErrInvalidCancel refuses a CancelTarget before anything is sent.
var ErrInvalidCancel = errors.New("client: invalid message to cancel")

// CancelTarget names a message by its id, its position or both.
type CancelTarget struct {
	// ID without a position finds a message that was sent with PublishOnce, as long as the broker remembers its id.
	// Together with a position, ID must match the id of the message at that position, however it was published.
	ID string
	// Key and Murmur2 determine the message's partition, so they must be what it was published with. They are ignored
	// if Sequence or InPartition is set. If the topic has grown, Cancel also looks where the key led before.
	Key     []byte
	Murmur2 bool
	// Partition and Sequence are the message's position, unless Sequence is 0.
	Partition uint16
	Sequence  uint64
	// InPartition looks for ID in Partition, for a message that was published with OnceOptions.Route.
	InPartition bool
}

// CancelResult is the position of a cancelled message.
type CancelResult struct {
	Partition uint16
	Sequence  uint64
}

// Cancel prevents any further delivery of a message to any consumer group, even a group that is created or reset later.
// It writes no dead letter. The message's id can be used again, so to reschedule a job, cancel it and publish it again.
// Cancelling a message twice succeeds. The message is not erased: a Reader, Find and Kafka consumers outside share
// groups still get it.
//
// The error is ErrUnknownMessage, ErrMessageInFlight if any group's consumer has the message, or ErrMessageFinished. It
// needs feature level 6. If m has an ID, it needs the publish grant; otherwise it needs the admin grant.
func (c *Client) Cancel(ctx context.Context, topic string, m CancelTarget) (CancelResult, error) {
	result, err := m.cancel(ctx, c, topic)
	if isStaleTopicError(err) {
		c.topicLookups.forget(topic)
		result, err = m.cancel(ctx, c, topic)
	}
	if err != nil {
		return CancelResult{}, fmt.Errorf("cancel in %q: %w", topic, err)
	}
	return result, nil
}

// Validate returns the error with which Cancel would refuse m before sending anything.
func (m CancelTarget) Validate() error {
	switch {
	case m.ID == "" && m.Sequence == 0:
		return fmt.Errorf("%w: give an id, or a partition and a sequence from 1", ErrInvalidCancel)
	case len(m.ID) > math.MaxUint8:
		return fmt.Errorf("%w: the id has %d bytes; the limit is %d", ErrInvalidCancel, len(m.ID), math.MaxUint8)
	case !utf8.ValidString(m.ID):
		return fmt.Errorf("%w: the id must be UTF-8", ErrInvalidCancel)
	case len(m.Key) > MaxKeyLen:
		return fmt.Errorf("%w: the key has %d bytes; the limit is %d", ErrInvalidCancel, len(m.Key), MaxKeyLen)
	case m.Partition != 0 && m.Sequence == 0 && !m.InPartition:
		return fmt.Errorf("%w: a partition needs a sequence, or InPartition", ErrInvalidCancel)
	}
	return nil
}

func (m CancelTarget) cancel(ctx context.Context, c *Client, topic string) (CancelResult, error) {
	if err := m.Validate(); err != nil {
		return CancelResult{}, err
	}
	t, err := c.topicLookups.find(ctx, c, topic)
	if err != nil {
		return CancelResult{}, err
	}
	if m.Sequence != 0 || m.InPartition {
		return m.cancelInPartition(ctx, t)
	}
	var result CancelResult
	for _, m.Partition = range t.partitionsOf(m.Key, m.ID, m.Murmur2) {
		if result, err = m.cancelInPartition(ctx, t); !errors.Is(err, ErrUnknownMessage) {
			break
		}
	}
	return result, err
}

func (m CancelTarget) cancelInPartition(ctx context.Context, t *cachedTopic) (CancelResult, error) {
	t, err := t.ensurePartition(ctx, m.Partition)
	if err != nil {
		return CancelResult{}, err
	}
	var result protocol.CancelResult
	err = t.withPartition(ctx, m.Partition, func(share *cachedPlacement, local uint16) error {
		request := protocol.Cancel{
			TopicID: uint32(share.topic.ID), Incarnation: share.incarnation,
			Partition: local, Sequence: m.Sequence, ID: []byte(m.ID),
		}
		payload, err := share.client.link.CallPooled(ctx, link.Request{
			BuildFrame: func(conn *link.Conn) ([]byte, error) {
				return request.AppendFrame(nil), share.verifyTopicOnConn(conn)
			},
		})
		if err != nil {
			return err
		}
		return result.Decode(payload)
	})
	return CancelResult{m.Partition, result.Sequence}, err
}

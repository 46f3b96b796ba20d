package client

import (
	"bytes"
	"context"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

func listDelayed(
	ctx context.Context, c *Client, topic string, m protocol.Delayed,
) (result protocol.DelayedResult, partitions uint16, err error) {
	frame := func(s *cachedPlacement, local uint16) []byte {
		m.TopicID, m.Incarnation, m.Partition = uint32(s.topic.ID), s.incarnation, local
		return m.AppendFrame(nil)
	}
	partitions, err = listJobs(ctx, c, topic, m.Partition, &result, frame)
	return result, partitions, err
}

// listJobs sends the frame of a DELAYED to the leader of a partition, and decodes the response into
// result. It returns the topic's partition count.
func listJobs(
	ctx context.Context, c *Client, topic string, partition uint16, result interface{ Decode([]byte) error },
	frame func(s *cachedPlacement, local uint16) []byte,
) (partitions uint16, err error) {
	list := func() error {
		t, err := c.topicLookups.find(ctx, c, topic)
		if err == nil {
			t, err = t.ensurePartition(ctx, partition)
		}
		if err != nil {
			return err
		}
		partitions = t.topic.Partitions
		return t.withPartition(ctx, partition, func(s *cachedPlacement, local uint16) error {
			payload, err := s.client.link.CallPooled(ctx, link.Request{BuildFrame: func(conn *link.Conn) ([]byte, error) {
				return frame(s, local), s.verifyTopicOnConn(conn)
			}})
			if err != nil {
				return err
			}
			return result.Decode(bytes.Clone(payload))
		})
	}
	if err = list(); isStaleTopicError(err) {
		c.topicLookups.forget(topic)
		err = list()
	}
	return partitions, err
}

// markCancelled sets Cancelled in messages, which the node of l has returned in order from one of its partitions.
func markCancelled(l *readConn, partition uint16, messages []StoredMessage) (err error) {
	var known protocol.CancelledResult
	for i := range messages {
		m := &messages[i]
		if m.Sequence >= known.Next {
			known, err = l.listCancelled(partition, m.Sequence)
			if err != nil {
				return err
			}
		}
		m.Cancelled = known.Has(m.Sequence)
	}
	return nil
}

// listCancelled lists a partition's cancelled messages from a sequence on.
func (l *readConn) listCancelled(partition uint16, from uint64) (result protocol.CancelledResult, err error) {
	request := protocol.Cancelled{
		TopicID: uint32(l.topic.ID), Incarnation: l.binding.incarnation(), Partition: partition, From: from,
	}
	payload, err := l.RoundTrip(protocol.OpCancelled, request.AppendFrame(nil))
	if err == nil {
		err = result.Decode(payload)
	}
	return result, err
}

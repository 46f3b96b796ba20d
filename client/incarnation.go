package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// TopicIncarnation returns a number that, together with Topic.ID, identifies a topic even after ids have been reused.
// It is 0 for the first topic with an id. A message in a dead-letter topic has its source topic's incarnation as its
// ProducerSeq. For a spread topic it is Route.ID, while dead letters have the incarnation of their share.
func (c *Client) TopicIncarnation(ctx context.Context, name string) (uint64, error) {
	var incarnation uint64
	r, err := c.runPlainOrGetRoute(ctx, name, func(ctx context.Context) (err error) {
		incarnation, err = c.localIncarnation(ctx, name)
		return err
	})
	if r != nil {
		return r.ID, nil
	}
	return incarnation, err
}

func (c *Client) localIncarnation(ctx context.Context, name string) (uint64, error) {
	if err := protocol.ValidateLookup([]byte(name)); err != nil {
		return 0, fmt.Errorf("look up: %w", err)
	}
	request := protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagIncarnation}
	payload, err := c.link.Call(ctx, request.AppendFrame(nil))
	var result protocol.IncarnationResult
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return 0, fmt.Errorf("look up %q: %w", name, err)
	}
	return result.Incarnation, nil
}

// topicBinding records which incarnation of a topic a session uses. It lets the session detect, on a later connection,
// that the topic's id now belongs to another topic.
type topicBinding struct {
	hasIncarnation   bool
	knownIncarnation uint64
}

// incarnation returns the incarnation to send in requests, or protocol.UnknownIncarnation if it is not known.
func (b *topicBinding) incarnation() uint64 {
	if !b.hasIncarnation {
		return protocol.UnknownIncarnation
	}
	return b.knownIncarnation
}

// bindTopic calls checkTopic, and then records the topic's incarnation in b or checks that it is unchanged.
func (c *Client) bindTopic(l *link.Conn, t *Topic, b *topicBinding) error {
	if err := c.checkTopic(l, t); err != nil {
		return err
	}
	result, err := c.lookUpOnConn(l, t, protocol.DeclareFlagIncarnation)
	if err != nil {
		return err
	}
	var r protocol.IncarnationResult
	if err := r.Decode(result); err != nil {
		return err
	}
	switch {
	case !b.hasIncarnation || r.Incarnation == b.knownIncarnation:
		*b = topicBinding{true, r.Incarnation}
		return nil
	case l.CheckLeader() != nil: // this node may be a former leader with outdated metadata
		return fmt.Errorf("topic %q has incarnation %d at %s, expected %d", t.Name, r.Incarnation, l.Addr,
			b.knownIncarnation)
	default:
		return &topicReplacedError{fmt.Sprintf("topic %q was deleted and recreated", t.Name)}
	}
}

// errTopicReplaced ends a session whose topic was deleted, or replaced by another of the same name.
var errTopicReplaced = errors.New("the topic was deleted or replaced")

// topicReplacedError matches both errTopicReplaced and ErrUnknownTopic. It does not use the text of ErrUnknownTopic,
// because another topic with the same name may exist.
type topicReplacedError struct{ text string }

func (e *topicReplacedError) Error() string { return e.text }
func (*topicReplacedError) Unwrap() []error { return []error{errTopicReplaced, ErrUnknownTopic} }

// checkTopic checks that the topic's name still maps to t.ID. Messages carry only the id, which may belong to another
// topic after a restore or a deletion. If the topic has grown, it updates t.Partitions. No other request may be in
// flight on l.
func (c *Client) checkTopic(l *link.Conn, t *Topic) error {
	result, err := c.lookUpOnConn(l, t, protocol.DeclareFlagLookup)
	if err != nil {
		return err
	}
	var r protocol.DeclareResult
	if err := r.Decode(result); err != nil {
		return err
	}
	if (r.TopicID != t.ID || r.Partitions < t.Partitions) && l.CheckLeader() != nil {
		// This node may be a former leader with outdated metadata.
		return fmt.Errorf("topic %q has id %d and %d partitions at %s, expected id %d and %d partitions",
			t.Name, r.TopicID, r.Partitions, l.Addr, t.ID, t.Partitions)
	}
	if r.TopicID == t.ID {
		t.Partitions = max(t.Partitions, r.Partitions)
	}
	if r.TopicID != t.ID || r.Partitions != t.Partitions {
		return &topicReplacedError{fmt.Sprintf("topic %q was recreated, or the broker's data was replaced: it has id %d and %d partitions, expected id %d and %d partitions",
			t.Name, r.TopicID, r.Partitions, t.ID, t.Partitions)}
	}
	return nil
}

// lookUpOnConn sends a DECLARE with flags for a session's topic and returns the result.
func (c *Client) lookUpOnConn(l *link.Conn, t *Topic, flags uint16) ([]byte, error) {
	defer func(was time.Duration) { l.ReadTimeout = was }(l.ReadTimeout)
	l.ReadTimeout = min(l.ReadTimeout, c.cfg.DialTimeout)
	defer c.link.ScanWhileOverdue(l)()
	m := protocol.Declare{Topic: []byte(t.Name), Flags: flags}
	result, err := l.RoundTrip(protocol.OpDeclare, m.AppendFrame(nil))
	if errors.Is(err, ErrUnknownTopic) {
		return nil, fmt.Errorf("topic %q no longer exists: %w: %w", t.Name, errTopicReplaced, err)
	}
	if err != nil {
		return nil, fmt.Errorf("look up %q: %w", t.Name, err)
	}
	return result, nil
}

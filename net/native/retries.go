package native

import (
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// The audit log's names for what a RETRIES changes.
const (
	retryNow      = "group.retry"
	deadLetterNow = "group.dead_letter"
)

// retriesRequirement returns the access rule of a RETRIES. As with a reset, whoever may describe the group may preview.
func retriesRequirement(payload []byte) (accessRequirement, error) {
	var m protocol.Retries
	if err := m.Decode(payload); err != nil {
		return accessRequirement{}, err
	}
	need := access.Need{Action: access.DescribeGroup, Group: string(m.Group)}
	if m.Changes() {
		need.Action = access.ManageGroup
	}
	return accessRequirement{Need: need, topic: parseTopicRefPrefix(payload)}, nil
}

// hideRetryErrors removes the request for error texts from a valid RETRIES, unless the user may see them.
func (g *grants) hideRetryErrors(payload []byte, topic string) {
	if !g.session.MayReadErrors(topic) {
		payload[len(payload)-1] &^= protocol.RetriesErrors
	}
}

// auditRetries arranges for the change that a RETRIES makes to be logged once its outcome is known.
func (c *conn) auditRetries(req uint64, payload []byte) {
	var m protocol.Retries
	if m.Decode(payload) != nil || !m.Changes() {
		return
	}
	change := access.Change{Op: retryNow, Group: string(m.Group), Detail: describeRetries(&m)}
	if m.Action == protocol.RetriesDeadLetter {
		change.Op = deadLetterNow
	}
	if t := c.srv.topicOf(m.TopicID, m.Incarnation); t != nil {
		change.Topic = t.Name
	}
	c.responseObservers.add(req, func(response []byte) []byte {
		var ok protocol.OKFrame
		var result protocol.RetriesResult
		switch code := errorCode(response); {
		case response == nil:
			change.Unconfirmed = "the connection closed before the response"
		case code == protocol.CodeDLQUnavailable, code == protocol.CodeStorageHighWatermark,
			mayHaveCommitted(change.Op, code):
			change.Unconfirmed = code.Name()
		case code != 0, ok.Decode(response[protocol.HeaderSize:]) != nil, result.Decode(ok.Result) != nil,
			result.Messages == 0:
			return response
		default:
			change.Detail += fmt.Sprintf(" messages=%d", result.Messages)
			if result.Taken {
				change.Detail += " taken"
			}
		}
		c.session.Changed(change)
		return response
	})
}

// describeRetries formats the selection of a RETRIES for the audit log.
func describeRetries(m *protocol.Retries) string {
	var words []string
	if !m.Has(protocol.RetriesAllPartitions) {
		words = append(words, fmt.Sprintf("partition=%d", m.Partition))
	}
	if m.Has(protocol.RetriesAllMessages) {
		words = append(words, "all")
	} else {
		words = append(words, fmt.Sprintf("sequence=%d", m.Sequence))
	}
	if m.Has(protocol.RetriesForce) {
		words = append(words, "force")
	}
	return strings.Join(words, " ")
}

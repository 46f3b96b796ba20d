package native

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// cancelMessage is the audit log's name for a CANCEL.
const cancelMessage = "message.cancel"

// cancelRequirement returns the access rule of a CANCEL. A publisher must know the message's id, which the engine
// verifies. Positions are easy to guess, so one alone needs the same grant as a purge.
func cancelRequirement(payload []byte) (accessRequirement, error) {
	var m protocol.Cancel
	if err := m.Decode(payload); err != nil {
		return accessRequirement{}, err
	}
	need := access.Need{Action: access.Publish}
	if len(m.ID) == 0 {
		need.Action = access.ManageTopic
	}
	return accessRequirement{Need: need, topic: parseTopicRefPrefix(payload), usesPublishQuota: len(m.ID) > 0}, nil
}

// auditCancel arranges for a CANCEL by position alone to be logged once its outcome is known. One with an id is an
// application's ordinary traffic.
func (c *conn) auditCancel(req uint64, payload []byte) {
	var m protocol.Cancel
	if m.Decode(payload) != nil || len(m.ID) > 0 {
		return
	}
	change := access.Change{Op: cancelMessage, Detail: fmt.Sprintf("partition=%d sequence=%d", m.Partition, m.Sequence)}
	if t := c.srv.topicOf(m.TopicID, m.Incarnation); t != nil {
		change.Topic = t.Name
	}
	c.responseObservers.add(req, func(response []byte) []byte {
		switch code := errorCode(response); {
		case response == nil:
			change.Unconfirmed = "the connection closed before the response"
		case code != protocol.CodeBackpressure && mayHaveCommitted(cancelMessage, code):
			change.Unconfirmed = code.Name()
		case code != 0:
			return response
		}
		c.session.Changed(change)
		return response
	})
}

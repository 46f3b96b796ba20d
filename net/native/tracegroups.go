package native

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// narrowTrace returns the grant that a TRACE needs. One that names no group needs only "consume", and its response then
// has only the groups that the user may see.
func (c *conn) narrowTrace(req uint64, need access.Need) access.Need {
	session := c.grants.session
	if need.Group != "" || session.Allowed(need) {
		return need
	}
	c.responseObservers.add(req, func(response []byte) []byte {
		if response == nil || errorCode(response) != 0 {
			return response
		}
		return withVisibleGroups(response, session, need.Topic)
	})
	return access.Need{Action: access.Read, Topic: need.Topic}
}

// withVisibleGroups removes from the OK of a TRACE the groups that the user may not see.
func withVisibleGroups(response []byte, session *access.Session, topic string) []byte {
	var trace protocol.TraceResult
	if err := trace.Decode(response[protocol.OKEmptyFrameLen:]); err != nil {
		return protocol.AppendErr(nil, protocol.CodeInternal, protocol.OpTrace, err.Error())
	}
	trace.Groups = slices.DeleteFunc(trace.Groups, func(g protocol.TraceGroup) bool {
		return !session.Allowed(access.Need{Action: access.DescribeGroup, Topic: topic, Group: string(g.Name)})
	})
	return trace.AppendOK(nil)
}

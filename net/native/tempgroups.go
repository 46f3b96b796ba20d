package native

import (
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// claimTemporaryGroup records the user as the owner of any temporary group that an allowed request may create. If it
// returns false, it has responded with an error.
func (c *conn) claimTemporaryGroup(req uint64, op protocol.Op, need access.Need) bool {
	if need.Action != access.Join && need.Action != access.CreateGroup {
		return true
	}
	settle, err := c.session.ClaimGroup(need)
	if err != nil {
		c.Complete(req, deniedFrame(op, err))
		return false
	}
	if settle != nil {
		c.responseObservers.add(req, func(response []byte) []byte {
			code := errorCode(response)
			settle(code == 0 || mayHaveCommitted(createGroup, code))
			return response
		})
	}
	return true
}

// forgetDeletedGroups releases the temporary groups that a successful DECLARE has deleted.
func (c *conn) forgetDeletedGroups(change string, need access.Need) {
	switch change {
	case deleteGroup:
		c.srv.access.ForgetGroup(need.Topic, need.Group)
	case deleteTopic:
		c.srv.access.ForgetTopic(need.Topic)
	}
}

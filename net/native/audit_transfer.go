package native

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// auditTransfer arranges for a TRANSFER to be logged by the leader that resigns because of it.
func (c *conn) auditTransfer(req uint64, payload []byte) {
	var m protocol.Transfer
	if m.Decode(payload) != nil {
		return
	}
	change := access.Change{Op: "leader.transfer", Detail: fmt.Sprintf("to=%d", m.NodeID)}
	c.responseObservers.add(req, func(response []byte) []byte {
		var ok protocol.OKFrame
		var result protocol.TransferResult
		if response == nil {
			change.Unconfirmed = "the connection closed before the response"
		} else if errorCode(response) != 0 || ok.Decode(response[protocol.HeaderSize:]) != nil || result.Decode(ok.Result) != nil || !result.Resigned {
			return response
		}
		c.session.Changed(change)
		return response
	})
}

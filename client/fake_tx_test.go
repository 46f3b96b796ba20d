package client

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// fakeTx is the fake broker's side of transactions. It sends a check for whatever is pending when it gets TX_LISTEN.
type fakeTx struct {
	prepares []protocol.TxPrepare // as received, resends included
	outcomes map[protocol.TxID]protocol.TxDecision
	refusals []protocol.ErrorCode // for the next requests
}

func newTxBroker(tb testing.TB) *fakeBroker {
	b := newFakeBroker(tb)
	b.addTopic("orders", 1)
	return b
}

func (c *fakeConn) requestTx(op protocol.Op, payload []byte) {
	var (
		tx      = &c.b.tx
		prepare protocol.TxPrepare
		end     protocol.TxEnd
	)
	if op == protocol.OpTxPrepare && prepare.Decode(bytes.Clone(payload)) == nil {
		tx.prepares = append(tx.prepares, prepare)
	}
	switch {
	case len(tx.refusals) > 0:
		c.out, tx.refusals = protocol.AppendErr(c.out, tx.refusals[0], op, ""), tx.refusals[1:]
	case op == protocol.OpTxPrepare:
		id := protocol.NewTxID(1, 1, prepare.Token)
		c.out = id.AppendOK(c.out)
	case op == protocol.OpTxEnd && end.Decode(payload) == nil:
		tx.outcomes[end.ID] = end.Decision
		c.out = (&protocol.TxEndResult{Sequence: uint64(len(tx.outcomes))}).AppendOK(c.out)
	default:
		for _, p := range tx.prepares {
			if id := protocol.NewTxID(1, 1, p.Token); tx.outcomes[id] == TxUndecided {
				c.out = (&protocol.TxCheck{TopicID: p.TopicID, ID: id, Checks: 1, Group: p.Group, Batch: p.Batch}).AppendFrame(c.out)
			}
		}
		c.out = protocol.AppendOKEmpty(c.out, op)
	}
}

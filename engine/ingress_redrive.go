package engine

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

const compactedRedriveText = "a redrive to all groups would replace newer values in this compacted topic: " +
	"redrive to the failed group alone (with an older mortarmq, add --only-this-group)"

// redrivesToAllGroups reports whether a publish is known to repeat a dead letter for all groups. The message of an
// undecided transaction is no repeat, because no group has had it.
func redrivesToAllGroups(op protocol.Op, p *protocol.Pub) bool {
	switch {
	case p.Flags&protocol.PubFlagRedriven == 0:
		return false
	case op == protocol.OpPub: // it has no headers, so it can name neither a group nor a transaction
		return true
	}
	return len(batch.OnlyGroup(p.Value)) == 0 && batch.AnyMessageLacks(p.Value, batch.TransactionHeader)
}

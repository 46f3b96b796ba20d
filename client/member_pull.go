package client

import (
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// pullWaitMs is how long the broker may wait for a message before it responds to a PULL with none. Any other request on
// the connection ends the wait.
const pullWaitMs = 1000

// pull requests messages with ConsumerOptions.Pull. At most one PULL is in flight. Its response, an assignment and
// returned credit each trigger the next one, and so does every tick as a fallback.
func (mb *member) pull() {
	if !mb.opts.Pull || !mb.connected || mb.closing || mb.pulling || mb.credit.leftCount <= 0 ||
		mb.credit.leftBytes <= 0 {
		return
	}
	mb.pulling = true
	// Without ownership epochs it covers whatever the member owns.
	m := protocol.Pull{SubscriptionID: mb.subID, MemberID: mb.id, MembershipEpoch: mb.membershipEpoch,
		AssignmentEpoch: mb.assignmentEpoch, MaxMsgs: uint16(min(mb.credit.leftCount, math.MaxUint16)),
		MaxBytes: uint32(min(mb.credit.leftBytes, math.MaxUint32)), WaitMs: pullWaitMs, MinBytes: 1}
	mb.send(m.AppendFrame)
}

func (mb *member) onPullResponse(refusal *protocol.Error) {
	mb.pulling = false
	switch {
	case refusal == nil:
		mb.pull()
	case refusal.Code == protocol.CodeNoCredit && mb.credit.sent.Len() > 0:
		mb.pull() // credit was returned while this PULL was in flight, so nothing else would ask again
	case refusal.Code == protocol.CodeMessageExceedsCredit:
		mb.raiseCredit(refusal)
		mb.pull()
	case refusal.Code == protocol.CodeInternal:
		mb.logUndeliverable(refusal) // the next tick asks again
	default: // no credit, or a stale view of the group: credit, a NOTICE or the next tick will ask again
	}
}

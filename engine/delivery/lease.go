package delivery

import (
	"math"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// SendLeaseTime tells a subscription its group's lease time in a LEASE frame. It does so only if the subscription has
// SubFlagLeases and the time differs from the last one sent. The loops must be paused.
func (s *Service) SendLeaseTime(sub *Subscription) {
	con := sub.consumer
	if !sub.WantsLeaseFrames || con == nil || con.sub == nil || con.group == nil ||
		con.reportedLeaseTime == con.group.cursorOptions.Lease {
		return
	}
	con.reportedLeaseTime = con.group.cursorOptions.Lease
	d := s.HomeLoopOf(sub.Client)
	m := protocol.Lease{SubscriptionID: sub.ID,
		LeaseMs: uint32(min(max(con.reportedLeaseTime.Milliseconds(), 1), math.MaxUint32))}
	d.responseBuffer = m.AppendFrame(d.responseBuffer[:0])
	sub.Client.Push(d.responseBuffer)
	d.flushLater(sub.Client)
}

// refuseWithoutLeasesFlag refuses a request if its subscription lacks SubFlagLeases, and reports whether it refused.
// The parameter field names the part of the request that needs the flag.
func (d *Loop) refuseWithoutLeasesFlag(r *port.Request, con *consumer, field string) bool {
	if con.sub.WantsLeaseFrames {
		return false
	}
	text := r.Op.String() + " with " + field + " needs a SUB with the LEASES flag"
	d.refuseMalformed(r, &protocol.Error{Code: protocol.CodeMalformedPayload, Message: text})
	return true
}

package delivery

import (
	"math"

	"github.com/mortarmq/mortarmq/protocol"
)

// TellLease sends a LEASE if the subscription asked for them and has not been told its group's present lease.
// It needs a pause.
func (s *Service) TellLease(sub *Subscription) {
	con := sub.consumer
	if !sub.Leases || con == nil || con.sub == nil || con.group == nil || con.lease == con.group.opts.Lease {
		return
	}
	con.lease = con.group.opts.Lease
	d := s.Home(sub.Client)
	m := protocol.Lease{SubscriptionID: sub.ID, LeaseMs: uint32(min(max(con.lease.Milliseconds(), 1), math.MaxUint32))}
	d.frame = m.AppendFrame(d.frame[:0])
	sub.Client.Push(d.frame)
	d.flushLater(sub.Client)
}

// refusesExtension refuses a request that uses a field which only SubFlagLeases allows, and reports whether it did.
func (d *Loop) refusesExtension(r *Request, con *consumer, field string) bool {
	if con.sub.Leases {
		return false
	}
	text := r.Op.String() + " with " + field + " needs a SUB with the LEASES flag"
	d.refuseMalformed(r, &protocol.Error{Code: protocol.CodeMalformedPayload, Message: text})
	return true
}

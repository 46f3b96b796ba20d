package httpapi

import (
	"context"
	"time"
)

type extendInput struct {
	GroupPath
	LeaseMs int `query:"lease_ms" minimum:"100" maximum:"3600000" default:"30000" doc:"Time to acknowledge, counted from now"`
	Body    ackRequest
}

// extend restarts the leases of all valid receipts, which stay the same. Any other receipt makes the request fail.
func (a *API) extend(ctx context.Context, in *extendInput) (settled, error) {
	receipts := in.Body.Receipts
	out := settled{a.receivers.extend(keyOf(ctx, &in.GroupPath), receipts, time.Duration(in.LeaseMs)*time.Millisecond)}
	return out, unconfirmed(out.Count, len(receipts))
}

// extend returns how many of the receipts now expire after d.
func (rs *receivers) extend(key receiverKey, receipts []string, d time.Duration) (count int) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.byKey[key]
	if r == nil {
		return 0
	}
	for _, receipt := range receipts {
		// A timer that cannot be stopped has fired, and is about to fail the message.
		if l, ok := r.leases[receipt]; ok && l.message.Progress() == nil && l.expiry.Stop() {
			l.expiry.Reset(d)
			count++
		}
	}
	return count
}

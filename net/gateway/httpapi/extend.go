package httpapi

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/net/gateway"
	"github.com/mortarmq/mortarmq/protocol"
)

type extendInput struct {
	GroupPath
	LeaseMs int `query:"lease_ms" minimum:"100" maximum:"3600000" default:"30000" doc:"Time to acknowledge, counted from now"`
	Body    ackRequest
}

// extend restarts the leases of all valid receipts, which stay the same. Any other receipt makes the request fail.
func (a *API) extend(ctx context.Context, in *extendInput) (settled, error) {
	d := time.Duration(in.LeaseMs) * time.Millisecond
	return a.settle(ctx, &in.GroupPath, in.Body.Receipts, gateway.Settlement{Action: protocol.SettleExtend, Lease: d})
}

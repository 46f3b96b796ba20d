package native

import "github.com/mortarmq/mortarmq/protocol"

// A publish over quota is refused with a retriable error. Deliveries over quota are paused the way that a full socket
// pauses them, before messages are leased, so heartbeats and acknowledgements still get their responses in time.

const overQuotaText = "the user's publish_bytes_per_second quota is used up: slow down and retry"

// withinPublishQuota charges a publish to the user's quota. If that is used up, it responds with an error and returns
// false.
func (c *conn) withinPublishQuota(req uint64, op protocol.Op, size int) bool {
	if c.grants.session.AdmitPublish(size) == 0 {
		return true
	}
	var frame [128]byte
	c.Complete(req, protocol.AppendErr(frame[:0], protocol.CodeQuotaExceeded, op, overQuotaText))
	return false
}

// withinConsumeQuota arranges for a response that carries messages to be charged to the user's quota. If that is used
// up, it responds with an error and returns false.
func (c *conn) withinConsumeQuota(req uint64, op protocol.Op) bool {
	if c.grants.session.ConsumeDelay() > 0 {
		c.Complete(req, protocol.AppendErr(nil, protocol.CodeQuotaExceeded, op, "the user's consume_bytes_per_second quota is used up: retry later"))
		return false
	}
	c.responseObservers.add(req, func(response []byte) []byte {
		c.chargeConsumeQuota(len(response))
		return response
	})
	return true
}

// chargeConsumeQuota charges n bytes to the user's consume quota. Any goroutine.
func (c *conn) chargeConsumeQuota(n int) {
	if c.grants != nil {
		c.grants.session.ChargeConsume(n)
	}
}

// mayDeliver reports whether the user is within the consume quota and the token has not expired. Any goroutine.
func (g *grants) mayDeliver() bool {
	return g.session.ConsumeDelay() == 0 && !g.expiry.suspended.Load()
}

// pauseDeliveries reports whether the engine must stop sending. If so, resumeDeliveries notifies it when it may
// continue. Any goroutine.
func (c *conn) pauseDeliveries() bool {
	if c.grants == nil || c.grants.mayDeliver() {
		return false
	}
	if c.grants.deliveriesPaused.CompareAndSwap(false, true) {
		c.postToLoop() // to set the timer
	}
	return true
}

// deliveriesPaused reports whether the loop must call resumeDeliveries at each tick.
func (c *conn) deliveriesPaused() bool { return c.grants != nil && c.grants.deliveriesPaused.Load() }

func (c *conn) resumeDeliveries() {
	if c.deliveriesPaused() && c.grants.mayDeliver() {
		c.grants.deliveriesPaused.Store(false)
		c.srv.opts.Handler.ClientWritable(c)
	}
}

package peerwire

import (
	"encoding/binary"
	"fmt"
	"time"
)

// ClockVersion is the first version with CLOCK.
const ClockVersion = 7

// Clock is the body of CLOCK: a node's report of its clocks.
type Clock struct {
	// Sent is the sender's monotonic time. It is never 0.
	Sent time.Duration
	// Echo is the Sent of the receiver's latest report, plus the time for which the sender has had it, or 0.
	Echo time.Duration
	// Host is the sender's wall clock, and Broker the time that it uses. Both count from the Unix epoch.
	Host, Broker time.Duration
	// ConfirmedAgo is how long ago two nodes last agreed on Broker. It is negative if they never did.
	ConfirmedAgo time.Duration
}

// AppendClock appends the encoding of c to b.
func AppendClock(b []byte, c Clock) []byte {
	for _, d := range [...]time.Duration{c.Sent, c.Echo, c.Host, c.Broker, c.ConfirmedAgo} {
		b = binary.BigEndian.AppendUint64(b, uint64(d))
	}
	return b
}

// DecodeClock decodes the body of a CLOCK frame.
func DecodeClock(b []byte) (Clock, error) {
	r := reader{b: b}
	next := func() time.Duration { return time.Duration(r.u64()) }
	c := Clock{Sent: next(), Echo: next(), Host: next(), Broker: next(), ConfirmedAgo: next()}
	if r.bad || len(r.b) > 0 {
		return Clock{}, fmt.Errorf("%w: %v", ErrBody, KindClock)
	}
	return c, nil
}

package peerwire

import (
	"encoding/binary"
	"fmt"
	"time"
)

// MaxClockSteps is how many clock jumps (ClockStep) a CLOCK frame can carry.
const MaxClockSteps = 64

// ClockStep is a forward jump of a node's time. Ago is how long ago it happened, and Size is its length, which is
// positive.
type ClockStep = struct{ Ago, Size time.Duration }

// Clock is the body of CLOCK: a node's report of its clocks.
type Clock struct {
	// Sent is the sender's monotonic time. It is never 0.
	Sent time.Duration
	// Echo lets the receiver measure the round trip. It is the Sent value of the last report that the sender got from
	// the receiver, plus the time since that report arrived. It is 0 if there was no such report.
	Echo time.Duration
	// Host is the sender's wall clock, and Broker is the time that the sender's broker uses. Both count from the Unix
	// epoch.
	Host, Broker time.Duration
	// ConfirmedAgo is how long ago two nodes last agreed on the broker's time. It is negative if they never did.
	ConfirmedAgo time.Duration
	// Steps lists up to MaxClockSteps jumps of the sender's clock, oldest first. These jumps do not count toward the
	// age of data.
	Steps []ClockStep
}

// AppendClock appends the encoding of c to b.
func AppendClock(b []byte, c Clock) []byte {
	for _, d := range [...]time.Duration{c.Sent, c.Echo, c.Host, c.Broker, c.ConfirmedAgo} {
		b = binary.BigEndian.AppendUint64(b, uint64(d))
	}
	b = append(b, uint8(len(c.Steps)))
	for _, s := range c.Steps {
		b = binary.BigEndian.AppendUint64(b, uint64(s.Ago))
		b = binary.BigEndian.AppendUint64(b, uint64(s.Size))
	}
	return b
}

// DecodeClock decodes the body of a CLOCK frame.
func DecodeClock(b []byte) (Clock, error) {
	r := newBodyReader(b)
	next := func() time.Duration { return time.Duration(r.U64()) }
	c := Clock{Sent: next(), Echo: next(), Host: next(), Broker: next(), ConfirmedAgo: next()}
	count := int(r.U8())
	for i := 0; i < count && !r.Bad; i++ {
		s := ClockStep{Ago: next(), Size: next()}
		r.Bad = r.Bad || s.Ago < 0 || s.Size <= 0 || (i > 0 && s.Ago > c.Steps[i-1].Ago)
		c.Steps = append(c.Steps, s)
	}
	if r.Bad || count > MaxClockSteps || len(r.Rest) > 0 {
		return Clock{}, fmt.Errorf("%w: %v", ErrBody, KindClock)
	}
	return c, nil
}

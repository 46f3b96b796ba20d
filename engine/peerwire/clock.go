package peerwire

import (
	"encoding/binary"
	"fmt"
	"time"
)

// ClockVersion is the first version with CLOCK.
const ClockVersion = 7

// MaxClockSteps is how many steps a CLOCK frame can carry.
const MaxClockSteps = 64

// ClockStep is a forward step of a node's time: how long ago it was taken, and its size, which is positive.
type ClockStep = struct{ Ago, Size time.Duration }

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
	// Steps are the steps that do not count toward the age of data, the oldest first. There are at most MaxClockSteps.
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
	r := newReader(b)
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

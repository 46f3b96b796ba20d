package client

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// delayMs returns the delay that Delay or DeliverAt asks for. Errors wrap ErrDelay.
func (m *Record) delayMs() (uint32, error) {
	delay := m.Delay
	if !m.DeliverAt.IsZero() {
		if delay != 0 {
			return 0, fmt.Errorf("%w: set either Delay or DeliverAt", ErrDelay)
		}
		delay = max(time.Until(m.DeliverAt), 0)
	}
	ms := (delay + time.Millisecond - 1) / time.Millisecond
	if ms < 0 || ms > protocol.MaxDelayMs {
		return 0, fmt.Errorf("%w: %v", ErrDelay, delay)
	}
	return uint32(ms), nil
}

// dueMs returns DeliverAt in Unix milliseconds, rounded up, or 0 if it is not set.
func (m *Record) dueMs() uint64 {
	if m.DeliverAt.IsZero() {
		return 0
	}
	return uint64(max(m.DeliverAt.Add(time.Millisecond-1).UnixMilli(), 0))
}

// flagsWithDueTime returns a frame's flags, and the bytes that its due time adds. The argument accepted says whether
// the broker supports due times; if not, the due time is left out.
func (o *pubOptions) flagsWithDueTime(accepted bool) (flags uint16, extra int) {
	if !accepted || o.dueMs == 0 {
		return o.flags, 0
	}
	return o.flags | protocol.PubFlagDue, protocol.PubDueLen
}

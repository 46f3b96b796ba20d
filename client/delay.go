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

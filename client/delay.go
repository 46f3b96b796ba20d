package client

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/duetime"
	"github.com/mortarmq/mortarmq/protocol"
)

// delayMs returns the delay that Delay or DeliverAt asks for. Errors wrap ErrDelay.
func (m *Record) delayMs() (uint32, error) {
	delay := m.Delay
	if delay == 0 && m.DeliverAt.IsZero() {
		return 0, m.checkDueHeaders()
	}
	if !m.DeliverAt.IsZero() {
		if delay != 0 {
			return 0, fmt.Errorf("%w: set either Delay or DeliverAt", ErrDelay)
		}
		if err := duetime.CheckUnit(m.dueMs()); err != nil {
			return 0, fmt.Errorf("%w: DeliverAt is %d in Unix milliseconds: %w", ErrDelay, m.dueMs(), err)
		}
		delay = max(time.Until(m.DeliverAt), 0)
	}
	ms := (delay + time.Millisecond - 1) / time.Millisecond
	if ms < 0 || ms > protocol.MaxDelayMs {
		return 0, fmt.Errorf("%w: %v", ErrDelay, delay)
	}
	return uint32(ms), nil
}

// checkDueHeaders refuses a message without a delay whose headers say that it is not due yet. A time in the past is
// accepted, so a worker can pass on the headers of a message that it has received.
func (m *Record) checkDueHeaders() error {
	if m.Redriven {
		return nil // it has been delivered before
	}
	for _, h := range m.Properties.Headers {
		if (h.Name == batch.DueHeader || h.Name == batch.DeliverAtHeader) && duetime.IsAhead(h.Value, time.Now()) {
			return fmt.Errorf("%w: the header %s is in the future, but delays only Kafka's records: "+
				"give the message a delay or a delivery time, or remove the header", ErrDelay, h.Name)
		}
	}
	return nil
}

// dueMs returns DeliverAt in Unix milliseconds, rounded up, or 0 if it is not set.
func (m *Record) dueMs() uint64 {
	if m.DeliverAt.IsZero() {
		return 0
	}
	return uint64(max(m.DeliverAt.Add(time.Millisecond-1).UnixMilli(), 0))
}

// flagsWithDueTime returns a frame's flags, and the bytes that its due time adds.
func (o *pubOptions) flagsWithDueTime() (flags uint16, extra int) {
	if o.dueMs == 0 {
		return o.flags, 0
	}
	return o.flags | protocol.PubFlagDue, protocol.PubDueLen
}

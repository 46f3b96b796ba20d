package peer

import (
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// ClockHandler is a Handler that also takes the peers' clock reports, in order with the other frames of the control
// lane. For any other Handler they are dropped.
type ClockHandler interface {
	Clock(from replica.NodeID, c peerwire.Clock)
}

// Clock sends a clock report. It does nothing without a connection.
func (t *Transport) Clock(to replica.NodeID, c peerwire.Clock) {
	if l := t.link(to, peerwire.Control); l != nil {
		l.queue.put(peerwire.KindClock, nil, peerwire.AppendClock(nil, c), nil)
	}
}

func (s *session) receiveClock(body []byte) error {
	c, err := peerwire.DecodeClock(body)
	if h, ok := s.link.t.opt.Handler.(ClockHandler); ok && err == nil {
		h.Clock(s.link.peerID, c)
	}
	return err
}

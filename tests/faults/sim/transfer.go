package sim

import "github.com/mortarmq/mortarmq/protocol"

// transferLeadership asks the leader to hand over to h, whatever state h is in. It is counted when a leader steps down for it.
func (s *scenario) transferLeadership(h *host) bool {
	leader := s.serving()
	if leader == nil {
		return false
	}
	if c := s.w.dial(leader); c != nil {
		s.w.note("node %d is asked to transfer its leadership to node %d", leader.id, h.id)
		s.w.flood.maybeBurst(1)
		request := protocol.Transfer{NodeID: uint16(h.id) - 1}
		c.ask(protocol.OpTransfer, request.AppendFrame(nil), func([]byte, error) { c.close() })
	}
	return false
}

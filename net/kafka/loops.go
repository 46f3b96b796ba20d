package kafka

import "github.com/mortarmq/mortarmq/internal/loopwatch"

// Loops lists the locks that all groups of a kind share, so that their progress can be watched.
func (s *Server) Loops() []loopwatch.Loop {
	loops := []loopwatch.Loop{{Name: "Kafka group coordinator", Pulse: &s.groups.Pulse, Frame: "groups.(*"}}
	if s.opts.Queues == nil {
		return loops
	}
	return append(loops, loopwatch.Loop{Name: "Kafka share coordinator", Pulse: &s.shares.Pulse, Frame: "share.(*"})
}

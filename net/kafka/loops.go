package kafka

import "github.com/mortarmq/mortarmq/internal/loopwatch"

// Loops lists the group and share coordinators for the watcher of stalled loops. The coordinators have no event loop,
// so the watcher checks instead that none of their main locks stays held.
func (s *Server) Loops() []loopwatch.Loop {
	loops := []loopwatch.Loop{{Name: "Kafka group coordinator", Pulse: &s.groupCoordinator.Pulse, Frame: "groups.(*"}}
	if s.opts.Queues == nil {
		return loops
	}
	return append(loops, loopwatch.Loop{
		Name: "Kafka share coordinator", Pulse: &s.shareCoordinator.Pulse, Frame: "share.(*",
	})
}

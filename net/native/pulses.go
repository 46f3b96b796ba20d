package native

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

// Loops lists the event loops that have had a connection, so that their progress can be watched. Any goroutine.
func (s *Server) Loops() (loops []loopwatch.Loop) {
	s.eachLoop(func(l *loop) {
		loops = append(loops, loopwatch.Loop{
			Name: fmt.Sprintf("event loop %d", len(loops)), Pulse: &l.pulse, Wake: l.postTick, Frame: "native.(*loop)",
		})
	})
	return loops
}

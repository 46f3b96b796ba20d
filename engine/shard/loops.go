package shard

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

// Loops lists the shards and their stores, so that their progress can be watched. Any goroutine may call it.
func (set Set) Loops() (loops []loopwatch.Loop) {
	for _, s := range set {
		loops = append(loops, loopwatch.Loop{
			Name: fmt.Sprintf("shard %d", s.id), Pulse: &s.pulse, Wake: s.inbox.Wake, Frame: "shard.(*Shard)",
		}, loopwatch.Loop{
			Name: fmt.Sprintf("store %d", s.id), Pulse: &s.storeLoop.pulse, Wake: s.storeLoop.inbox.Wake,
			Frame: "shard.(*storeLoop)",
		})
	}
	return loops
}

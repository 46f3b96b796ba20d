package shard

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
)

type appendCounter int

func (c *appendCounter) Appended(*port.Append) { *c++ }

func TestHeldAppends_WaitUntilTheLoopHasTheirRound(t *testing.T) {
	for name, release := range map[string]func(*Shard){
		"the leader has flushed the round": func(s *Shard) { s.lastHandedOverRound = 7 },
		"the leader is deposed":            func(s *Shard) { s.repl.leading = false },
	} {
		s := bareShard(new(time.Duration))
		s.id, s.repl, s.lastHandedOverRound = 1, &replication{shard: s, leading: true}, 6
		s.inFlightRounds.Push(pendingRound{number: 7, repl: replicaRound{committedAndResponded: true}})
		s.inFlightRounds.Push(pendingRound{number: 8})
		var plain, transactional appendCounter
		s.respondOK(&pendingResponse{appendReq: &port.Append{Sink: &plain}, partition: s.ensurePartition(1, 0)})
		s.respondOK(&pendingResponse{appendReq: &port.Append{Sink: &transactional, Transactional: true}, partition: s.ensurePartition(1, 0)})
		s.flushClients()
		if plain != 1 || transactional != 0 {
			t.Fatalf("%d plain and %d transactional appends are reported, want 1 and 0", plain, transactional)
		}
		release(s)
		s.flushClients()
		if transactional != 1 {
			t.Errorf("%s: the append is reported %d times", name, transactional)
		}
	}
}

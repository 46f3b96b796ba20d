package shard

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// followerShard returns a shard whose log follows epoch 2 and has committed round 5.
func followerShard(t *testing.T) *Shard {
	t.Helper()
	log, err := replica.NewLog(1, []replica.NodeID{1, 2, 3}, replica.Point{Epoch: 2, Index: 5}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Follow(2); err != nil {
		t.Fatal(err)
	}
	s := bareShard(new(time.Duration))
	s.repl = &replication{shard: s, log: log, history: newHistory(s, 0)}
	s.repl.role = newFollower(s.repl, noLeaderRefusal)
	return s
}

func committedRound(index replica.Index) pendingRound {
	return pendingRound{repl: replicaRound{point: replica.Point{Epoch: 2, Index: index}, flushed: true, handedOver: true}}
}

func TestInvariants_FireOnABrokenShard(t *testing.T) {
	for name, breakIt := range map[string]func(*Shard){
		"shard.responses_match_round": func(s *Shard) {
			s.repl = nil
			s.inFlightRounds.Push(pendingRound{number: 7})
			s.onRoundFlushed(&wal.Round{Number: 8}, nil)
		},
		"shard.sequences_contiguous": func(s *Shard) {
			entry := wal.Entry{Stream: partitionStream(1, 0), First: 2, Count: 1}
			s.partitions.markCommitted(&wal.Round{Entries: []wal.Entry{entry}}, true)
		},
		"shard.sequence_never_reused": func(s *Shard) {
			s.partitions.ensure(1, 0).lastCommittedSeq = 1
			s.publish(&pubBatch{}, &pubRequest{topic: 1, messageCount: 1}, nil)
		},
		"shard.ok_after_commit": func(s *Shard) {
			a := pendingResponse{partition: s.partitions.ensure(1, 0), firstSeq: 1, requestCount: 1}
			s.respondCommitted(&pendingRound{responses: []pendingResponse{a}})
		},
		"shard.local_ok_after_flush": func(s *Shard) {
			s.respondLocalDurability(&pendingRound{
				number: 1, responses: []pendingResponse{{durability: protocol.DurabilityLocal}},
			})
		},
		"shard.handover_after_flush": func(s *Shard) { s.handOverRound(&wal.Round{Number: 1}) },
		"shard.store_after_flush":    func(s *Shard) { s.sendToStore(&wal.Round{Number: 1}) },
		"store.request_handled":      func(s *Shard) { s.storeLoop.changeFiles(storeMessage{kind: storeRead}) },
		"shard.handover_in_order": func(s *Shard) {
			s.repl.history.startIndex = 3
			s.repl.history.stored.Push(historyRound{})
			s.inFlightRounds.Push(committedRound(5))
			s.repl.advanceCommit()
		},
		"shard.commit_never_decreases": func(s *Shard) {
			s.repl.history.startIndex = 6
			s.repl.history.stored.Push(historyRound{})
			s.repl.advanceCommit()
		},
		"shard.rounds_contiguous": func(s *Shard) {
			s.inFlightRounds.Push(committedRound(5))
			s.repl.submitRound(replica.Point{Epoch: 2, Index: 7}, 1, nil)
		},
		"shard.committed_never_discarded": func(s *Shard) {
			s.repl.logger = s.log
			s.inFlightRounds.Push(committedRound(5))
			s.repl.follower().truncateFrom(5)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := followerShard(t)
			invarianttest.Want(t, name, func() { breakIt(s) })
		})
	}
}

// A damaged disk or a client can cause these states, so they must not stop the broker.
func TestInvariants_AllowOKsBeyondTheCommittedSequence(t *testing.T) {
	for name, cause := range map[string]func(*Shard, *pendingResponse){
		"a lost original":   func(_ *Shard, a *pendingResponse) { a.flags = protocol.ResultFlagDeduplicated },
		"a deleted topic":   func(s *Shard, _ *pendingResponse) { s.partitions.deletedTopics.add(1) },
		"a reused topic id": func(s *Shard, _ *pendingResponse) { s.partitions.byTopic[1] = nil },
	} {
		t.Run(name, func(t *testing.T) {
			s := followerShard(t)
			a := pendingResponse{partition: s.partitions.ensure(1, 0), firstSeq: 1, requestCount: 1}
			invarianttest.Want(t, "shard.ok_after_commit", func() { s.partitions.assertCommitted(&a) })
			cause(s, &a)
			s.partitions.assertCommitted(&a)
		})
	}
}

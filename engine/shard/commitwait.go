package shard

import (
	"cmp"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// commitWaiters holds callbacks until their rounds have been handed to the coordinator. The rounds ascend.
type commitWaiters struct{ queue container.Deque[commitWaiter] }

type commitWaiter struct {
	round wal.RoundNumber
	done  func(error)
}

func (w *commitWaiters) releaseUpTo(round wal.RoundNumber) {
	for w.queue.Len() > 0 && w.queue.Front().round <= round {
		w.queue.Pop().done(nil)
	}
}

func (w *commitWaiters) refuseAll(why *port.Refusal) {
	for w.queue.Len() > 0 {
		w.queue.Pop().done(why)
	}
}

// AwaitCommits implements port.CommitLog.
func (j *journalPort) AwaitCommits(done func(error)) { j.shards.awaitCommits(done) }

// awaitCommits waits for one shard after another.
func (set Set) awaitCommits(done func(error)) {
	next := func(err error) {
		if err != nil || len(set) == 1 {
			done(err)
		} else {
			set[1:].awaitCommits(done)
		}
	}
	s := set[0]
	s.post(func() { s.commitWaiters.awaitAppended(s, next) })
}

// awaitAppended calls done once the coordinator has every record that s has appended so far.
func (w *commitWaiters) awaitAppended(s *Shard, done func(error)) {
	refusal := s.failure.Load()
	if s.repl != nil {
		refusal = cmp.Or(refusal, s.repl.role.publishRefusal())
	}
	switch gathered, _ := s.journal.Gathered(); {
	case refusal != nil:
		done(refusal)
	case gathered == 0 && (s.inFlightRounds.Len() == 0 || s.inFlightRounds.Back().repl.handedOver):
		done(nil)
	default:
		w.queue.Push(commitWaiter{newestRoundNumber(s.journal), done})
	}
}

// newestRoundNumber returns the number of the newest round, counting the one that is gathering.
func newestRoundNumber(j *wal.Journal) wal.RoundNumber {
	if records, _ := j.Gathered(); records > 0 {
		return j.NextRound()
	}
	return j.NextRound() - 1
}

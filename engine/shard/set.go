package shard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/wal"
)

// Set is the shards of one engine, indexed by journal.
type Set []*Shard

// Start starts the loops. Call it once every shard is recovered. The caller must call Close later, even if Start fails.
func (set Set) Start() error {
	set.assignVolumes()
	set.connectFileChangeQueues()
	for _, s := range set {
		if s.lastUnwrittenRecoveredRound != 0 {
			s.coord.Written(s.id, s.storeLoop.segmentStore.Written())
		}
	}
	for _, s := range set {
		if err := s.start(); err != nil {
			return err
		}
		s.started = true
	}
	for _, s := range set {
		s.storeLoop.signalRecovered()
	}
	return nil
}

func (s *Shard) start() error {
	if s.cfg.Simulated {
		return s.openDevice()
	}
	ready := make(chan error, 1)
	go s.run(ready)
	return <-ready
}

// Close commits what the shards have queued. Then the stores write everything back, sweep and checkpoint. It also
// releases a set whose recovery or start has failed.
func (set Set) Close(ctx context.Context) error {
	if set[0].cfg.Simulated {
		return set.closeSimulated()
	}
	for _, s := range set {
		s.inbox.Push(inboxMessage{kind: msgClose})
	}
	for _, s := range set {
		if !s.started {
			s.closeUnstartedJournal()
			continue
		}
		if err := runloop.AwaitShutdown(ctx, s.done, fmt.Sprintf("shard %d", s.id)); err != nil {
			return err
		}
		s.refuseLeftoverInbox()
	}
	for _, s := range set {
		s.storeLoop.signalRecovered()
		s.storeLoop.inbox.Push(storeMessage{kind: storeClose})
	}
	for _, s := range set {
		if s.storeLoop.segmentStore == nil {
			continue
		}
		if err := runloop.AwaitShutdown(ctx, s.storeLoop.done, fmt.Sprintf("the store of shard %d", s.id)); err != nil {
			return err
		}
		s.storeLoop.inbox.Close()
	}
	return nil
}

// closeSimulated is Close for a simulation, whose loops have no goroutines. It runs each loop's turns until the loop
// ends, and waits for the loop's disk in between.
func (set Set) closeSimulated() error {
	for _, s := range set {
		if !s.started {
			s.closeUnstartedJournal()
			continue
		}
		s.closing = true
		for !s.loopEnded {
			if progress, _ := s.runTurn(); !progress && !s.loopEnded && s.inbox.Empty() {
				if _, err := s.disk.Wait(blockedWorkPollInterval); err != nil {
					return err
				}
			}
		}
		s.closeJournalAndDevice()
		s.refuseLeftoverInbox()
	}
	for _, s := range set {
		l := s.storeLoop
		if l.segmentStore == nil {
			continue
		}
		l.inbox.Push(storeMessage{kind: storeClose})
		for !l.loopEnded {
			if progress, next := l.runTurn(); !progress && !l.loopEnded && l.inbox.Empty() {
				if _, err := l.disk.Wait(l.cfg.TimeoutUntil(next)); err != nil {
					return err
				}
			}
		}
		l.closeDevice()
		l.inbox.Close()
	}
	return nil
}

// RunSimulatedTurns runs one turn of each shard and store that has work, in a simulation. progress is true if there may
// be more to do at once. Otherwise next is the time at which there will be.
func (set Set) RunSimulatedTurns(now time.Duration) (progress bool, next time.Duration) {
	next = wal.Never
	for _, s := range set {
		if s.loopEnded || !s.started {
			continue
		}
		if s.simulatedSleep.WakeIfDue(now, s.inbox, s.disk) {
			more, at := s.runTurn()
			if s.mustPoll() {
				at = min(at, now+blockedWorkPollInterval)
			}
			progress = !s.simulatedSleep.TryBeginSleep(more, at, s.inbox) || progress
		}
		next = min(next, s.simulatedSleep.NextTurnAt)
	}
	for _, s := range set {
		l := s.storeLoop
		if l.loopEnded || l.segmentStore == nil {
			continue
		}
		if l.simulatedSleep.WakeIfDue(now, l.inbox, l.disk) {
			more, at := l.runTurn()
			progress = !l.simulatedSleep.TryBeginSleep(more, at, l.inbox) || progress
		}
		next = min(next, l.simulatedSleep.NextTurnAt)
	}
	return progress, next
}

// AnyInboxHasWork reports whether any shard or store has something in its inbox. It is for simulations.
func (set Set) AnyInboxHasWork() bool {
	return slices.ContainsFunc(set, func(s *Shard) bool {
		l := s.storeLoop
		return (!s.loopEnded && !s.inbox.Empty()) || (!l.loopEnded && l.segmentStore != nil && !l.inbox.Empty())
	})
}

// FlushHeldRecords makes the shards write the ledger records that wait for a round. Any goroutine may call it.
func (set Set) FlushHeldRecords() {
	for _, s := range set {
		if !s.proposalIntake.held.isEmpty() {
			s.post(func() {}) // see inboxMessage.needsRound
		}
	}
}

// AllPublishesCommitted reports whether every publish and held record that a cluster's shards have accepted is
// committed. It checks the stages in the order in which a publish passes them (queued, gathering, sealed), so that it
// cannot miss a publish that advances meanwhile.
func (set Set) AllPublishesCommitted() bool {
	for _, s := range set {
		queued, g := s.queueUsage.total.Used() > 0 || !s.proposalIntake.held.isEmpty(), &s.repl.progress
		g.mu.Lock()
		open := g.hasUnsealedRecords.Load() || g.logProgress.Commit < g.logProgress.Last
		g.mu.Unlock()
		if queued || open {
			return false
		}
	}
	return true
}

package shard

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// A leader's coordinator gets a round as soon as it is committed, which may be before this node has flushed it. What the
// coordinator derives from that round must not reach the files first. After a power cut, recovery would find a snapshot
// ahead of its journal, or miss both a trimmed segment and its replacement.

// journalLag says how far the coordinator is ahead of one journal. The shard updates it, and all stores read it.
type journalLag struct {
	// visibleRound is the newest round that was handed to the coordinator before its flush. It stays 0 on a follower
	// and on a standalone broker, so their requests never wait.
	visibleRound atomic.Uint64

	mu sync.Mutex
	// storedRound is the newest round that is flushed and was queued for the journal's store.
	storedRound wal.RoundNumber
	// waitingQueues are notified of the next stored round.
	waitingQueues []*fileChangeQueue
}

// markVisible must be called before the coordinator gets the unflushed round n.
func (g *journalLag) markVisible(n wal.RoundNumber) { g.visibleRound.Store(uint64(n)) }

// markStored must be called after round n was queued for the store.
func (g *journalLag) markStored(n wal.RoundNumber) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.storedRound = n
	for _, q := range g.waitingQueues {
		q.wakeStore()
	}
	g.waitingQueues = g.waitingQueues[:0]
}

// pollStored reports whether round n is stored. If it is not, q's store is woken when the journal advances.
func (g *journalLag) pollStored(n wal.RoundNumber, q *fileChangeQueue) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.storedRound < n && !slices.Contains(g.waitingQueues, q) {
		g.waitingQueues = append(g.waitingQueues, q)
	}
	return g.storedRound >= n
}

// fileChangeQueue holds a store's requests that change files, in order, until every journal has stored the rounds that
// were visible when the request arrived. The store's own journal is not enough: the metadata that decides a trim or a
// deletion is in journal 0, and a dead letter may be in another journal than the ledger that records it.
//
// The requests derive from commits, so the journals' backlogs bound them. The queue belongs to the store's goroutine.
type fileChangeQueue struct {
	journals   []*journalLag
	ownJournal int
	// wakeStore makes the store call pollFront. Any goroutine may call it.
	wakeStore func()
	// lastAddedRound is the newest round that the store has taken from its inbox.
	lastAddedRound wal.RoundNumber
	changes        container.Deque[fileChange]
}

type fileChange struct {
	request       storeMessage
	awaitedRounds []journalRound
}

type journalRound struct {
	journal int
	round   wal.RoundNumber
}

// connectFileChangeQueues lets every store wait for every journal.
func (set Set) connectFileChangeQueues() {
	journals := make([]*journalLag, len(set))
	for i, s := range set {
		journals[i] = &s.journalLag
		s.storeLoop.fileChanges = fileChangeQueue{
			journals: journals, ownJournal: i,
			wakeStore: func() { s.storeLoop.inbox.Push(storeMessage{kind: storeJournalAdvanced}) },
		}
	}
}

// push adds a copy of a request.
func (q *fileChangeQueue) push(request *storeMessage) {
	change := fileChange{request: *request}
	for i, g := range q.journals {
		if mutant.Is("files-skip-journal-wait") || (mutant.Is("files-wait-for-own-journal") && i != q.ownJournal) {
			continue
		}
		if visible := wal.RoundNumber(g.visibleRound.Load()); visible != 0 {
			change.awaitedRounds = append(change.awaitedRounds, journalRound{i, visible})
		}
	}
	q.changes.Push(change)
}

// pollFront reports whether the oldest request may be carried out. If it has to wait, the store will get a message
// when that may have changed.
func (q *fileChangeQueue) pollFront() bool {
	if q.changes.Len() == 0 {
		return false
	}
	for _, awaited := range q.changes.Front().awaitedRounds {
		if !q.journals[awaited.journal].pollStored(awaited.round, q) {
			return false
		}
		if awaited.journal == q.ownJournal && q.lastAddedRound < awaited.round {
			return false // the round is still in the store's inbox
		}
	}
	return true
}

// pop removes the oldest request, after pollFront has returned true.
func (q *fileChangeQueue) pop() storeMessage { return q.changes.Pop().request }

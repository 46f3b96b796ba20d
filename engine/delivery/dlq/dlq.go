// Package dlq moves failed messages to their groups' dead-letter topics. A Writer runs in each delivery loop, for the
// partitions of that loop's journal.
//
// A message that is out of attempts, or was rejected, moves to its group's dead-letter topic in three steps. Each is
// committed before the next begins:
//
//	EXHAUSTED    in the ledger, with the last sequence of the dead-letter topic
//	dead letter  a record of the dead-letter topic, after that sequence
//	DROP         in the ledger: the message is finished
//
// After a crash the ledger says which steps remain. Before recovery writes the dead letter of an EXHAUSTED message, it
// searches the dead-letter topic from the recorded sequence on. A dead letter is therefore written twice only if the
// first copy has been removed meanwhile. If the write fails, the message stays unacknowledged and is not redelivered;
// only the write is retried.
//
// The package has no locks, so call a Writer only in its loop's turn or while the loops are paused.
package dlq

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Config is what a Writer needs from the loop that runs it.
type Config struct {
	Journal, JournalCount int
	Logger                *slog.Logger
	Clock                 Clock
	Topics                *port.RegistryHolder
	// EnsureTopic creates a topic unless it exists. It is called only while the loops are paused, and calls done once,
	// during the same pause or a later one.
	EnsureTopic func(name string, partitions uint16, done func(topic uint16, err error))
	Journals    port.Log
	Reads       *logread.Store
	Loop        Loop
	// Expander and Builder are scratch memory, which the loop may use between two calls.
	Expander *logread.BatchExpander
	Builder  *batch.Builder
}

// Clock is the time at the start of the loop's turn.
type Clock interface {
	Now() time.Duration // stops while there is no quorum
	WallMs() uint64
}

// Loop is the delivery loop that runs a Writer.
type Loop interface {
	// Source returns a group's source for a partition of this journal, or nil.
	Source(group, partition uint16) *Source
	// Target returns the partition of a dead-letter topic, which may be in any journal, or nil if the topic was deleted.
	// It is called only while the loops are paused.
	Target(topic uint16) *Target
	// IsPausedElseRequest reports whether all loops are paused. If they are not, it requests a pause, during which the
	// loop calls Writer.Tick.
	IsPausedElseRequest() bool
	// LedgerHasFailed reports whether the journal's ledger has permanently stopped recording changes.
	LedgerHasFailed() bool
	// FlushJournalsLater has the proposed records handed to their journals at the end of the turn.
	FlushJournalsLater()
}

// Target is the only partition of a dead-letter topic.
type Target struct {
	*logread.Partition
	// LastSeq is a copy of Last that any loop may read. The partition's own loop keeps it current.
	LastSeq *atomic.Uint64
}

// Group is the dead-letter state of a consumer group.
type Group struct {
	id          uint16
	topic       string
	isBroadcast bool
	deleted     bool
	// queues is indexed by journal. Only that journal's writer uses a queue, which is nil until first needed.
	queues []*deadLetterQueue
}

// NewGroup returns the state of a group without dead letters.
func NewGroup(id uint16, name string, isBroadcast bool, journalCount int) *Group {
	return &Group{
		id: id, topic: protocol.DLQPrefix + name, isBroadcast: isBroadcast,
		queues: make([]*deadLetterQueue, journalCount),
	}
}

// Topic returns the name of the group's dead-letter topic.
func (g *Group) Topic() string { return g.topic }

// MarkDeleted makes the writers discard the group's queued dead letters. The loops must be paused.
func (g *Group) MarkDeleted() { g.deleted = true }

// IsSearching reports whether a writer is reading the group's dead-letter topic. The loops must be paused.
func (g *Group) IsSearching() bool {
	return slices.ContainsFunc(g.queues, func(q *deadLetterQueue) bool { return q != nil && q.searchReadInFlight })
}

// DetachTopic forgets the group's dead-letter topic, which is created again when it is needed. The loops must be
// paused, and no source of the group may be active.
func (g *Group) DetachTopic() {
	for _, q := range g.queues {
		if q != nil {
			// Any dead letters that are left in possiblyWrittenLetters have been abandoned, so the search is dropped too.
			q.targetPartition, q.possiblyWrittenLetters, q.nextSearchSeq = nil, nil, 0
		}
	}
}

// Source is one partition that a group reads, and from which its failed messages come.
type Source struct {
	Group            *Group
	Cursor           *ledger.Cursor
	Partition        *logread.Partition
	HoldsDeadLetters bool // the partition itself belongs to a dead-letter topic

	// letters are the failed messages whose dead letters are not stored yet. It is nil until first used.
	letters map[ledger.Sequence]*deadLetter
}

// Respond completes a NACK with code, where 0 is OK.
type Respond func(code protocol.ErrorCode, text string)

// Await calls respond when the write of message seq's dead letter commits or fails. Writer.NackOutcome must just have
// reported that it is pending.
func (s *Source) Await(seq ledger.Sequence, respond Respond) {
	l := s.letters[seq]
	l.waitingNacks = append(l.waitingNacks, respond)
}

// Len returns the number of failed messages whose dead letters are not stored yet.
func (s *Source) Len() int { return len(s.letters) }

// IsActive reports whether moving a message to the dead-letter topic has begun and not finished.
func (s *Source) IsActive() bool {
	if s.Cursor.HasUncommittedDeadLetters() {
		return true // until the DROP commits, recovery would search for the dead letter and write it again
	}
	for _, l := range s.letters {
		if l.state != deadLetterQueued || s.Cursor.Parked(l.seq) {
			return true
		}
	}
	return false
}

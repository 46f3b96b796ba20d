package wal

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// The public API that is implemented in internal/journal. Fields and methods are documented there.

const (
	// DefaultFileBytes is the size of a journal file.
	DefaultFileBytes = journal.DefaultFileBytes
	// DefaultMinFiles and DefaultMaxFiles bound the number of a journal's files. A new journal has the minimum and
	// grows on demand.
	DefaultMinFiles = journal.DefaultMinFiles
	// DefaultMaxRoundBytes is the largest round of more than one record.
	DefaultMaxRoundBytes = journal.DefaultMaxRoundBytes
	// DefaultInlineRoundBytes is the size up to which a round is written by a blocking system call on the owner's
	// goroutine, if no other round is in flight.
	DefaultInlineRoundBytes = journal.DefaultInlineRoundBytes
	// MaxRoundsInFlight bounds JournalOptions.MaxInFlight.
	MaxRoundsInFlight = journal.MaxRoundsInFlight
)

// Never is returned by a Step method that needs no timer: only a completion or a call can give it work.
const Never = journal.Never

// ErrRecordTooLarge means that a record cannot be stored, because its key or value exceeds the format's limits.
var ErrRecordTooLarge = journal.ErrRecordTooLarge

// JournalOptions configures a journal. Zero values mean the defaults.
type JournalOptions = journal.JournalOptions

// Journal is a shard's commit log: what is appended to it is durable once its round is flushed. All methods must be
// called on the goroutine that owns the journal and its disk; completions arrive inside that disk's Poll.
//
// A caller appends records until it wants them durable (or gets ErrRoundFull), then seals the round, and goes on
// appending to the next one while the first is being written. The OnFlushed callback receives every sealed round
// exactly once, in order.
type Journal = journal.Journal

// Append is one record of Journal.AppendAll.
type Append = journal.Append

// RoundFlags mark the special rounds of a replicated log.
type RoundFlags = journal.RoundFlags

const (
	// OpeningRound is the first round of an epoch. Committing it also commits the rounds left from earlier epochs.
	OpeningRound = journal.OpeningRound
	// CatchupRound holds committed records that this node fetched in bulk. Its commit index is the node's own, and the
	// pending rounds after that are discarded. With index 0 the round is not part of the log. The last round of a
	// catch-up has the point that the catch-up reached, after which the log continues. Prev is 0 in both cases.
	CatchupRound = journal.CatchupRound
)

// LogPosition is the content of a round's position record, which places the round in the replicated log.
type LogPosition = journal.LogPosition

// ErrPayload is matched by the error of AppendPayload for bytes that are not a valid payload of a round.
var ErrPayload = journal.ErrPayload

// Round is a batch of entries that became durable together, by one write and one flush. It is immutable once sealed and
// may be read from any goroutine that holds a reference; releasing the last one frees its memory. Entries, Data and the
// records peeked from Data are valid only until then.
type Round = journal.Round

// TestRun is one run of records of NewTestRound.
type TestRun = journal.TestRun

// NewTestRound returns a sealed round as a journal would deliver it, with memory from pool and one reference, for tests
// of code that consumes rounds. It panics if the pool has no memory.
func NewTestRound(pool *ring.Pool, epoch Epoch, number RoundNumber, runs ...TestRun) *Round {
	return journal.NewTestRound(pool, epoch, number, runs...)
}

package wal

import (
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// The public API that is implemented in internal/journal. Fields and methods are documented there.

const (
	// DefaultFileBytes is the size of a journal file.
	DefaultFileBytes = journal.DefaultFileBytes
	// DefaultMinFiles and DefaultMaxFiles bound the number of a journal's files: made at creation, grown on demand.
	DefaultMinFiles = journal.DefaultMinFiles
	DefaultMaxFiles = journal.DefaultMaxFiles
	// DefaultMaxRoundBytes is the largest round of more than one record.
	DefaultMaxRoundBytes = journal.DefaultMaxRoundBytes
	// DefaultMaxInFlight is how many rounds are at the device at once. A second one was measured to gain 10 % at 1 KiB,
	// nothing at 100 B, and to cost latency at low rates.
	DefaultMaxInFlight = journal.DefaultMaxInFlight
	// DefaultInlineRoundBytes is the size up to which a round that is alone is written by the owner's own system call.
	DefaultInlineRoundBytes = journal.DefaultInlineRoundBytes
	// DefaultZeroBytesPerSec paces the zeroing of further files beside the commits.
	DefaultZeroBytesPerSec = journal.DefaultZeroBytesPerSec
	// MaxJournalFiles and MaxRoundsInFlight bound the options.
	MaxJournalFiles   = journal.MaxJournalFiles
	MaxRoundsInFlight = journal.MaxRoundsInFlight
)

// Never is returned by a Step method that needs no timer: only a completion or a call can give it work.
const Never = journal.Never

// ErrRecordTooLarge means that a record fits no round of any journal: its key or value is beyond the format's limits.
var ErrRecordTooLarge = journal.ErrRecordTooLarge

// JournalOptions configures a journal. Zero values mean the defaults.
type JournalOptions = journal.JournalOptions

// Journal is a shard's commit log: what is appended to it is durable once its round is flushed. All methods must be
// called on the goroutine that owns the journal and its disk; completions arrive inside that disk's Poll.
//
// A caller appends records until it wants them durable (or gets ErrRoundFull), then seals the round, and goes on
// appending to the next one while the first is at the device. OnFlushed's function hears of every sealed round, in
// order, exactly once.
type Journal = journal.Journal

// Append is one record of Journal.AppendAll.
type Append = journal.Append

// RoundFlags tell what a round of a replicated log is for.
type RoundFlags = journal.RoundFlags

const (
	// OpeningRound is the first round of an epoch. Committing it also commits the rounds left from earlier epochs.
	OpeningRound = journal.OpeningRound
	// CatchupRound holds committed records that this node fetched in bulk. Its commit index is the node's own, and the
	// pending rounds after that are discarded. With index 0 the round is not part of the log. The last round of a
	// catch-up has the point that the catch-up reached, after which the log continues. Prev is 0 in both cases.
	CatchupRound = journal.CatchupRound
)

// LogPosition is what a round's position record says.
type LogPosition = journal.LogPosition

// ErrPayload is matched by the error of AppendPayload for bytes that are no round's payload.
var ErrPayload = journal.ErrPayload

// Round is a batch of entries that became durable together, by one write and one flush. It is immutable once sealed and
// may be read from any goroutine that holds a reference; Release of the last one gives its memory back. Everything
// reached through it (Entries, Data, records peeked from Data) is valid only that long.
type Round = journal.Round

// TestRun is one run of records of NewTestRound.
type TestRun = journal.TestRun

// NewTestRound returns a sealed round as a journal would deliver it, with memory from pool and one reference, for the
// tests of what consumes rounds. It panics where the pool has no memory.
func NewTestRound(pool *ring.Pool, epoch Epoch, number RoundNumber, runs ...TestRun) *Round {
	return journal.NewTestRound(pool, epoch, number, runs...)
}

// NewStampedTestRound is NewTestRound for a round of a replicated log. It panics for a position that can't be.
func NewStampedTestRound(pool *ring.Pool, epoch Epoch, number RoundNumber, position LogPosition, runs ...TestRun) *Round {
	return journal.NewStampedTestRound(pool, epoch, number, position, runs...)
}

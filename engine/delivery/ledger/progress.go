package ledger

import "time"

// Stage is the state of a message in a cursor, as reports show it.
type Stage uint8

// The stages of a message.
const (
	StageBefore    Stage = iota // the cursor was created at, or reset to, a later position
	StagePending                // not leased and never failed; its delay may not have expired
	StageLeased                 // it is in flight, or its ACK is not committed yet
	StageRetrying               // an attempt has failed
	StageExhausted              // it is out of attempts and not finished yet
	StageDropping               // it is being finished without an ACK or a dead letter
	StageDone                   // it is finished; the ledger does not remember how (see Stats for totals)
)

// Progress is what a cursor knows of one message.
type Progress struct {
	Stage Stage
	// Failures counts the committed failed attempts, and Reason is the latest failure's.
	Failures int
	Reason   Reason
	// At is the end of the message's lease, delay or retry backoff, as a value that can be compared with now. It is 0
	// if the message has none of these, or if its retry is due at once.
	At time.Duration
	// Behind means that the message waits for an earlier one of its key.
	Behind bool
}

// Progress returns what the cursor knows of the message seq, without changing its state. Call it only after
// Book.Restore. A delayed message that waits in a Span is reported as StageDone; use Scheduled to tell it from a
// finished one.
func (c *Cursor) Progress(seq Sequence) Progress {
	e := c.openSet.openEntry(seq)
	switch {
	case seq <= c.openSet.initialAckFloor:
		return Progress{Stage: StageBefore}
	case seq >= c.openSet.nextFresh:
		return Progress{Stage: StagePending}
	case e == nil:
		return Progress{Stage: StageDone}
	}
	p := Progress{Stage: StagePending, Failures: int(e.failedAttempts), Reason: e.failureReason}
	switch e.state {
	case leased:
		p.Stage, p.At = StageLeased, e.dueAt
	case acking:
		p.Stage = StageLeased
	case failing, waiting:
		if e.state == failing || e.failedAttempts > 0 {
			p.Stage, p.At = StageRetrying, e.dueAt
		}
	case exhausted, preparingDeadLetter, awaitingDeadLetter, droppingDeadLettered:
		p.Stage = StageExhausted
	case dropping:
		p.Stage = StageDropping
	case deferred:
		p.At = c.book.dueTime(e)
	case keyBlocked:
		p.Behind = seq < c.keyOrder.unknownKeysFrom || seq >= c.keyOrder.unknownKeysEnd
		if e.failedAttempts > 0 {
			p.Stage, p.At = StageRetrying, e.dueAt
		}
	case addingToSpan, done:
	}
	return p
}

// Absent returns how many sequences the cursor has passed since its start without counting them in any total. These are
// messages that retention had removed (see Adopt) or that a reset skipped (see SeekKeeping). Progress reports them as
// StageDone.
func (c *Cursor) Absent() uint64 { return c.delayedSpans.adoptSkippedCount }

package ledger

import "time"

// Stage is how far a cursor has come with a message.
type Stage uint8

// The stages of a message.
const (
	StageBefore    Stage = iota // the cursor was started or moved past it
	StagePending                // it has no failed attempt and is with nobody; its delay may not have expired
	StageLeased                 // it is in flight, or its ACK is not committed yet
	StageRetrying               // an attempt has failed
	StageExhausted              // it is out of attempts and not finished yet
	StageDropping               // it is being finished without an ACK or a dead letter
	StageDone                   // the ledger keeps only totals of finished messages; see Stats
)

// Progress is what a cursor knows of one message.
type Progress struct {
	Stage Stage
	// Failures counts the committed failed attempts, and Reason is the latest failure's.
	Failures int
	Reason   Reason
	// At is when the lease or the deferral expires or the retry is due, on the book's clock; 0 if none applies or the retry is due at once.
	At time.Duration
	// Behind says that it waits for an earlier message of its key.
	Behind bool
}

// Progress looks up a message in a live book. It changes nothing.
func (c *Cursor) Progress(seq Sequence) Progress {
	e := c.win.get(seq)
	switch {
	case seq <= c.win.start:
		return Progress{Stage: StageBefore}
	case seq >= c.win.next:
		return Progress{Stage: StagePending}
	case e == nil:
		return Progress{Stage: StageDone}
	}
	p := Progress{Stage: StagePending, Failures: int(e.failures), Reason: e.reason}
	switch e.state {
	case leased:
		p.Stage, p.At = StageLeased, e.at
	case acking:
		p.Stage = StageLeased
	case failing, waiting:
		if e.state == failing || e.failures > 0 {
			p.Stage, p.At = StageRetrying, e.at
		}
	case exhausted, parking, parked, burying:
		p.Stage = StageExhausted
	case dropping:
		p.Stage = StageDropping
	case deferred:
		p.At = c.book.due(e)
	case behind:
		if p.Behind = seq < c.keys.unread || seq >= c.keys.unreadEnd; e.failures > 0 {
			p.Stage, p.At = StageRetrying, e.at
		}
	case scheduling, done:
	}
	return p
}

// Absent counts the sequences since the cursor's start that it has passed because retention had removed them (Adopt) or a reset skipped
// them (SeekKeeping). Their stage is StageDone, but they are in none of the totals.
func (c *Cursor) Absent() uint64 { return c.timers.absent }

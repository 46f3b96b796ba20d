package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// frequentGap is the average time between publishes below which a round waits for the next one. With longer gaps,
	// waiting delays confirmations and saves little.
	frequentGap = 700 * time.Microsecond
	// maxHold is how long after the last publish a round waits at most.
	maxHold = 2 * frequentGap
	// longGap is the most that one pause counts for in the average.
	longGap = 2 * maxHold
)

// roundHold lets ACKs share the flushes of publishes. At moderate rates each message would otherwise cost two flushes,
// its own and its ACK's. So while publishes are frequent, a round with only deferrable ledger records stays open until
// the next publish joins it.
type roundHold struct {
	// lastPublish is when publishes were last appended, and gap the moving average of the time between two such turns.
	lastPublish, gap time.Duration
	// deferrable counts the records of the gathering round that may wait.
	deferrable int
	// active: the gathering round is being held. recent: the previous one had deferrable records.
	active, recent bool
}

func newRoundHold() roundHold { return roundHold{gap: longGap} }

// published notes that publishes were appended at now.
func (h *roundHold) published(now time.Duration) {
	h.gap += (min(now-h.lastPublish, longGap) - h.gap) / 8
	h.lastPublish = now
}

// expects reports whether another publish is likely soon.
func (h *roundHold) expects(now time.Duration) bool {
	return h.gap < frequentGap && now < h.lastPublish+maxHold
}

// release stops the gathering round from waiting.
func (h *roundHold) release() { h.deferrable, h.active = 0, false }

// sealed starts a new round.
func (h *roundHold) sealed() {
	h.recent = h.deferrable > 0
	h.release()
}

// deadline returns when the shard must look at the gathering round again, or wal.Never. It anticipates the next hold if
// one is likely, so that an inline turn can begin it without waking the shard's goroutine to set a timer.
func (h *roundHold) deadline(now time.Duration) time.Duration {
	if h.active || h.recent && h.expects(now) {
		return h.lastPublish + maxHold
	}
	return wal.Never
}

package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// frequentPublishGap is the average time between publishes below which a round waits for the next one. With longer
	// gaps, waiting delays confirmations and saves little.
	frequentPublishGap = 700 * time.Microsecond
	// maxRoundHold is how long after the last publish a round waits at most.
	maxRoundHold = 2 * frequentPublishGap
	// maxSampledPublishGap is the most that one pause counts for in the average.
	maxSampledPublishGap = 2 * maxRoundHold
)

// roundHold lets ACKs share the flushes of publishes. At moderate rates each message would otherwise cost two flushes,
// its own and its ACK's. So while publishes are frequent, a round with only deferrable ledger records stays open until
// the next publish joins it.
type roundHold struct {
	// lastPublishAt is when publishes were last appended. averagePublishGap is the moving average of the time between
	// such turns.
	lastPublishAt, averagePublishGap time.Duration
	// deferrableRecords counts the records of the gathering round that may wait.
	deferrableRecords int
	// active is set while the gathering round is held open. prevRoundHadDeferrable is set if the previous round had
	// deferrable records.
	active, prevRoundHadDeferrable bool
}

func newRoundHold() roundHold { return roundHold{averagePublishGap: maxSampledPublishGap} }

// notePublish notes that publishes were appended at now.
func (h *roundHold) notePublish(now time.Duration) {
	h.averagePublishGap += (min(now-h.lastPublishAt, maxSampledPublishGap) - h.averagePublishGap) / 8
	h.lastPublishAt = now
}

// expectsPublish reports whether another publish is likely soon.
func (h *roundHold) expectsPublish(now time.Duration) bool {
	return h.averagePublishGap < frequentPublishGap && now < h.lastPublishAt+maxRoundHold
}

// release stops the gathering round from waiting.
func (h *roundHold) release() { h.deferrableRecords, h.active = 0, false }

// onSealed resets the state for the next round.
func (h *roundHold) onSealed() {
	h.prevRoundHadDeferrable = h.deferrableRecords > 0
	h.release()
}

// deadline returns when the shard must look at the gathering round again, or wal.Never. It anticipates the next hold if
// one is likely, so that an inline turn can begin it without waking the shard's goroutine to set a timer.
func (h *roundHold) deadline(now time.Duration) time.Duration {
	if h.active || (h.prevRoundHadDeferrable && h.expectsPublish(now)) {
		return h.lastPublishAt + maxRoundHold
	}
	return wal.Never
}

package shard

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// frequentPublishGap is the average time between publishes below which a round of ACKs waits for the next publish.
	// With longer gaps, waiting would delay the ACKs' confirmations and save few flushes.
	frequentPublishGap = 700 * time.Microsecond
	// maxRoundHold is the longest time after the last publish for which a round is held open.
	maxRoundHold = 2 * frequentPublishGap
	// maxSampledPublishGap caps each gap that enters the average, so that one long pause does not dominate it.
	maxSampledPublishGap = 2 * maxRoundHold
)

// roundHold lets ACKs share the flushes of publishes. At moderate rates each message would otherwise cost two flushes,
// its own and its ACK's. So while publishes are frequent, a round that has only ledger records that may wait (see
// port.DeferringLog) stays open until the next publish joins it.
type roundHold struct {
	// lastPublishAt is when publishes were last appended. averagePublishGap is the moving average of the time between
	// turns that appended publishes.
	lastPublishAt, averagePublishGap time.Duration
	// deferrableRecordCount counts the records of the gathering round that may wait.
	deferrableRecordCount int
	// holding is set while the gathering round is held open. prevRoundHadDeferrable is set if the previous round had
	// deferrable records.
	holding, prevRoundHadDeferrable bool
}

func newRoundHold() roundHold { return roundHold{averagePublishGap: maxSampledPublishGap} }

// notePublish records that publishes were appended at now, and updates the average gap.
func (h *roundHold) notePublish(now time.Duration) {
	h.averagePublishGap += (min(now-h.lastPublishAt, maxSampledPublishGap) - h.averagePublishGap) / 8
	h.lastPublishAt = now
}

// expectsPublish reports whether another publish is likely soon.
func (h *roundHold) expectsPublish(now time.Duration) bool {
	return h.averagePublishGap < frequentPublishGap && now < h.lastPublishAt+maxRoundHold
}

// release ends the hold, so that the current round is written without waiting for a publish.
func (h *roundHold) release() { h.deferrableRecordCount, h.holding = 0, false }

// onSealed resets the state for the next round.
func (h *roundHold) onSealed() {
	h.prevRoundHadDeferrable = h.deferrableRecordCount > 0
	h.release()
}

// deadline returns the time at which a held round stops waiting for a publish, or wal.Never. It also returns that time
// if no round is held yet but one probably will be. The shard's timer is then already set, so another thread can begin
// the hold without waking the shard.
func (h *roundHold) deadline(now time.Duration) time.Duration {
	if h.holding || (h.prevRoundHadDeferrable && h.expectsPublish(now)) {
		return h.lastPublishAt + maxRoundHold
	}
	return wal.Never
}

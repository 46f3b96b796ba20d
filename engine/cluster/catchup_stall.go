package cluster

import (
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// catchupStallTimeout is how long a log that lags may store nothing before that is reported.
const catchupStallTimeout = time.Minute

// catchupStallDetector reports a follower's log that lacks committed rounds and gets no closer, whether it receives
// live rounds or a bulk catch-up.
type catchupStallDetector struct {
	storedRoundCount uint64
	deadline         time.Duration // 0 unless the log lags
	stalled          bool
}

// observe takes whether a log lags a known leader, and how many rounds it has stored. It logs each stall once.
func (d *catchupStallDetector) observe(
	now time.Duration, lags bool, storedRoundCount uint64, logger *slog.Logger, log int,
) {
	switch {
	case !lags:
		*d = catchupStallDetector{}
	case d.deadline == 0 || storedRoundCount != d.storedRoundCount:
		*d = catchupStallDetector{storedRoundCount: storedRoundCount, deadline: now + catchupStallTimeout}
	case now >= d.deadline && !d.stalled:
		d.stalled = true
		logger.Warn("catch-up makes no progress; check this node's disk and its link to the leader",
			logevent.CatchupStalled.Attr(), "log", log, "after", catchupStallTimeout)
	}
}

func (l *logState) isCatchupStalled() bool { return l.catchupStall.stalled }

package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// waitAfterPublishes returns a ledgerWait that has seen a second of publishes, and the time of the last one.
func waitAfterPublishes(gap time.Duration) (w *ledgerWait, now time.Duration) {
	w = &ledgerWait{publishes: newPublishCadence(), queuedUntil: wal.Never}
	for now = time.Hour; now < time.Hour+time.Second; {
		now += gap
		w.onPublishCommitted(now)
	}
	return w, now
}

func TestLedgerWait_DependsOnWhoMayBeWaiting(t *testing.T) {
	const dense, steady, quiet = 500 * time.Microsecond, 5 * time.Millisecond, maxLedgerWait
	for _, c := range []struct {
		sender    ackRangesSender
		gap, want time.Duration
	}{
		{ackRangesSender{caughtUp: true}, dense, maxLedgerWait},
		{ackRangesSender{caughtUp: true}, steady, maxLedgerWait},
		{ackRangesSender{caughtUp: true}, quiet, 0},
		{ackRangesSender{caughtUp: true, blocks: true}, dense, 0},
		{ackRangesSender{caughtUp: true, sharesConnection: true}, dense, 2 * denseGap},
		{ackRangesSender{caughtUp: true, sharesConnection: true}, steady, 0},
		{ackRangesSender{}, dense, 2 * denseGap},
		{ackRangesSender{}, steady, 0},
	} {
		w, now := waitAfterPublishes(c.gap)
		if got := max(w.ackDeadline(c.sender, now)-now, 0); got != c.want {
			t.Errorf("%+v with publishes %v apart may wait %v, want %v", c.sender, c.gap, got, c.want)
		}
	}
}

func TestLedgerWait_RestFollowsTheSizeOfTheLastFlush(t *testing.T) {
	for acked, want := range map[int]time.Duration{
		1: 0, 256: 0, 10_000: 4 * time.Millisecond, 1 << 17: 8 * time.Millisecond,
	} {
		w, now := waitAfterPublishes(time.Second)
		w.ackedCount = acked
		w.onFlushRequested(now)
		if got := max(w.ackDeadline(ackRangesSender{}, now)-now, 0); got != want {
			t.Errorf("a rest of %v after %d messages, want %v", got, acked, want)
		}
	}
}

func TestLedgerWait_ALaterRecordShortensTheWaitOfEarlierOnes(t *testing.T) {
	var w ledgerWait
	for _, w.queuedUntil = range []time.Duration{20, 10, 30} {
		w.onHeld()
	}
	w.queuedUntil = wal.Never
	for committed, want := range []time.Duration{10, 10, 30, wal.Never} {
		w.forgetCommitted(3 - committed)
		if got := w.deadline(); got != want {
			t.Errorf("the deadline is %v after %d commits, want %v", got, committed, want)
		}
	}
}

func TestPublishCadence_StaysSteadyThroughARarePause(t *testing.T) {
	for pause, want := range map[time.Duration]bool{30 * time.Millisecond: true, time.Second: false} {
		w, now := waitAfterPublishes(time.Millisecond)
		w.onPublishCommitted(now + pause)
		if got := w.publishes.isSteady(now + pause); got != want {
			t.Errorf("steady after a pause of %v: %v", pause, got)
		}
	}
}

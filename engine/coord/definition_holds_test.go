package coord

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// newParcelBench returns a spread topic and its second share, whose only message is delayed and in the timer store.
// The next retention check finds that the message has expired.
func newParcelBench(t *testing.T) (*spreadBench, *shareBench) {
	const hourMs = 3_600_000
	s := newSpreadBench(t, 2, oneMinute).settle()
	b := s.shares[1]
	b.log.messages.add(1, 0, wal.Record{DelayMs: hourMs, Value: []byte("reminder")})
	b.commit()
	b.stored[0] = b.log.messages.committed[wal.StreamID{Kind: wal.Messages, Topic: 1}]

	b.advance(DefaultRetentionEvery)
	b.expiries[0].Found = []wal.Beginning{{First: 2}}
	b.expiries[0].Delayed = []wal.DelayedRange{{First: 1, Next: 2, DueMs: 1 + hourMs}}
	b.finishScans()
	s.settle()
	b.advance(0)
	b.wantTimerStored("after the trim", 1)
	b.c.opts.AgingMs = func(time.Duration) uint64 { return 2 * hourMs }
	return s, b
}

func (b *shareBench) wantTimerStored(when string, want uint64) {
	b.t.Helper()
	if got := b.c.statsBuilder.build(Everything).Topics[0].TimerStored; got != want {
		b.t.Fatalf("%s: the timer store has %d messages, want %d", when, got, want)
	}
}

// runEmptyCheck runs a retention check that finds no expired segment.
func (b *shareBench) runEmptyCheck() {
	b.finishScans()
	b.advance(DefaultRetentionEvery)
	b.finishScans()
}

func TestFollower_DropsOnlyParcelsThatWereFoundBeforeAConfirmation(t *testing.T) {
	s, b := newParcelBench(t)
	b.before = func(m *protocol.Definition) bool {
		if len(m.Write) > 0 { // the authority has been read already
			b.runEmptyCheck()
		}
		return false
	}
	s.settle()
	b.before = nil
	b.runEmptyCheck()
	b.wantTimerStored("after an earlier confirmation", 1)
	if n := b.c.UnconfirmedShares(); n != 1 {
		t.Errorf("%d topics are reported as waiting, want 1", n)
	}

	s.settle()
	b.wantTimerStored("after the confirmation", 0)
	b.runEmptyCheck()
	b.runEmptyCheck()
	if n := b.c.UnconfirmedShares(); n != 0 {
		t.Errorf("%d topics are reported as waiting with nothing to remove", n)
	}
}

func TestFollower_KeepsParcelsThatAMissedChangeProtects(t *testing.T) {
	for name, change := range map[string][]byte{
		"a new group":        declareGroup("t", "job", "", 0),
		"a longer retention": updateTopic("t", `{"retention_ms":2592000000}`),
	} {
		t.Run(name, func(t *testing.T) {
			s, b := newParcelBench(t)
			b.want("the change", s.shares[0].ask(change), "OK")
			for range 2 {
				b.runEmptyCheck()
				b.wantTimerStored("before a confirmation", 1)
				s.settle()
				b.wantTimerStored("after a confirmation", 1)
			}
		})
	}
}

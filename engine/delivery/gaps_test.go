package delivery

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// abortedRange is a partition's transactions with one that is aborted and one that may be open.
type abortedRange struct{ first, last, open wal.Sequence }

func (a *abortedRange) AbortsLoaded(wal.Sequence) bool       { return true }
func (a *abortedRange) LoadAborts(wal.Sequence, func(error)) { panic("all ranges are loaded") }
func (a *abortedRange) AnyControl(_, _ wal.Sequence) bool    { return false }
func (a *abortedRange) FirstOpenSequence() wal.Sequence      { return a.open }

func (a *abortedRange) Aborted(_ uint64, seq wal.Sequence) bool { return a.AnyAborted(seq, seq) }

func (a *abortedRange) AnyAborted(first, last wal.Sequence) bool {
	return first <= a.last && a.first <= last
}

func TestGaps_GroupsSkipAbortedMessagesAndStopAtTheStableEnd(t *testing.T) {
	for _, gap := range []wal.Sequence{3, maxGapSkippedIndividually + 1000} {
		r := newRig(t, 1, nil)
		p, txns := r.d.ensurePartition(rigTopic, 0), &abortedRange{first: 2, last: 1 + gap, open: 3 + gap}
		p.Transactions = txns
		r.publish(0, make([][]byte, gap+4)...)
		c, _ := r.subscribe(rigGroup, true, nil)
		want := func(sequences ...wal.Sequence) {
			t.Helper()
			r.advanceTime(time.Second)
			r.commit()
			same := func(m protocol.Msg, seq wal.Sequence) bool { return m.Sequence == uint64(seq) }
			if got := c.take(); !slices.EqualFunc(got, sequences, same) {
				t.Fatalf("gap of %d: got %d messages, want %v", gap, len(got), sequences)
			}
		}
		want(1, gap+2)
		txns.open = 0
		r.d.onStableEndMoved(p)
		want(gap+3, gap+4)
		r.advanceTime(time.Second)
		r.commit()
		r.restart()
		if s := r.s.groups.reader(rigGroup, 0, 0).cur.Stats(); s.Skipped != uint64(gap) || s.Dropped != 0 || s.Unsettled != 4 {
			t.Errorf("gap of %d: %+v", gap, s)
		}
	}
}

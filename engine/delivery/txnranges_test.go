package delivery

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// pagedRange is an abortedRange on disk, of which one sequence at a time is in memory.
type pagedRange struct {
	abortedRange
	loop   *Loop
	loaded wal.Sequence
	err    error
}

func (p *pagedRange) AbortsLoaded(seq wal.Sequence) bool { return seq == p.loaded }
func (p *pagedRange) AnyControl(_, _ wal.Sequence) bool  { return true }

func (p *pagedRange) LoadAborts(seq wal.Sequence, then func(error)) {
	p.loop.Do(func() {
		if p.err == nil {
			p.loaded = seq
		}
		then(p.err)
	})
}

func TestRanges_AGroupSkipsNothingWhileAbortedRangesAreUnreadable(t *testing.T) {
	for _, err := range []error{wal.ErrNoMemory, wal.ErrCorrupt} {
		r := newRig(t, 1, nil)
		txns := &pagedRange{abortedRange: abortedRange{first: 2, last: 3}, loop: r.d, err: err}
		r.d.ensurePartition(rigTopic, 0).Transactions = txns
		r.publish(0, make([][]byte, 4)...)
		c, _ := r.subscribe(rigGroup, true, nil)
		for _, want := range [][]uint64{nil, {1, 4}} {
			var got []uint64
			for range 10 {
				r.advanceTime(readErrorRetryDelay / 4)
				r.commit()
				for _, m := range c.take() {
					got = append(got, m.Sequence)
				}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%v: got %v, want %v", err, got, want)
			}
			txns.err = nil
		}
	}
}

func TestRanges_AScanLoadsAbortedRangesForEachDelayedMessage(t *testing.T) {
	r := newTimerRig(t)
	for range 4 {
		r.publish(time.Hour)
		r.commit()
	}
	p := r.d.ensurePartition(rigTopic, 0)
	p.Transactions = &pagedRange{abortedRange: abortedRange{first: 2, last: 3}, loop: r.d}
	var got []wal.Sequence
	var results []error
	r.d.delayedScanner.Start(&logread.DelayedScan{
		Partition: &p.Partition, NextSeq: 1, LastSeq: 4, EndsAfterOneRead: true,
		Visit: func(rec *wal.Record) bool { got = append(got, rec.Sequence); return true },
		Done:  func(err error) { results = append(results, err) },
	})
	for range 20 {
		r.advanceTime(time.Millisecond)
	}
	if !slices.Equal(got, []wal.Sequence{1, 4}) || !slices.Equal(results, []error{nil}) {
		t.Errorf("visited %v and ended with %v, want 1 and 4 and no error", got, results)
	}
}

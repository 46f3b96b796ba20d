package delivery

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// AlignPurgeBounds checks the bounds of a purge and adjusts them in place, before PlanPurge. done is called once,
// during this pause or later on a loop. An error passed to done wraps a protocol.ErrorCode.
//
// A bound inside a delayed batch moves back to the batch's first message. Retention may later copy that whole batch
// into a parcel, and the parcel must not contain messages from before the partition's start.
func (s *Service) AlignPurgeBounds(topic uint16, bounds []protocol.PurgeBound, done func(error)) {
	finish := doneAfterNCalls(len(bounds), done)
	for i := range bounds {
		b, d := &bounds[i], s.loopOf(topic, bounds[i].Partition)
		p := d.ensurePartition(topic, b.Partition)
		if b.Before == protocol.PurgeAll || b.Before <= uint64(p.Last)+1 {
			alignPurgeBound(&d.delayedScanner, p, b, finish)
		} else {
			finish(errBeyondEnd(p, b.Before))
		}
	}
}

func alignPurgeBound(scans *logread.DelayedScanner, p *partition, b *protocol.PurgeBound, done func(error)) {
	at := wal.Sequence(b.Before)
	if at <= p.firstSeqAfterPendingTrim() || at > p.Last || p.quarantined {
		done(nil)
		return
	}
	scans.Start(&logread.DelayedScan{
		Partition: &p.Partition, NextSeq: at, LastSeq: at,
		Visit: func(delayed *wal.Record) bool {
			b.Before = uint64(delayed.Sequence)
			return true
		},
		Done: func(err error) {
			switch {
			case errors.Is(err, wal.ErrNoMemory):
				err = fmt.Errorf("the broker is short of memory; try again: %w", protocol.CodeBackpressure)
			case err != nil:
				err = fmt.Errorf("partition %d cannot be read at sequence %d (%s); choose another bound: %w",
					p.id, at, err.Error(), protocol.CodeInternal)
			}
			done(err)
		},
	})
}

func errBeyondEnd(p *partition, before uint64) error {
	return fmt.Errorf("the next sequence of partition %d is %d, so %d is beyond its end, and nothing was removed: %w",
		p.id, p.Last+1, before, protocol.CodeBeyondEnd)
}

// doneAfterNCalls returns a function that must be called n times, from any goroutines. The last of those calls passes
// the first non-nil error, if any, to done.
func doneAfterNCalls(n int, done func(error)) func(error) {
	var mu sync.Mutex
	var failure error
	return func(err error) {
		mu.Lock()
		defer mu.Unlock()
		failure = cmp.Or(failure, err)
		if n--; n == 0 {
			done(failure)
		}
	}
}

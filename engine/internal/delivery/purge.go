package delivery

import (
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// PlanPurge returns the trims that empty a topic, and how many messages it has, including those in parcels.
func (s *Service) PlanPurge(t *metadata.Topic) (parts []metadata.TrimmedPart, messages uint64, err error) {
	for i := range t.Partitions {
		p := s.known(t.ID, i)
		if p == nil {
			continue
		}
		if p.damaged {
			return nil, 0, fmt.Errorf("partition %d is quarantined, so its end is unknown; repair it or delete the topic: %w", i, protocol.CodeInternal)
		}
		for _, pc := range p.parcelsBetween(0, p.First) {
			messages += uint64(pc.span.Count)
		}
		if end := uint64(p.Last) + 1; end > t.First(i) {
			parts = append(parts, metadata.TrimmedPart{Partition: i, First: end})
			messages += end - min(max(uint64(p.First), t.First(i)), end)
		}
	}
	return parts, messages, nil
}

// DropParcels begins the purge that PlanPurge has just planned: it deletes all parcels of the topic.
// done is called once, during this pause or later on a loop, when that is committed or has failed.
func (s *Service) DropParcels(t *metadata.Topic, done func(error)) {
	for i := range t.Partitions {
		p := s.known(t.ID, i)
		if p == nil {
			continue
		}
		// A span can only be dropped whole, so messages that are published during the purge must not join one.
		p.purged = p.Last
		for _, rd := range p.readers {
			rd.cur.CloseSpan()
		}
		if s.loops[p.journal].parcels.drop(p, func(*parcel) bool { return true }) {
			s.Expire(t.ID, i)
		}
	}
	var mu sync.Mutex
	var failure error
	left := len(s.loops)
	finish := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failure = err
		}
		if left--; left == 0 {
			done(failure)
		}
	}
	for _, d := range s.loops {
		ts := &d.parcels
		if len(ts.garbage) == 0 { // which also holds the rows that an earlier attempt failed to delete
			finish(nil)
			continue
		}
		ts.run(func() {
			ts.deleteGarbage(func(err error) {
				finish(err)
				ts.endTask()
			})
		})
	}
}

// removed reports whether a committed trim has removed a message. Its record may still be in memory or in a segment.
func (p *partition) removed(seq wal.Sequence) bool {
	return seq < p.trimmed && p.parcelFrom(seq) == nil
}

// dropRemoved ends a removed message that a cursor offers, such as one that was with a consumer at the time of the trim. It reports whether
// the cursor may have another message right away.
func (d *Loop) dropRemoved(rd *reader, seq ledger.Sequence) bool {
	if seq < rd.cur.Next() {
		return rd.cur.Discard(seq)
	}
	rd.adopt()
	rd.cur.Skip(sequence(rd.part.trimmed))
	return false
}

package delivery

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// maxMoved is the most parcels that one retention check moves to the end of TimerTopic.
const maxMoved = 1024

// ExpireParcels applies a topic's retention to its parcels. One stays until all its messages have expired and every group has finished
// them. Without e.KeepDelayed none stays.
func (s *Service) ExpireParcels(t *metadata.Topic, e *wal.Expiry) {
	for i := range t.Partitions {
		p := s.known(t.ID, i)
		if p == nil || len(p.parcels) == 0 {
			continue
		}
		dropped := s.loops[p.journal].dropParcels(p, func(pc *parcel) bool {
			cutoffMs := e.BeforeMs
			if e.Bytes > 0 && (pc.bySize || e.BeforeMs == 0) {
				cutoffMs = e.NowMs
			}
			return !e.KeepDelayed || pc.span.LastDueMs < cutoffMs && !p.needs(pc)
		})
		if dropped {
			s.Expire(t.ID, i)
		}
	}
}

// needs reports whether a group that retention waits for may still get a message of the parcel.
func (p *partition) needs(pc *parcel) bool {
	return slices.ContainsFunc(p.readers, func(rd *reader) bool {
		return !rd.group.looks && (!rd.cur.Recorded() || rd.cur.Next() <= pc.span.Last || rd.cur.MayHold(pc.span.First, pc.span.Last))
	})
}

// TidyParcels deletes the rows of parcels that are not in use, and returns with what the partitions of TimerTopic may begin.
func (s *Service) TidyParcels() (found []wal.Beginning) {
	for _, d := range s.loops {
		if ts := &d.timers.store; ts.part != nil && d.ledger.err == nil {
			found = append(found, wal.Beginning{Partition: ts.part.id, First: d.tidyParcels()})
		}
	}
	return found
}

// tidyParcels returns the oldest record of the timer store that a committed row refers to.
func (d *Loop) tidyParcels() wal.Sequence {
	ts := &d.timers.store
	first := ts.part.Last + 1
	var live []*parcel
	var garbage []string
	for key, value := range d.Table(parcelTable).All() {
		row, _ := decodeParcel(key, value)
		first = min(first, row.at)
		if pc := d.inUse(&row); pc != nil {
			live = append(live, pc)
		} else {
			garbage = append(garbage, key) // also those of deleted topics
		}
	}
	if ts.tasks.Len() == 0 {
		ts.garbage = garbage
		ts.run(func() {
			d.deleteGarbage(func(err error) {
				if err != nil {
					live = nil
				}
				d.moveParcels(stragglers(live, ts.part.Last))
			})
		})
	}
	return first
}

// inUse returns the parcel that a partition has for a row, or nil.
func (d *Loop) inUse(row *parcel) *parcel {
	if p := d.known(row.topic, row.partition); p != nil {
		if list := p.parcelsBetween(wal.Sequence(row.span.First), wal.Sequence(row.span.First)+1); len(list) > 0 && *list[0] == *row {
			return list[0]
		}
	}
	return nil
}

// stragglers returns the oldest parcels, as far as they keep more expired records in the timer store than there are parcels in use.
func stragglers(live []*parcel, last wal.Sequence) []*parcel {
	slices.SortFunc(live, func(a, b *parcel) int { return cmp.Compare(a.at, b.at) })
	n := 0
	for n < min(len(live), maxMoved) && int(last-live[n].at+1)-(len(live)-n) > len(live) {
		n++
	}
	return live[:n]
}

// moveParcels writes parcels again at the end of the timer store, and ends the task. After an error the next retention check tries again.
func (d *Loop) moveParcels(list []*parcel) {
	ts := &d.timers.store
	if len(list) == 0 || ts.tasks.Len() > 1 { // a trim is waiting
		ts.endTask()
		return
	}
	pc := list[0]
	d.readThen(ts.part, pc.at, 1, func(c *wal.Chunk, err error) {
		if err != nil || c == nil || c.First != pc.at || d.inUse(pc) != pc {
			ts.endTask()
			return
		}
		var rec wal.Record
		wal.PeekRecord(c.Bytes(), &rec)
		d.writeParcel(pc, bytes.Clone(rec.Value), func(err error) {
			if err != nil {
				ts.endTask()
				return
			}
			d.moveParcels(list[1:])
		})
	})
}

// TimerStats are a topic's numbers for delays at scale. Only the leader has them.
type TimerStats struct {
	// Spans counts the spans of all groups, and Stored the messages in parcels.
	Spans, Stored uint64
}

func (t *TimerStats) add(p *partition) {
	for _, rd := range p.readers {
		t.Spans += uint64(rd.cur.Spans())
	}
	for _, pc := range p.parcelsBetween(0, p.First) {
		t.Stored += uint64(pc.span.Count)
	}
}

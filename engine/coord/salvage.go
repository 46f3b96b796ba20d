package coord

import (
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// salvage protects what is left of lost parcels on a node without peers. Their messages may still be in the partition's
// segments, in its kept files, or in older parcels.
type salvage struct {
	trims *localTrims
	// rewinds has the partitions that serve their segments again, until their receipts say so.
	rewinds map[trim.Key]rewind
	// holds has the end of each loss. The partition and its parcels keep their files until its start gets there.
	holds map[trim.Key]wal.Sequence
}

func newSalvage(l *localTrims) salvage {
	return salvage{trims: l, rewinds: map[trim.Key]rewind{}, holds: map[trim.Key]wal.Sequence{}}
}

// rewind overrides a stored receipt with an earlier beginning.
type rewind struct {
	stored trim.Receipt
	first  wal.Sequence
}

// FindLostParcels follows the last replay and SetJournalLost. pending, which is borrowed, has the rounds of all
// journals that are not applied yet. It reports whether parcels are lost that the segments cannot stand in for.
func (c *Coordinator) FindLostParcels(pending []*wal.Round) bool {
	if c.trims.elected() || c.status.quarantined != "" {
		return false
	}
	arriving := map[wal.StreamID]wal.Sequence{}
	for _, r := range pending {
		for i := range r.Entries {
			arriving[r.Entries[i].Stream] = r.Entries[i].Last()
		}
	}
	for journal := range c.trims.journals {
		c.trims.salvage.examine(journal, arriving)
	}
	return len(c.trims.salvage.holds) > 0
}

// Salvageable reports, after FindLostParcels, whether a partition's files may have messages of lost parcels.
func (c *Coordinator) Salvageable(topic, partition uint16) bool {
	return c.trims.salvage.held(c.meta.Topic(topic), partition)
}

// storeOf returns the name of the hidden topic that has a topic's parcels.
func storeOf(t *metadata.Topic) string {
	if t.Settings.Compacted() {
		return compact.Topic
	}
	return delivery.TimerTopic
}

// examine rewinds or holds each partition of a journal that has lost a parcel in use.
func (v *salvage) examine(journal int, arriving map[wal.StreamID]wal.Sequence) {
	l := v.trims
	lost := map[trim.Key][]compact.Row{}
	for _, row := range l.loops.paused().MissingParcels(journal) {
		t := l.topicOf(ownerOf(row))
		if t == nil {
			continue
		}
		id, known := v.storeIn(journal, storeOf(t))
		s := l.state(t, row.Partition)
		if known && row.At > arriving[id] && s.Start <= row.Last && row.Last < s.LeaderFirst(false) {
			lost[ownerOf(row)] = append(lost[ownerOf(row)], row)
		}
	}
	if len(lost) > 0 { // applies the floors: segments whose aborted ranges are forgotten cannot be served again
		l.loops.paused().KafkaTransactions().Follow()
	}
	for k, rows := range lost {
		if !v.tryRewind(k, rows) {
			for _, row := range rows {
				v.holds[k] = max(v.holds[k], row.Last+1)
			}
		}
	}
}

// storeIn returns a journal's partition of a hidden topic.
func (v *salvage) storeIn(journal int, hidden string) (wal.StreamID, bool) {
	if t := v.trims.meta.TopicByName(hidden); t != nil {
		for i := range t.Partitions {
			if v.trims.place(t.ID, i) == journal {
				return wal.StreamID{Kind: wal.Messages, Topic: t.ID, Partition: i}, true
			}
		}
	}
	return wal.StreamID{}, false
}

// tryRewind makes a partition begin before its lost parcels. Its segments must reach back that far, and cover the
// intact parcels that go out of use.
func (v *salvage) tryRewind(k trim.Key, lost []compact.Row) bool {
	l, t := v.trims, v.trims.topicOf(k)
	s := l.state(t, k.Partition)
	needed, isLost := lost[0].First, map[wal.Sequence]bool{}
	for _, row := range lost {
		needed, isLost[row.First] = min(needed, row.First), true
	}
	oldest, last := l.loops.paused().Extent(t.ID, k.Partition)
	first := max(oldest, s.UnconditionalFirst(), s.Lost)
	for row := range l.loops.paused().ParcelRows(l.place(t.ID, k.Partition), storeOf(t)) {
		switch {
		case ownerOf(row) != k || isLost[row.First] || row.Last >= s.LeaderFirst(false):
		case row.Last < needed:
			first = max(first, row.Last+1)
		case row.Last > last:
			return false
		}
	}
	if first > max(needed, s.Start) || first > last {
		return false
	}
	v.rewinds[k] = rewind{l.stored(t, k.Partition).Receipt, first}
	return true
}

// receipt returns the receipt that counts in place of a stored one.
func (v *salvage) receipt(k trim.Key, stored trim.Receipt) trim.Receipt {
	if r, ok := v.rewinds[k]; ok && r.stored == stored {
		return trim.Receipt{Released: r.first, Prepared: r.first, Lost: stored.Lost} // unsettled, so it gets committed
	}
	delete(v.rewinds, k)
	return stored
}

// held reports whether a partition keeps the files that only parcels replace.
func (v *salvage) held(t *metadata.Topic, partition uint16) bool {
	l := v.trims
	if !delivery.IsHidden(t.Name) {
		return v.holds[l.key(t, partition)] != 0
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(v.holds)), func(k trim.Key) bool {
		owner := l.topicOf(k)
		return owner != nil && storeOf(owner) == t.Name && l.place(k.Topic, k.Partition) == l.place(t.ID, partition)
	})
}

// release ends the holds whose ranges have been purged, have expired or were deleted.
func (v *salvage) release() {
	l, before := v.trims, len(v.holds)
	maps.DeleteFunc(v.holds, func(k trim.Key, end wal.Sequence) bool {
		t := l.topicOf(k)
		return t == nil || l.state(t, k.Partition).Start >= end
	})
	if len(v.holds) < before && l.status.isLeader() {
		l.reapply()
	}
}

package coord

import (
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Beginning names the first message of a partition. If the topic's id was reused, it is preceded by an entry with
// protocol.AnyPartition whose First is the incarnation.
//
// A list may start with entries of topic 0, which earlier releases ignore. Every four of them describe one range that a
// follower may remove under conditions. A list may be split only at multiples of four.
type Beginning struct {
	Topic, Partition uint16
	First            wal.Sequence
}

// removedRange is a range of a partition that the leader has removed without a replacement. In a hidden topic, records
// may have been moved instead.
type removedRange struct {
	trim.Key
	delivery.Range
}

const removedRangeEntries = 4

// appendTo encodes v. The peer protocol allows no First of 0.
func (v removedRange) appendTo(list []Beginning) []Beginning {
	return append(list, Beginning{0, v.Topic, wal.Sequence(v.Incarnation + 1)}, Beginning{0, v.Partition, 1},
		Beginning{First: v.From}, Beginning{First: v.To})
}

// followerTrim frees a full follower's disk space without waiting for its log, where the trims may come after messages
// for which there is no space.
type followerTrim struct{ *localTrims }

// Beginnings calls do, on the coordinator's goroutine, with what retention and purges have removed. do may keep the
// list.
func (c *Coordinator) Beginnings(do func([]Beginning)) {
	c.mailbox.do(func() { do(followerTrim{c.trims}.list()) })
}

// Relieve has a follower apply the leader's Beginnings. It keeps the segments whose parcels it lacks. The list is
// handed over.
func (c *Coordinator) Relieve(list []Beginning) {
	c.mailbox.do(func() { followerTrim{c.trims}.take(list) })
}

func (r followerTrim) list() []Beginning {
	if !r.status.isLeader() {
		return nil
	}
	var conditional, plain []Beginning
	r.each(func(t *metadata.Topic, partition uint16, s trim.State) {
		key, first, hidden := r.key(t, partition), s.LocalFirst(), delivery.IsHidden(t.Name)
		ranges := r.loops.paused().RangesWithoutParcels(t.ID, partition, first)
		if mutant.Is("trim-ahead-of-parcels") {
			ranges[0].To = first
		} else if t.Settings.Compacted() {
			ranges[0].To = s.Start
		}
		for i, vacant := range ranges {
			if vacant.From < vacant.To && (i > 0 || hidden || t.Settings.Compacted()) {
				conditional = removedRange{key, vacant}.appendTo(conditional)
			}
		}
		if hidden || ranges[0].To <= 1 {
			return
		}
		if key.Incarnation != 0 {
			plain = append(plain, Beginning{t.ID, protocol.AnyPartition, wal.Sequence(key.Incarnation)})
		}
		plain = append(plain, Beginning{t.ID, partition, ranges[0].To})
	})
	return append(conditional, plain...)
}

// decode leaves out the plain entries of compacted topics, in which an earlier release also sends compaction's trims.
func (r followerTrim) decode(list []Beginning) (found []removedRange) {
	for ; len(list) >= removedRangeEntries && list[0].Topic == 0; list = list[removedRangeEntries:] {
		key := trim.Key{Topic: list[0].Partition, Partition: list[1].Partition, Incarnation: uint64(list[0].First - 1)}
		found = append(found, removedRange{key, delivery.Range{From: list[2].First, To: list[3].First}})
	}
	for i, b := range list {
		key := trim.Key{Topic: b.Topic, Partition: b.Partition}
		if i > 0 && list[i-1].Partition == protocol.AnyPartition {
			key.Incarnation = uint64(list[i-1].First)
		}
		if t := r.topicOf(key); t != nil && !t.Settings.Compacted() {
			found = append(found, removedRange{key, delivery.Range{From: 1, To: b.First}})
		}
	}
	return found
}

func (r followerTrim) take(list []Beginning) {
	if !r.status.standby || r.status.quarantined != "" {
		return
	}
	var hidden []removedRange
	starts := map[trim.Key]wal.Sequence{}
	for _, v := range r.decode(list) {
		switch t := r.topicOf(v.Key); {
		case t == nil:
		case delivery.IsHidden(t.Name):
			hidden = append(hidden, v)
		case v.From == 1:
			starts[v.Key] = v.To
			segmentDeletion{r.localTrims, t, v.Partition, v.To}.applyReported(v.From)
		case !r.metadataAhead && v.From <= r.first(t, v.Partition, r.state(t, v.Partition)):
			segmentDeletion{r.localTrims, t, v.Partition, v.To}.applyReported(v.From)
		}
	}
	for _, v := range hidden {
		r.trimHidden(v, starts)
	}
}

// trimHidden removes the leading records of a hidden topic that no row of this node needs.
func (r followerTrim) trimHidden(v removedRange, starts map[trim.Key]wal.Sequence) {
	if !r.ids.journalAgrees(v.Topic, v.Partition) || !r.hasParcels(r.place(v.Topic, v.Partition)) {
		return
	}
	_, last := r.loops.paused().Extent(v.Topic, v.Partition)
	first := min(v.To, last+1)
	for row := range r.loops.paused().ParcelRows(r.place(v.Topic, v.Partition), r.meta.Topic(v.Topic).Name) {
		if row.Last >= starts[ownerOf(row)] && !r.meta.IncarnationDeleted(row.Topic, row.Incarnation) {
			first = min(first, row.At)
		}
	}
	if first > 1 {
		segmentDeletion{r.localTrims, r.meta.Topic(v.Topic), v.Partition, first}.applyReportedHidden(starts)
	}
}

package delivery

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Previews finds the effect of a change without making it. The code that makes the change plans it, and then the loops
// compare the plan with the stored messages and the cursors. Its methods require a pause, but the comparison does not.
type Previews struct{ service *Service }

// PreviewDone receives a preview. It is called once, during the pause or later on a loop. An error wraps a
// protocol.ErrorCode.
type PreviewDone func(*protocol.PreviewResult, error)

// Previews returns the interface through which the coordinator previews changes.
func (s *Service) Previews() Previews { return Previews{s} }

// Reset previews Service.ResetGroup.
func (v Previews) Reset(group uint16, to protocol.Reset, done PreviewDone) {
	to.Options |= protocol.ResetDryRun | protocol.ResetCountDelayed
	rs := &groupReset{request: to}
	v.service.startReset(rs, group, func(positions []protocol.ResetPosition, err error) {
		if err != nil {
			done(nil, err)
			return
		}
		c := comparison{result: protocol.PreviewResult{Positions: positions}, subject: rs.group}
		for i, rd := range rs.readers {
			c.addMove(&groupCounter{rd: rd, floor: wal.Sequence(positions[i].To), keptSpans: rs.keptSpans[i]})
		}
		c.run(v.service, done)
	})
}

// GroupDeletion counts the unfinished messages of a group.
func (v Previews) GroupDeletion(group uint16, done PreviewDone) { v.countUnfinished(group, nil, done) }

// GroupUpdate counts the unfinished messages that a group's new tags and maximum age make it skip.
func (v Previews) GroupUpdate(group uint16, next *metadata.GroupSettings, done PreviewDone) {
	v.countUnfinished(group, &groupDelivery{
		filter: newTagFilter(next.Tags, len(v.service.loops)), maxAgeMs: uint64(next.MaxAge.Milliseconds()),
	}, done)
}

// countUnfinished counts a group's unfinished messages, without those that it still gets as updated, which may be nil.
func (v Previews) countUnfinished(group uint16, updated *groupDelivery, done PreviewDone) {
	c := comparison{subject: v.service.groups[group]}
	if c.subject != nil {
		for _, set := range c.subject.readerSets {
			for _, rd := range set.readers {
				c.addMove(&groupCounter{rd: rd, floor: rd.part.StableEnd(), updated: updated})
			}
		}
	}
	c.run(v.service, done)
}

// TopicDeletion counts the messages of a topic, and those that its groups have not finished.
func (v Previews) TopicDeletion(t *metadata.Topic, done PreviewDone) {
	var c comparison
	for i := range t.Partitions {
		if p := v.service.existingPartition(t.ID, i); p != nil {
			c.addRemoval(v.service, &removal{part: p, before: p.Last + 1})
		}
	}
	c.run(v.service, done)
}

// Purge previews the purge for which Service.PlanPurge has returned trims.
func (v Previews) Purge(t *metadata.Topic, trims []wal.Beginning, done PreviewDone) {
	var c comparison
	for _, b := range trims {
		p := v.service.existingPartition(t.ID, b.Partition)
		r := &removal{part: p, before: b.First}
		// A parcel of delayed messages is removed whole or not at all; see DropPurgedParcels.
		if split := p.parcels.Between(b.First, p.First); len(split) > 0 {
			r.before = min(r.before, wal.Sequence(split[0].Span.First))
		}
		c.addRemoval(v.service, r)
	}
	c.run(v.service, done)
}

// Expiry previews a retention check. scans has the result of each journal's store.
func (v Previews) Expiry(t *metadata.Topic, scans []*wal.Expiry, done PreviewDone) {
	var c comparison
	s := v.service
	for journal, e := range scans {
		trims := make(map[uint16]wal.Sequence, len(e.Found))
		for _, b := range e.Found {
			trims[b.Partition] = b.First
		}
		for i := range t.Partitions {
			p := s.existingPartition(t.ID, i)
			switch {
			case p == nil || p.journal != journal:
			case t.Settings.Compacted():
				c.addRemoval(s, expiryOfCompacted(p, e, trims[i]))
			default:
				c.addRemoval(s, expiryOf(p, e, trims[i]))
			}
		}
	}
	c.run(s, done)
}

// expiryOf returns what ExpireParcels and a trim to the sequence trimTo, which may be 0, remove from a partition.
func expiryOf(p *partition, e *wal.Expiry, trimTo wal.Sequence) *removal {
	r, first := &removal{part: p, before: trimTo}, p.First
	var expired []ledger.Range // in order
	for _, pc := range p.parcels.Between(0, first) {
		if p.parcels.Expired(pc, e) {
			expired = append(expired, ledger.Range{First: pc.Span.First, Last: pc.Span.Last})
			r.before = max(r.before, wal.Sequence(pc.Span.Last)+1)
		}
	}
	ranges := delayedRangesOf(e, p.id)
	r.spares = func(rec *wal.Record) bool {
		if rec.Last() < first {
			i, _ := slices.BinarySearchFunc(expired, ledgerSeq(rec.Sequence), func(r ledger.Range, seq ledger.Sequence) int {
				return cmp.Compare(r.Last, seq)
			})
			return i == len(expired) || expired[i].First > ledgerSeq(rec.Last())
		}
		i, _ := slices.BinarySearchFunc(ranges, rec.Sequence+1, func(r wal.DelayedRange, next wal.Sequence) int {
			return cmp.Compare(r.Next, next)
		})
		return rec.DelayMs > 0 && i < len(ranges) && p.parcels.OutlivesTrim(rec, &ranges[i])
	}
	return r
}

// delayedRangesOf returns the part of e.Delayed that is about one partition.
func delayedRangesOf(e *wal.Expiry, partition uint16) []wal.DelayedRange {
	start := func(partition int) int {
		i, _ := slices.BinarySearchFunc(e.Delayed, partition, func(r wal.DelayedRange, partition int) int {
			return cmp.Compare(int(r.Partition), partition)
		})
		return i
	}
	return e.Delayed[start(int(partition)):start(int(partition)+1)]
}

// expiryOfCompacted is expiryOf for a compacted partition.
func expiryOfCompacted(p *partition, e *wal.Expiry, trimTo wal.Sequence) *removal {
	r := &removal{part: p}
	if trimTo, ok := p.limitCompactedTrim(e, trimTo); ok {
		r.before = trimTo
	} else if p.compactionState != nil {
		r.before = p.compactionState.ExpiredBefore(e)
	}
	return r
}

// Ranges counts the messages that a reader without a group gets in each range.
func (v Previews) Ranges(t *metadata.Topic, ranges []protocol.SequenceRange, done PreviewDone) {
	c := comparison{result: protocol.PreviewResult{RangeCounts: make([]uint64, len(ranges))}}
	for i, r := range ranges {
		if p := v.service.existingPartition(t.ID, r.Partition); p != nil {
			first := max(wal.Sequence(r.First), p.OldestReadable())
			last := min(wal.Sequence(r.Last), p.StableEnd())
			c.add(p, first, last, &rangeCounter{p, first, last, &c.result.RangeCounts[i]})
		}
	}
	c.run(v.service, done)
}

// comparison is a preview that is being counted.
type comparison struct {
	result protocol.PreviewResult
	// subject is the group that is reset, updated or deleted. The result has it even if it is not affected.
	subject *groupDelivery

	counts      []*partitionCount
	byPartition map[*partition]*partitionCount
	removals    []*removalCounter
	groups      []*groupCounter
}

// add has a counter see the messages from first to last. It may also see others.
func (c *comparison) add(p *partition, first, last wal.Sequence, counter messageCounter) {
	if first > last {
		return
	}
	count := c.byPartition[p]
	if count == nil {
		if c.byPartition == nil {
			c.byPartition = map[*partition]*partitionCount{}
		}
		count = &partitionCount{part: p, next: first, last: last}
		c.counts, c.byPartition[p] = append(c.counts, count), count
	}
	count.next, count.last, count.counters = min(count.next, first), max(count.last, last), append(count.counters, counter)
}

// addMove counts the effect of moving a cursor. Only the messages between its two positions can be affected.
func (c *comparison) addMove(g *groupCounter) {
	cur := g.rd.cur
	c.groups = append(c.groups, g)
	c.add(g.rd.part, min(wal.Sequence(cur.Floor()), g.floor)+1, max(wal.Sequence(cur.Next())-1, g.floor), g)
}

// addRemoval counts the removed messages, and those among them that each group has not finished.
func (c *comparison) addRemoval(s *Service, r *removal) {
	p := r.part
	first, last := max(p.RetainedFrom(), 1), min(max(r.before, 1)-1, p.Last)
	if first > last {
		return
	}
	s.noteProgress()
	c.result.Starts = append(c.result.Starts, protocol.PurgeBound{Partition: p.id, Before: uint64(r.before)})
	counter := &removalCounter{removal: r, loop: s.loops[p.journal]}
	c.removals = append(c.removals, counter)
	c.add(p, first, last, counter)
	for _, rd := range p.readers {
		if !rd.group.temporary && !rd.group.tracksRedrive && wal.Sequence(rd.cur.Floor()) < last {
			g := &groupCounter{rd: rd, removal: r}
			c.groups = append(c.groups, g)
			c.add(p, first, last, g)
		}
	}
}

func (c *comparison) run(s *Service, done PreviewDone) {
	s.countMessages(c.counts, func(approximate bool) {
		c.result.Approximate = approximate
		for _, r := range c.removals {
			c.result.Messages += r.messages
			c.result.Delayed += r.delayed
		}
		c.result.Groups = c.sumGroups()
		done(&c.result, nil)
	})
}

// sumGroups adds up the partitions of each affected group. In each partition, a broadcast group counts as its member
// that loses the most.
func (c *comparison) sumGroups() []protocol.GroupEffect {
	type key struct {
		group     string
		partition *partition
	}
	worst := map[key]protocol.GroupEffect{}
	for _, g := range c.groups {
		if k := (key{g.rd.group.name, g.rd.part}); g.effect.Replayed > 0 || g.effect.Skipped > worst[k].Skipped {
			worst[k] = g.effect
		}
	}
	sums := map[string]protocol.GroupEffect{}
	if c.subject != nil {
		sums[c.subject.name] = protocol.GroupEffect{Group: c.subject.name}
	}
	for k, e := range worst {
		sum := sums[k.group]
		sums[k.group] = protocol.GroupEffect{
			Group: k.group, Replayed: sum.Replayed + e.Replayed, Skipped: sum.Skipped + e.Skipped,
			Delayed: sum.Delayed + e.Delayed,
		}
	}
	list := slices.SortedFunc(maps.Values(sums), func(a, b protocol.GroupEffect) int {
		return cmp.Or(cmp.Compare(b.Skipped, a.Skipped), cmp.Compare(a.Group, b.Group))
	})
	return list[:min(len(list), protocol.MaxPreviewGroups)]
}

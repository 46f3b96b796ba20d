package sim

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The invariants of an import:
//
//   - Every message has the sequence that it has in the source, and no read or delivery has a gap record.
//   - No entry is confirmed twice, and no read has a message twice or out of order.
//   - No read and no group leaves out a message, unless a purge asked for that or compaction may have replaced it.
//   - After the faults, a reader on every node and the group reach the end, which covers all confirmed entries.
//   - Nobody else writes before the import is finished, and no importer afterwards (imports.go).

// checkMessage checks what a consumer got.
func (l *importLoad) checkMessage(at place, value []byte) {
	_, exists := slices.BinarySearch(l.source[at.partition].messages, at.seq)
	if !exists || len(value) < 16 || binary.BigEndian.Uint64(value) != at.seq {
		l.w.fail("a consumer got %d bytes at %d of imported partition %d, where the source has no such message",
			len(value), at.seq, at.partition)
	}
}

// checkStoredOnce checks a confirmed entry. The importers copy a lost entry again, so no reader would show its loss.
func (l *importLoad) checkStoredOnce(at place) {
	if l.stored[at] {
		l.w.fail("the entry at %d of imported partition %d was confirmed, and then stored again", at.seq, at.partition)
	}
	l.stored[at] = true
}

func (l *importLoad) onDelivery(m *protocol.Msg) {
	at := place{m.TopicID, m.Partition, m.Sequence}
	l.checkMessage(at, m.Value)
	l.delivered[at] = true
}

// compacts reports whether compaction may be on.
func (l *importLoad) compacts() bool { return l.removes && l.finishAsked }

// checkComplete checks that who got every message from a place up to next that must still exist. last is the
// partition's end.
func (l *importLoad) checkComplete(who string, from place, next, last uint64, got map[place]bool) {
	p := &l.source[from.partition]
	for i, seq := range p.messages {
		if seq < max(from.seq, p.purgeAsked) || seq >= next || got[place{from.topic, from.partition, seq}] {
			continue
		}
		replaces := func(later uint64) bool { return later <= last && later%importedKeys == seq%importedKeys }
		if !l.compacts() || !slices.ContainsFunc(p.messages[i+1:], replaces) {
			l.w.fail("%s missed the message at %d of imported partition %d", who, seq, from.partition)
			return
		}
		l.w.count(gapCompacted)
	}
}

// readAnywhere reads from a random node, at the confirmed end, at a message or inside a gap.
func (l *importLoad) readAnywhere() {
	w := l.w
	partition := uint16(w.rng.IntN(len(l.source)))
	p := &l.source[partition]
	starts := [...]uint64{p.acked + 1, 1 + w.rng.Uint64N(p.acked+1), p.messages[w.rng.IntN(len(p.messages))]}
	from := place{l.topic, partition, min(starts[w.rng.IntN(len(starts))], p.acked+1)}
	l.read(w.hosts[w.rng.IntN(len(w.hosts))], from, 300, func(uint64) {})
}

// read sends one FETCH to a node in any role and checks its messages. If it succeeds, done gets the next sequence.
func (l *importLoad) read(h *host, from place, waitMs uint16, done func(next uint64)) {
	w := l.w
	c := w.dial(h)
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(l.topic), Incarnation: protocol.UnknownIncarnation, Partition: from.partition,
		Position: from.seq, MaxBytes: 1 + w.rng.Uint32N(32<<10), WaitMs: waitMs, Accept: protocol.NodeIsolated,
		Gaps: w.chance(0.7),
	}
	c.fetchMessages(&f, nil, func(result *protocol.FetchResult, messages []batch.Stored, err error) {
		c.close()
		if err != nil {
			return
		}
		got := map[place]bool{}
		for i, m := range messages {
			if i > 0 && m.Sequence <= messages[i-1].Sequence {
				w.fail("a FETCH of imported partition %d has %d after %d",
					from.partition, m.Sequence, messages[i-1].Sequence)
			}
			at := place{l.topic, from.partition, m.Sequence}
			l.checkMessage(at, m.Value)
			got[at] = true
		}
		l.checkComplete("a FETCH", from, result.Next, result.Last, got)
		if !l.compacts() && from.seq >= l.source[from.partition].purgeAsked &&
			h != l.s.serving() && result.Next > from.seq+uint64(len(messages)) {
			w.count(gapFollowerRead)
		}
		done(result.Next)
	})
}

// conclude checks the settled cluster, whose groups have no lag. l may be nil.
func (l *importLoad) conclude(bound time.Duration) {
	if l == nil || l.w.failed != "" {
		return
	}
	l.group.stop()
	maps.DeleteFunc(l.s.topics, func(_ uint16, name string) bool { return name == protocol.DLQPrefix+importGroup })
	stats := l.awaitStats(bound)
	if stats == nil {
		return
	}
	i := slices.IndexFunc(stats.Topics, func(t coord.TopicStats) bool { return t.ID == l.topic })
	if i < 0 {
		l.w.fail("the imported topic is missing although its creation was confirmed")
		return
	}
	for partition, p := range stats.Topics[i].Parts {
		start := place{l.topic, uint16(partition), 1}
		if acked := l.source[partition].acked; p.LastSeq < acked {
			l.w.fail("imported partition %d ends at %d, although %d was confirmed", partition, p.LastSeq, acked)
		}
		l.checkComplete("group "+importGroup, start, p.LastSeq+1, p.LastSeq, l.delivered)
		if l.compacts() { // only the leader serves it
			l.readToEnd(l.s.serving, start, p.LastSeq, bound)
			continue
		}
		for _, h := range l.w.hosts {
			l.readToEnd(func() *host { return h }, start, p.LastSeq, bound)
		}
	}
}

// awaitStats returns the statistics of a leader, or fails the run.
func (l *importLoad) awaitStats(bound time.Duration) *coord.Stats {
	for end := l.w.now + bound; l.w.now < end && l.w.failed == ""; l.w.run(l.w.now+drainEvery, nil) {
		if h := l.s.serving(); h != nil {
			if stats := h.stats(); stats != nil {
				return stats
			}
		}
	}
	l.w.fail("no leader reports statistics within %v", bound)
	return nil
}

// readToEnd reads a partition up to its last sequence from the host that choose returns. The victim may be unable to.
func (l *importLoad) readToEnd(choose func() *host, at place, last uint64, bound time.Duration) {
	w := l.w
	for end := w.now + bound; at.seq <= last && w.failed == ""; {
		if w.now >= end {
			w.fail("a reader of imported partition %d stays at %d, before the end at %d", at.partition, at.seq, last)
		}
		h, moved := choose(), false
		if h != nil && h.victim {
			return
		}
		if h != nil {
			l.read(h, at, 0, func(next uint64) { at.seq, moved = max(at.seq, next), next > at.seq })
		}
		w.run(w.now+drainEvery, func() bool { return moved })
	}
}

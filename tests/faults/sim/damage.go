package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Damage that is aimed at messages. A random bit mostly lies in padding or in an unused part of a journal.

const (
	damagedEverywhere = "damage on several nodes"
	scrubFinished     = "scrub finished"
	scrubFound        = "damage found by a scrub"
)

// damageMessage inverts the last byte of the record that has a message, which no checksum can correct. It reports
// whether a segment had one.
func (h *host) damageMessage(m place) (hit bool) {
	was := h.disk.Clone()
	for _, p := range was.Paths() {
		if !isSegment(p) || topicOfPath(p) != m.topic || quarantined(p) || kept(p) || hit {
			continue
		}
		salvageSegment(was.ReadFile(p), func(stream wal.StreamID, r *wal.Record, end int) {
			if stream.Partition == m.partition && uint64(r.Sequence) <= m.seq && m.seq <= uint64(r.Last()) {
				h.w.note("message %d is damaged on node %d: %s at %d", m.seq, h.id, p, end-1)
				h.disk.Damage(p, int64(end-1), 0xFF)
				h.deletions.damaged(was, p)
				hit = true
			}
		})
	}
	return hit
}

// anyMessage returns an acknowledged message of a partition of the main topic, if it has any.
func (s *scenario) anyMessage(partition uint16) place {
	return place{s.topic, partition, 1 + s.w.rng.Uint64N(max(s.r.commits[partition], 1))}
}

// damageSeveral damages one message on one node and another on both others, and lets the cluster attempt a repair. It
// need not succeed, but deletionCheck still applies. The nodes have been stopped.
func (s *scenario) damageSeveral() {
	s.branch(damagedEverywhere, func(b *scenario) {
		w := b.w
		first, partition := w.hosts[w.rng.IntN(len(w.hosts))], uint16(w.rng.IntN(partitions))
		own, others := b.anyMessage(partition), b.anyMessage(partition)
		for _, h := range w.hosts {
			h.victim = true
			if h == first {
				h.damageMessage(own)
			} else {
				h.damageMessage(others)
			}
			h.start()
		}
		b.quiet = false
		b.often(500*time.Millisecond, func() { first.touch(own) })
		if w.chance(0.5) {
			b.strikeAfter(logevent.RepairStarted, 0.5, 200*time.Millisecond)
		}
		w.count(damagedEverywhere)
		w.run(w.now+6*time.Second, nil)
	})
}

// touch has a node read a message.
func (h *host) touch(m place) {
	c := h.w.dial(h)
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(m.topic), Incarnation: protocol.UnknownIncarnation, Partition: m.partition, Position: m.seq,
		MaxBytes: 1, Accept: protocol.NodeIsolated,
	}
	c.fetchMessages(&f, nil, func(*protocol.FetchResult, []batch.Stored, error) { c.close() })
}

// scrubQuietNode damages any message of the main topic on a stopped node. With no reader, the scrubber has to find it.
func (s *scenario) scrubQuietNode() {
	s.branch("damage that nobody reads", func(b *scenario) {
		w := b.w
		h := w.hosts[w.rng.IntN(len(w.hosts))]
		if h.victim || !h.damageMessage(b.anyMessage(uint16(w.rng.IntN(partitions)))) {
			return
		}
		h.victim, w.scrubs = true, true
		h.start()
		found := func() bool { return h.said[logevent.Quarantined] || h.said[logevent.ReplicaSuspect] }
		w.run(w.now+time.Minute, found)
		if !found() {
			w.fail("node %d has not found its damaged message in a minute", h.id)
		}
	})
}

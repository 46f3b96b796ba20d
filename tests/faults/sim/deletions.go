package sim

import (
	"path"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	discardAudited  = "deleted messages found again on the node"
	replacedByCopy  = "compacted message kept in a parcel"
	delayedInParcel = "delayed message kept in a parcel"
)

// deletionCheck checks that one node keeps every committed message that it had intact, or what replaces it, unless
// retention or a user removed it. It sees each segment just before the node removes, truncates or replaces it. The
// messages that were in it must then survive the worst power cut on that disk, whatever the other nodes have.
type deletionCheck struct {
	s *scenario
	h *host
	// open are the messages that have left a segment and were not yet found in another. from names that file.
	open holdings
	from map[place]string
	due  bool // for an audit
	// replaced are the messages whose own record is gone, in favor of a parcel or a newer message.
	replaced holdings
	// destroyed are the messages of which a fault has damaged a copy. The node may be unaware, so they count as kept.
	destroyed holdings
	buf       []byte
}

// guard starts the check of a node, or starts it over for a new disk.
func (s *scenario) guard(h *host) {
	h.deletions = &deletionCheck{
		s: s, h: h, open: holdings{}, from: map[place]string{}, replaced: holdings{}, destroyed: holdings{},
	}
}

// before is called for each disk operation, before it takes effect.
func (c *deletionCheck) before(op *ring.Op) {
	p := c.h.disk.Discards(op)
	switch {
	case op.Kind == ring.Shrink:
		c.h.checkShrink(op)
	case op.Kind == ring.Rename && inTrash(op.Path2):
		p = op.Path
	}
	if p == "" {
		return
	}
	if !isSegment(p) {
		c.due = c.due || journalFile(p) || isPending(p)
		return
	}
	c.h.w.note("node %d discards %s from byte %d", c.h.id, p, op.Size)
	c.buf = c.h.disk.ReadFileInto(c.buf, p)
	salvageSegment(c.buf, func(stream wal.StreamID, r *wal.Record, end int) {
		if op.Kind == ring.Truncate && int64(end) <= op.Size {
			return
		}
		c.s.eachMessage(stream, r, func(m place, copied bool) {
			if c.s.needed(m) {
				c.open[m], c.from[m], c.due = true, p, true
				if !copied && c.s.fades(m.topic) {
					c.replaced[m] = true
				}
			}
		})
	})
}

// read visits the messages in a segment, run file or journal file.
func (c *deletionCheck) read(d *simdisk.Disk, p string, visit func(m place, copied bool)) {
	c.buf = d.ReadFileInto(c.buf, p)
	if path.Ext(p) == ".mmj" {
		salvageJournal(d, p, c.buf, func(id wal.StreamID, r *wal.Record) { c.s.eachMessage(id, r, visit) })
	} else {
		salvageSegment(c.buf, func(id wal.StreamID, r *wal.Record, _ int) { c.s.eachMessage(id, r, visit) })
	}
}

// audit looks for the open messages. Those that only the journal has stay open.
func (c *deletionCheck) audit() {
	c.due = false
	if len(c.open) == 0 {
		return
	}
	w, d := c.h.w, c.h.disk.WorstWith(inTrash)
	paths, topics, found := d.Paths(), map[uint16]bool{}, holdings{}
	for m := range c.open {
		topics[m.topic] = true
	}
	have := func(m place) bool { return found[m] || c.destroyed[m] }
	note := func(m place, copied bool) {
		open := c.open[m]
		if open || m.topic == c.s.compacted.topic {
			found[m] = true
		}
		switch {
		case !open:
		case !copied:
			delete(c.replaced, m)
		case m.topic == c.s.compacted.topic:
			w.count(replacedByCopy)
		default:
			w.count(delayedInParcel)
		}
	}
	for _, p := range paths {
		// A survivor may give a hidden topic the id of an empty one that its metadata lacks.
		if topic := topicOfPath(p); isSegment(p) && (topics[topic] || c.s.nameOf(topic) == "" || c.h.alone) {
			c.read(d, p, note)
		}
	}
	c.open = c.s.missing(c.open, have)
	lost := c.open
	for _, p := range paths {
		if ext := path.Ext(p); len(lost) > 0 && (ext == ".mmj" || ext == ".mmr" || isPending(p)) {
			c.read(d, p, note)
			lost = c.s.missing(lost, have)
		}
	}
	w.count(discardAudited)
	if len(lost) > 0 {
		m := sortedPlaces(lost)[0]
		w.fail("node %d has deleted %d messages without a durable replacement: %d of %s, partition %d, was in %s",
			c.h.id, len(lost), m.seq, c.s.nameOf(m.topic), m.partition, c.from[m])
	}
}

// damaged notes what a fault has destroyed of a file. was is a copy of the disk from just before.
func (c *deletionCheck) damaged(was *simdisk.Disk, p string) {
	if journalFile(p) {
		clear(c.open) // they were last seen in the journal
	}
	if !isSegment(p) && !isPending(p) && path.Ext(p) != ".mmr" {
		return
	}
	copies := map[place]int{}
	c.read(was, p, func(m place, _ bool) { copies[m]++ })
	c.read(c.h.disk, p, func(m place, _ bool) { copies[m]-- })
	for m, n := range copies {
		if n > 0 {
			c.destroyed[m] = true
		}
	}
}

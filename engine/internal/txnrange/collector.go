package txnrange

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// collector deletes the rows that hide nothing any more: aborted ranges that are empty or trimmed, the roots of
// trimmed pages, and what deleted topics have left. Open ranges are left to their transactions. Only a leader has one.
type collector struct {
	index      *index
	ledger     Ledger
	partitions Partitions
	topics     *port.Topics
	retries    *retries

	queue container.Deque[*Partition]
	// seen is the registry in which the partitions were last looked up.
	seen *port.Registry
	// busy: a write is in flight, or was refused a moment ago.
	busy bool
}

// consider has the next step look at a partition.
func (c *collector) consider(p *Partition) {
	if !p.queued {
		p.queued = true
		c.queue.Push(p)
	}
}

func (c *collector) step() {
	if c.busy || len(c.index.partitions) == 0 {
		return
	}
	topics := c.topics.Registry()
	if topics.Quarantined() {
		return // every topic would look deleted
	}
	if topics != c.seen {
		for _, p := range c.index.sorted() {
			if c.seen == nil || !exists(topics, p.ID) {
				c.consider(p)
			}
		}
		c.seen = topics
	}
	if c.queue.Len() > 0 {
		c.collect(topics)
	}
}

func (c *collector) collect(topics *port.Registry) {
	w, room := &port.Write{Essential: true}, writeRows
	var changed []*Partition
	for c.queue.Len() > 0 && room > 0 {
		p, before := c.queue.Pop(), w.Changes.Len()
		p.queued = false
		if room -= c.addGarbage(w, p, c.live(topics, p), room); w.Changes.Len() > before {
			changed = append(changed, p)
		}
	}
	if len(changed) == 0 {
		return
	}
	c.busy = true
	w.Done = func(refusal *port.Refusal) {
		for _, p := range changed {
			c.consider(p) // it may have more
		}
		c.busy = refusal != nil
		if c.busy {
			c.retries.add(func() { c.busy = false })
		}
	}
	propose(c.ledger, w)
}

// live reports whether p has messages that can be read, now or later. A node that continues alone may have messages
// of a topic or an added partition that its metadata never received.
func (c *collector) live(topics *port.Registry, p *Partition) bool {
	e := c.partitions.Extent(p.ID)
	if t, ok := topics.Topic(p.ID.Topic); ok {
		return t.Incarnation == p.ID.Incarnation && (p.ID.Partition < t.Partitions || e.Last > 0)
	}
	return e.Orphan
}

// addGarbage adds to w the deletion of up to most ranges of p, and returns how many rows it has changed.
func (c *collector) addGarbage(w *port.Write, p *Partition, live bool, most int) (n int) {
	start := unbounded
	if live {
		start = c.partitions.Extent(p.ID).Start
	}
	// The write of a page in flight has the roots too, and this one would follow it.
	pagesPassed := len(p.roots) > 0 && newestAt(p.roots) < start && !p.paging
	var passed []*row
	if !live {
		if passed = p.endingBy(unbounded); p.Floor != 0 {
			w.Changes.Delete(rangeTable, floorKey(p.ID))
			n++
		}
	} else if start > 1 && p.anyRow(1, start-1) {
		passed = p.endingBy(start - 1)
	}
	// The trim is in journal 0, so a follower may apply this write first. The floor keeps the messages hidden.
	if live && (pagesPassed || len(passed) > 0) && start > p.Floor && !mutant.Is("kafka-tx-no-floor") {
		w.Changes.Put(rangeTable, floorKey(p.ID), binary.BigEndian.AppendUint64(nil, uint64(start)))
		n++
	}
	if pagesPassed {
		w.Changes.Delete(rangeTable, rootsKey(p.ID))
		n++
	}
	for _, rows := range [][]*row{p.empty, passed} {
		for _, r := range rows[:min(len(rows), most)] {
			w.Changes.Delete(rangeTable, r.key())
			n, most = n+1, most-1
		}
	}
	return n
}

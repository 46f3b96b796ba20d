package txnrange

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// obsoleteRowCollector deletes the rows that no longer hide any message. Those are the aborted ranges whose messages
// were removed or that never had any, the references to removed pages (see page.go), and the rows of deleted topics. It
// never deletes an open range. Only a leader has one.
type obsoleteRowCollector struct {
	index           *rangeIndex
	ledger          Ledger
	partitionAccess PartitionAccess
	topics          *port.RegistryHolder
	retries         *retryQueue

	queue container.Deque[*Partition]
	// lastRegistry is the registry that was last checked for deleted topics.
	lastRegistry *port.Registry
	// busy is set while a write is in flight, and for retryDelay after one was refused.
	busy bool
}

// enqueue queues a partition to be checked for obsolete rows.
func (c *obsoleteRowCollector) enqueue(p *Partition) {
	if !p.inCollectorQueue {
		p.inCollectorQueue = true
		c.queue.Push(p)
	}
}

func (c *obsoleteRowCollector) collectIfIdle() {
	if c.busy || len(c.index.partitions) == 0 {
		return
	}
	topics := c.topics.Registry()
	if topics.Quarantined() {
		return // every topic would look deleted
	}
	if topics != c.lastRegistry {
		for _, p := range c.index.sortedPartitions() {
			if c.lastRegistry == nil || !partitionExists(topics, p.ID) {
				c.enqueue(p)
			}
		}
		c.lastRegistry = topics
	}
	if c.queue.Len() > 0 {
		c.proposeDeletions(topics)
	}
}

func (c *obsoleteRowCollector) proposeDeletions(topics *port.Registry) {
	w, rowsLeft := &port.Write{AllowOnFullDisk: true}, maxWriteRows
	var changed []*Partition
	for c.queue.Len() > 0 && rowsLeft > 0 {
		p, before := c.queue.Pop(), w.Changes.Len()
		p.inCollectorQueue = false
		if rowsLeft -= c.addDeletions(w, p, c.hasReadableMessages(topics, p), rowsLeft); w.Changes.Len() > before {
			changed = append(changed, p)
		}
	}
	if len(changed) == 0 {
		return
	}
	c.busy = true
	w.Done = func(refusal *port.Refusal) {
		for _, p := range changed {
			c.enqueue(p) // it may have more rows to delete
		}
		c.busy = refusal != nil
		if c.busy {
			c.retries.add(func() { c.busy = false })
		}
	}
	propose(c.ledger, w)
}

// hasReadableMessages reports whether p has messages that can be read, now or later. On a node that continues without
// its peers, the metadata may lack a topic or partition for which the node has messages. Such messages count as
// readable.
func (c *obsoleteRowCollector) hasReadableMessages(topics *port.Registry, p *Partition) bool {
	e := c.partitionAccess.Extent(p.ID)
	if t, ok := topics.Topic(p.ID.Topic); ok {
		return t.Incarnation == p.ID.Incarnation && (p.ID.Partition < t.Partitions || e.Last > 0)
	}
	return e.MissingFromMetadata
}

// addDeletions adds to w the deletion of p's obsolete ranges, at most `limit` of them. It also raises p.LowestReadable
// and deletes the references to removed pages, if necessary. It returns the number of rows changed.
func (c *obsoleteRowCollector) addDeletions(w *port.Write, p *Partition, live bool, limit int) (n int) {
	start := unboundedSequence
	if live {
		start = c.partitionAccess.Extent(p.ID).Start
	}
	// One row lists all root pages. It is not deleted while a page is being written, because the reference to the new
	// page would be lost too.
	pagesTrimmed := len(p.rootPages) > 0 && lastPageSequence(p.rootPages) < start && !p.writingPage
	var trimmedRows []*rangeRow
	if !live {
		if trimmedRows = p.abortedRowsUpTo(unboundedSequence); p.LowestReadable != 0 {
			w.Changes.Delete(rangeTable, partitionKey(p.ID))
			n++
		}
	} else if start > 1 && p.overlapsAbortedRow(1, start-1) {
		trimmedRows = p.abortedRowsUpTo(start - 1)
	}
	// The trim is recorded in journal 0, so a follower may apply this deletion of aborted ranges before it applies the
	// trim. Raising LowestReadable keeps the aborted messages hidden in the meantime.
	if live && (pagesTrimmed || len(trimmedRows) > 0) && start > p.LowestReadable && !mutant.Is("kafka-tx-no-floor") {
		w.Changes.Put(rangeTable, partitionKey(p.ID), binary.BigEndian.AppendUint64(nil, uint64(start)))
		n++
	}
	if pagesTrimmed {
		w.Changes.Delete(rangeTable, rootsKey(p.ID))
		n++
	}
	for _, rows := range [][]*rangeRow{p.emptyAbortedRows, trimmedRows} {
		for _, r := range rows[:min(len(rows), limit)] {
			w.Changes.Delete(rangeTable, r.key())
			n, limit = n+1, limit-1
		}
	}
	return n
}

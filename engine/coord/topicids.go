package coord

import (
	"cmp"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/protocol"
)

// Recycler is an optional interface of a Store. Without it, topic ids are not reused.
type Recycler interface {
	// Announce has every journal adopt the table and commit it to its log. Each then calls IncarnationsCommitted.
	Announce(table incarnation.Table)
	// DropIncarnation is Store.DropTopic for one journal. It spares later incarnations.
	DropIncarnation(journal int, topic uint16, incarnation uint64)
}

// idAllocator gives out topic ids: first those never used, then those of deleted topics. It releases deleted ids in batches, well before the
// supply runs out, so that creating a topic does not wait for the journals.
type idAllocator struct {
	recycler Recycler
	// adopted is each journal's table as of the rounds that the coordinator has seen.
	adopted []incarnation.Table
	// announced is the newest incarnation sent to the journals, of which pending have yet to commit it; ready is the newest that all have.
	announced, ready uint64
	pending          int
	// checked: the metadata's table has not changed since it was compared with announced.
	checked bool
	// releasing: a release is proposed. starved: a request found no id.
	releasing, starved bool
	// proposed are the released ids whose new topics are not yet committed.
	proposed map[uint16]bool
	// deletedAt orders each id's last deletion among the connections; startedAt stands in for deletions before this coordinator.
	deletedAt map[uint16]uint64
	startedAt uint64
}

func newIDAllocator(store Store, journals int) idAllocator {
	recycler, _ := store.(Recycler)
	return idAllocator{
		recycler: recycler, adopted: make([]incarnation.Table, journals),
		proposed: map[uint16]bool{}, deletedAt: map[uint16]uint64{}, startedAt: serial.Next(),
	}
}

// freedAt returns the serial number at which an id was last freed.
func (a *idAllocator) freedAt(id uint16) uint64 { return max(a.deletedAt[id], a.startedAt) }

// reserveShare is the fraction of all ids below which the supply is refilled.
const reserveShare = 16

// allocateTopicID picks the id for a new topic. The error wraps the code to answer with.
func (c *Coordinator) allocateTopicID(name string) (uint16, error) {
	if fresh := int(c.meta.LastTopic()) + c.topics.creating + 1; fresh <= c.opts.TopicIDs {
		return uint16(fresh), nil
	}
	if err := c.featureLevel().Require(feature.IDReuse); err != nil {
		return 0, fmt.Errorf("all %d topic ids have been used: %w", c.opts.TopicIDs, err)
	}
	a := &c.ids
	if id := c.meta.ReusableTopicID(name, func(id uint16) bool { return !a.proposed[id] && c.Incarnation(id) <= a.ready }); id != 0 {
		return id, nil
	}
	if deleted, _ := c.meta.SpareTopicIDs(); a.recycler == nil || deleted == 0 && a.ready == c.meta.Incarnations().Newest() {
		return 0, fmt.Errorf("none of the %d topic ids is free for this name: delete another topic: %w", c.opts.TopicIDs, protocol.CodeQuotaExceeded)
	}
	a.starved = a.pending == 0 && !a.releasing
	return 0, fmt.Errorf("the ids of deleted topics are being prepared for reuse; try again: %w", protocol.CodeBackpressure)
}

// recycleIDs keeps the supply of ids filled. It runs in every turn of a leader.
func (c *Coordinator) recycleIDs() {
	a := &c.ids
	if a.recycler == nil || a.releasing || a.pending > 0 || c.quarantined != "" {
		return
	}
	if !a.checked {
		a.checked = true
		// A new leader announces again, because its predecessor may not have finished.
		if table := c.meta.Incarnations(); table.Newest() > a.announced {
			a.announced, a.pending = table.Newest(), c.journals
			a.recycler.Announce(table)
			return
		}
	}
	deleted, released := c.meta.SpareTopicIDs()
	supply := max(c.opts.TopicIDs-int(c.meta.LastTopic()), 0) + released
	if low := supply <= c.opts.TopicIDs/reserveShare && deleted > 2*supply; deleted == 0 || !low && !a.starved {
		return
	}
	// Only the older half: every node has long removed those files, so followers hardly pause at the announcement.
	m := &metadata.TopicIDsReleased{Count: uint16((deleted + 1) / 2)}
	committed := func() {
		a.releasing, a.starved, a.checked = false, false, false
		c.logger.Info("released ids of deleted topics for reuse", logevent.IDsReleased.Attr(), "ids", m.Count)
	}
	a.releasing = c.propose(m, committed, func(error) { a.releasing = false }) == nil
}

// IncarnationsCommitted reports that one more journal has committed the table of Recycler.Announce. Any goroutine may call it.
func (c *Coordinator) IncarnationsCommitted() {
	c.do(func() {
		if c.ids.pending--; c.ids.pending == 0 {
			c.ids.ready = c.ids.announced
		}
	})
}

// IncarnationsAdopted reports, in order with CommitRound, that a journal's rounds from now on belong to the incarnations in table.
func (c *Coordinator) IncarnationsAdopted(journal int, table incarnation.Table) {
	c.do(func() {
		c.paused() // the loops read the table
		changed := c.ids.adopted[journal].Diff(table)
		c.ids.adopted[journal] = table
		for _, id := range changed {
			c.paused().TopicDropped(journal, id)
			// On a follower the metadata may be ahead: apply what it already knows of the new topics.
			if inc := table.Of(id); c.IncarnationDeleted(id, inc) {
				c.ids.recycler.DropIncarnation(journal, id, inc)
			}
		}
		if c.standby {
			c.trimAll()
		}
	})
}

// onlyCopy reports whether no other node has the data. Then a topic is created only after all journals here have adopted its incarnation.
func (c *Coordinator) onlyCopy() bool { return !c.opts.Standby || c.opts.Alone }

// RestoreIncarnations sets a journal's table after the last replay and returns the table to use. That differs only if the journal lost its
// dedup snapshot and there is no other node to resync from.
func (c *Coordinator) RestoreIncarnations(journal int, table incarnation.Table) incarnation.Table {
	if c.onlyCopy() && c.quarantined == "" {
		lost := map[uint16]uint64{}
		for _, t := range c.meta.Topics() {
			if inc := c.Incarnation(t.ID); inc > table.Of(t.ID) {
				lost[t.ID] = inc
			}
		}
		table = table.With(lost)
	}
	c.ids.adopted[journal] = table
	return table
}

// IncarnationDeleted is TopicDeleted for one incarnation of an id.
func (c *Coordinator) IncarnationDeleted(id uint16, inc uint64) bool {
	if c.quarantined != "" || c.onlyCopy() && c.meta.Topic(id) != nil {
		return false
	}
	return c.meta.IncarnationDeleted(id, inc)
}

// Incarnation returns the current incarnation of a topic id. Call it during recovery, or from a method of Log or Store.
func (c *Coordinator) Incarnation(topic uint16) uint64 { return c.meta.Incarnations().Of(topic) }

// journalAgrees reports whether the metadata and a partition's journal mean the same topic by an id. On a leader they always do.
func (c *Coordinator) journalAgrees(topic, partition uint16) bool {
	return c.ids.adopted[c.placement(topic, partition)].Of(topic) == c.Incarnation(topic)
}

// followDeletion drops a deleted topic on a follower, except in journals that already hold the id's next topic.
func (c *Coordinator) followDeletion(topic uint16) {
	for journal, table := range c.ids.adopted {
		if table.Of(topic) <= c.Incarnation(topic) {
			c.paused().TopicDropped(journal, topic)
		}
	}
	c.store.DropTopic(topic)
}

// handleIncarnation answers a DECLARE with the INCARNATION flag.
func (c *Coordinator) handleIncarnation(r *Request, name string) {
	t, err := c.meta.TopicByName(name), cmp.Or(c.servable(), c.checkName(name, r.Client))
	if err == nil && t == nil {
		err = c.missing(unknownTopic(name))
	}
	if err != nil {
		c.refuseErr(r.Client, r.Req, r.Op, err)
		return
	}
	result := protocol.IncarnationResult{Incarnation: c.Incarnation(t.ID)}
	c.frame = result.AppendOK(c.frame[:0])
	r.Client.Complete(r.Req, c.frame)
	c.flushLater(r.Client)
}

package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// Recycler is an optional interface of a Store. Without it, topic ids are not reused.
type Recycler interface {
	// Announce has every journal adopt the table and commit it to its log. Each then calls IncarnationsCommitted.
	Announce(table incarnation.Table)
	// DropIncarnation is Store.DropTopic for one journal. It spares later incarnations.
	DropIncarnation(journal int, topic uint16, incarnation uint64)
}

// topicIDs assigns topic ids: first unused ones, then those of deleted topics. It releases deleted ids in batches, well
// before the supply runs out, so that creating a topic does not wait for the journals.
type topicIDs struct {
	opts     *Options
	status   *status
	meta     *metadata.State
	log      *metaLog
	place    Placement
	recycler Recycler // may be nil

	// adopted is each journal's table as of the rounds that the coordinator has seen.
	adopted []incarnation.Table
	// announced is the newest incarnation sent to the journals, and ready the newest that all have committed.
	announced, ready uint64
	pendingJournals  int  // journals that have yet to commit announced
	tableChecked     bool // the metadata's table has not changed since it was compared with announced
	releasing        bool // a release is in flight
	exhausted        bool // a request found no id
	// pendingCreations counts the topics whose creation is in flight, and reserved holds their ids.
	pendingCreations int
	reserved         map[uint16]bool
	// lastOrphan is the highest id that orphanTopics.adopt has proposed.
	lastOrphan uint16
}

// Deleted ids are released for reuse when at most 1/idReserveDivisor of all ids remain available.
const idReserveDivisor = 16

// nextID picks the id for a new topic. The error wraps a response code.
func (a *topicIDs) nextID(name string) (uint16, error) {
	if fresh := int(max(a.meta.LastTopic(), a.lastOrphan)) + a.pendingCreations + 1; fresh <= a.opts.TopicIDs {
		return uint16(fresh), nil
	}
	if err := feature.Level(a.meta.FeatureLevel()).Require(feature.IDReuse); err != nil {
		return 0, fmt.Errorf("all %d topic ids have been used: %w", a.opts.TopicIDs, err)
	}
	usable := func(id uint16) bool { return !a.reserved[id] && a.incarnation(id) <= a.ready }
	if id := a.meta.ReusableTopicID(name, usable); id != 0 {
		return id, nil
	}
	deleted, _ := a.meta.SpareTopicIDs()
	if a.recycler == nil || (deleted == 0 && a.ready == a.meta.Incarnations().Newest()) {
		return 0, fmt.Errorf("none of the %d topic ids is free for this name: delete another topic: %w",
			a.opts.TopicIDs, protocol.CodeQuotaExceeded)
	}
	a.exhausted = a.pendingJournals == 0 && !a.releasing
	return 0, fmt.Errorf("the ids of deleted topics are being prepared for reuse; try again: %w",
		protocol.CodeBackpressure)
}

func (a *topicIDs) reserve(id uint16) {
	a.pendingCreations++
	a.reserved[id] = true
}

func (a *topicIDs) unreserve(id uint16) {
	a.pendingCreations--
	delete(a.reserved, id)
}

// recycleIDs keeps the supply of ids filled. It runs in every turn of a leader.
func (a *topicIDs) recycleIDs() {
	if a.recycler == nil || a.releasing || a.pendingJournals > 0 || a.status.quarantineReason != "" {
		return
	}
	if !a.tableChecked {
		a.tableChecked = true
		// A new leader announces again, because its predecessor may not have finished.
		if table := a.meta.Incarnations(); table.Newest() > a.announced {
			a.announced, a.pendingJournals = table.Newest(), len(a.adopted)
			a.recycler.Announce(table)
			return
		}
	}
	deleted, released := a.meta.SpareTopicIDs()
	supply := max(a.opts.TopicIDs-int(a.meta.LastTopic()), 0) + released
	if low := supply <= a.opts.TopicIDs/idReserveDivisor && deleted > 2*supply; deleted == 0 || (!low && !a.exhausted) {
		return
	}
	// Only the older half: every node removed those files long ago, so followers hardly pause at the announcement.
	m := &metadata.TopicIDsReleased{Count: uint16((deleted + 1) / 2)}
	a.releasing = a.log.propose(m, func(err error) {
		a.releasing = false
		if err == nil {
			a.exhausted, a.tableChecked = false, false
			a.opts.Logger.Info("released ids of deleted topics for reuse", logevent.IDsReleased.Attr(), "ids", m.Count)
		}
	}) == nil
}

func (a *topicIDs) restoreTable(journal int, table incarnation.Table) incarnation.Table {
	// Without other nodes, a topic is created only after all journals have adopted its incarnation.
	if a.opts.isOnlyCopy() && a.status.quarantineReason == "" {
		lost := map[uint16]uint64{}
		for _, t := range a.meta.Topics() {
			if inc := a.incarnation(t.ID); inc > table.Of(t.ID) {
				lost[t.ID] = inc
			}
		}
		table = table.With(lost)
	}
	a.adopted[journal] = table
	return table
}

func (a *topicIDs) incarnation(topic uint16) uint64 { return a.meta.Incarnations().Of(topic) }

// incarnationMatches reports whether an id means the same topic in the metadata and in a partition's journal. On a
// leader it always does.
func (a *topicIDs) incarnationMatches(topic, partition uint16) bool {
	return a.adopted[a.place(topic, partition)].Of(topic) == a.incarnation(topic)
}

// IncarnationsCommitted reports, on any goroutine, that one more journal has committed the table of Recycler.Announce.
func (c *Coordinator) IncarnationsCommitted() {
	c.mailbox.postFunc(func() {
		c.ids.pendingJournals--
		if c.ids.pendingJournals == 0 {
			c.ids.ready = c.ids.announced
			c.catalog.orphans.adoptReused()
		}
	})
}

// IncarnationsAdopted reports, in order with CommitRound, that a journal's next rounds use the incarnations in table.
func (c *Coordinator) IncarnationsAdopted(journal int, table incarnation.Table) {
	c.mailbox.postFunc(func() {
		c.pauser.ensurePaused() // the loops read the table
		changed := c.ids.adopted[journal].Diff(table)
		c.ids.adopted[journal] = table
		for _, id := range changed {
			c.pauser.ensurePaused().TopicDropped(journal, id)
			// On a follower the metadata may be ahead: apply what it already knows of the new topics.
			if inc := table.Of(id); c.IncarnationDeleted(id, inc) {
				c.ids.recycler.DropIncarnation(journal, id, inc)
			}
		}
		if c.status.standby {
			c.trims.reapplyAll()
		}
	})
}

// RestoreIncarnations sets a journal's table after the last replay and returns the table to use. That differs only if
// the journal lost its dedup snapshot and there is no other node to resync from.
func (c *Coordinator) RestoreIncarnations(journal int, table incarnation.Table) incarnation.Table {
	return c.ids.restoreTable(journal, table)
}

// IncarnationDeleted reports whether the topic that had this incarnation of an id is known to be deleted.
func (c *Coordinator) IncarnationDeleted(id uint16, inc uint64) bool {
	if c.status.quarantineReason != "" || (c.opts.isOnlyCopy() && c.meta.Topic(id) != nil) {
		return false
	}
	return c.meta.IncarnationDeleted(id, inc)
}

// Incarnation returns the current incarnation of a topic id. Call it during recovery, or from a method of Log or Store.
func (c *Coordinator) Incarnation(topic uint16) uint64 { return c.ids.incarnation(topic) }

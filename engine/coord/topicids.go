package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// Recycler is an optional interface of a Store that makes it possible to reuse the ids of deleted topics.
type Recycler interface {
	// Announce makes every journal adopt the table of incarnations and commit it to its log. Each journal then calls
	// Coordinator.IncarnationsCommitted.
	Announce(table incarnation.Table)
	// DropIncarnation is Store.DropTopic for one journal. It keeps the data of later incarnations of the topic id.
	DropIncarnation(journal int, topic uint16, incarnation uint64)
}

// topicIDs assigns topic ids: first unused ones, then those of deleted topics. It releases deleted ids in batches, well
// before the supply runs out, so that creating a topic does not wait for the journals.
type topicIDs struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	metaLog    *metaLog
	journalOf  port.Placement
	recycler   Recycler // may be nil

	// journalIncarnations has, for each journal, the table of incarnations that applies to the latest rounds that the
	// coordinator has seen.
	journalIncarnations []incarnation.Table
	// announcedIncarnation is the newest incarnation that was sent to the journals. committedIncarnation is the newest
	// one that all journals have committed.
	announcedIncarnation, committedIncarnation uint64
	pendingJournalCount                        int  // journals that have not committed the last announcement
	tableAnnounced                             bool // the metadata's current table was announced, or need not be
	releaseInFlight                            bool // a TopicIDsReleased mutation is in flight
	ranOutOfIDs                                bool // a request found no id
	// pendingCreationCount counts the topics whose creation is in flight, and reservedIDs holds their ids.
	pendingCreationCount int
	reservedIDs          map[uint16]bool
	// lastOrphanID is the highest id proposed for an orphan: a topic that has messages but is not in the metadata. New
	// topics get higher ids.
	lastOrphanID uint16
	// onJournalsUpdated is the callback of updateJournals, while that is in progress.
	onJournalsUpdated func()
}

// Deleted topics' ids are released for reuse when at most 1/idReserveDivisor of all ids remain available.
const idReserveDivisor = 16

// nextID picks the id for a new topic. The error wraps a response code.
func (a *topicIDs) nextID(name string) (uint16, error) {
	if fresh := int(max(a.meta.LastTopic(), a.lastOrphanID)) + a.pendingCreationCount + 1; fresh <= a.opts.TopicIDs {
		return uint16(fresh), nil
	}
	usable := func(id uint16) bool { return !a.reservedIDs[id] && a.incarnation(id) <= a.committedIncarnation }
	if id := a.meta.ReusableTopicID(name, usable); id != 0 {
		return id, nil
	}
	deleted, _ := a.meta.SpareTopicIDs()
	if a.recycler == nil || (deleted == 0 && a.committedIncarnation == a.meta.Incarnations().Newest()) {
		return 0, fmt.Errorf("none of the %d topic ids is free for this name: delete another topic: %w",
			a.opts.TopicIDs, protocol.CodeQuotaExceeded)
	}
	a.ranOutOfIDs = a.pendingJournalCount == 0 && !a.releaseInFlight
	return 0, fmt.Errorf("the ids of deleted topics are being prepared for reuse; try again: %w",
		protocol.CodeBackpressure)
}

func (a *topicIDs) reserve(id uint16) {
	a.pendingCreationCount++
	a.reservedIDs[id] = true
}

func (a *topicIDs) unreserve(id uint16) {
	a.pendingCreationCount--
	delete(a.reservedIDs, id)
}

// recycleIDs releases the ids of deleted topics for reuse when few ids are left, and announces their new incarnations
// to the journals. It runs in every turn of a leader.
func (a *topicIDs) recycleIDs() {
	if a.recycler == nil || a.releaseInFlight || a.pendingJournalCount > 0 || a.nodeStatus.quarantineReason != "" {
		return
	}
	if !a.tableAnnounced {
		a.tableAnnounced = true
		// Send the table of incarnations to the journals. A new leader always does so again, because its predecessor
		// may not have finished.
		if table := a.meta.Incarnations(); table.Newest() > a.announcedIncarnation {
			a.announcedIncarnation, a.pendingJournalCount = table.Newest(), len(a.journalIncarnations)
			a.recycler.Announce(table)
			return
		}
	}
	deleted, released := a.meta.SpareTopicIDs()
	supply := max(a.opts.TopicIDs-int(a.meta.LastTopic()), 0) + released
	if low := supply <= a.opts.TopicIDs/idReserveDivisor && deleted > 2*supply; deleted == 0 ||
		(!low && !a.ranOutOfIDs) {
		return
	}
	// Release only the older half of the deleted ids. The nodes have most likely removed those topics' files long ago,
	// so followers have little to delete when they learn of the ids' new incarnations.
	m := &metadata.TopicIDsReleased{Count: uint16((deleted + 1) / 2)}
	a.releaseInFlight = a.metaLog.propose(m, func(err error) {
		a.releaseInFlight = false
		if err == nil {
			a.ranOutOfIDs, a.tableAnnounced = false, false
			a.opts.Logger.Info("released ids of deleted topics for reuse", logevent.IDsReleased.Attr(), "ids", m.Count)
		}
	}) == nil
}

// hasLaggingJournal reports whether a journal still uses the id of an existing topic for an earlier topic. An election
// among peers rules that out, but a node that continues alone keeps its journals as they are.
func (a *topicIDs) hasLaggingJournal() bool {
	if !a.opts.Alone || a.recycler == nil || a.nodeStatus.quarantineReason != "" {
		return false
	}
	for _, t := range a.meta.Topics() {
		for _, table := range a.journalIncarnations {
			if table.Of(t.ID) < a.incarnation(t.ID) {
				return true
			}
		}
	}
	return false
}

// updateJournals makes every journal adopt the metadata's table of incarnations, and then calls done.
func (a *topicIDs) updateJournals(done func()) {
	a.onJournalsUpdated, a.pendingJournalCount = done, len(a.journalIncarnations)
	a.recycler.Announce(a.meta.Incarnations())
}

func (a *topicIDs) restoreIncarnations(journal int, table incarnation.Table, verified bool) incarnation.Table {
	// A topic is created only after all of the leader's journals have adopted its incarnation. If a standalone broker's
	// journal lacks the incarnation of an existing topic, it has therefore lost its table, and the metadata can supply
	// the entry. The journal of a former follower may instead be lagging, so a verified table is left as it is.
	if a.opts.hasNoPeers() && a.nodeStatus.quarantineReason == "" && (!a.opts.Standby || !verified) {
		lost := map[uint16]uint64{}
		for _, t := range a.meta.Topics() {
			if inc := a.incarnation(t.ID); inc > table.Of(t.ID) {
				lost[t.ID] = inc
			}
		}
		table = table.With(lost)
	}
	a.journalIncarnations[journal] = table
	return table
}

func (a *topicIDs) incarnation(topic uint16) uint64 { return a.meta.Incarnations().Of(topic) }

// journalHasSameIncarnation reports whether an id means the same topic in the metadata and in a partition's journal. On
// a leader it always does.
func (a *topicIDs) journalHasSameIncarnation(topic, partition uint16) bool {
	return a.journalIncarnations[a.journalOf(topic, partition)].Of(topic) == a.incarnation(topic)
}

// IncarnationsCommitted tells the coordinator that one more journal has committed the table that was passed to
// Recycler.Announce. Any goroutine may call it.
func (c *Coordinator) IncarnationsCommitted() {
	c.mailbox.postFunc(func() {
		c.topicIDs.pendingJournalCount--
		switch {
		case c.topicIDs.pendingJournalCount > 0:
		case c.topicIDs.onJournalsUpdated != nil:
			c.topicIDs.onJournalsUpdated()
		default:
			c.topicIDs.committedIncarnation = c.topicIDs.announcedIncarnation
			c.catalog.orphans.recreateWithReusedIDs()
		}
	})
}

// IncarnationsAdopted tells the coordinator that a journal's following rounds use the incarnations in table. Call it
// after CommitRound for the earlier rounds, and before CommitRound for the later ones.
func (c *Coordinator) IncarnationsAdopted(journal int, table incarnation.Table) {
	c.mailbox.postFunc(func() {
		c.pauser.ensurePaused() // the loops read the table
		changed := c.topicIDs.journalIncarnations[journal].Diff(table)
		c.topicIDs.journalIncarnations[journal] = table
		for _, id := range changed {
			c.pauser.ensurePaused().ForgetTopicInJournal(journal, id)
			// On a follower the metadata may be ahead of this journal, and may already have deleted the id's new topic.
			if inc := table.Of(id); c.IncarnationDeleted(id, inc) {
				c.topicIDs.recycler.DropIncarnation(journal, id, inc)
			}
		}
		if c.nodeStatus.isFollower {
			c.trims.reapplyAll()
		}
	})
}

// RestoreIncarnations sets a journal's table of incarnations after the last replay, and returns the table that the
// journal must use. That is normally the same table. If the journal has lost entries and the node has no peers to copy
// them from, they are filled in from the metadata. verified is wal.Recovery.DedupVerified.
func (c *Coordinator) RestoreIncarnations(journal int, table incarnation.Table, verified bool) incarnation.Table {
	return c.topicIDs.restoreIncarnations(journal, table, verified)
}

// IncarnationSuperseded reports whether a cluster node's metadata has a later incarnation of an id. Unlike
// IncarnationDeleted, it does not allow for a journal that has lost its table.
func (c *Coordinator) IncarnationSuperseded(id uint16, inc uint64) bool {
	return c.opts.Standby && c.nodeStatus.quarantineReason == "" && inc < c.topicIDs.incarnation(id)
}

// IncarnationDeleted reports whether the topic that had this incarnation of an id is known to be deleted.
func (c *Coordinator) IncarnationDeleted(id uint16, inc uint64) bool {
	if c.nodeStatus.quarantineReason != "" || (c.opts.hasNoPeers() && c.meta.Topic(id) != nil) {
		return false
	}
	return c.meta.IncarnationDeleted(id, inc)
}

// Incarnation returns the current incarnation of a topic id. Call it during recovery, or from a method of Log or Store.
func (c *Coordinator) Incarnation(topic uint16) uint64 { return c.topicIDs.incarnation(topic) }

package coord

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Quarantine stops serving the metadata, because its log cannot be trusted, until an operator repairs it and restarts
// the broker. Recovery may call it before Run; afterwards only the coordinator does.
func (c *Coordinator) Quarantine(reason string) {
	if c.nodeStatus.quarantineReason != "" {
		return
	}
	c.nodeStatus.quarantineReason = reason
	c.quarantined.Store(true)
	c.copyStatusToLoops()
	c.opts.Logger.Error("metadata is quarantined and no longer served", logevent.MetadataUnavailable.Attr(),
		"reason", reason)
	c.topics.Quarantine(reason)
}

// RestoreMetadata loads the metadata from a snapshot that includes the mutations up to position. It does not keep the
// snapshot's memory. An error quarantines the metadata.
func (c *Coordinator) RestoreMetadata(position uint64, snapshot []byte) error {
	err := c.metaLog.loadSnapshot(position, snapshot)
	if err != nil {
		c.Quarantine(err.Error())
	}
	return err
}

// ReplayMetadata applies one record of the metadata log. It does not keep r. An error quarantines the metadata.
func (c *Coordinator) ReplayMetadata(r *wal.Record) error {
	if c.nodeStatus.quarantineReason != "" {
		return fmt.Errorf("metadata record %d after a bad one: %w",
			r.Sequence, errors.New(c.nodeStatus.quarantineReason))
	}
	err := c.metaLog.applyRecord(r)
	if err != nil {
		c.Quarantine(err.Error())
	}
	return err
}

// RestoreLedger initializes a journal's ledger from a cursor snapshot that includes the records up to position. It does
// not keep the snapshot's memory.
func (c *Coordinator) RestoreLedger(journal int, position uint64, snapshot []byte) error {
	c.admission.reportWithCursors(c.pauser.ensurePaused().CursorCount() + ledger.SnapshotCursorCount(snapshot))
	return c.pauser.ensurePaused().LoadCursorCheckpoint(journal, position, snapshot)
}

// ReplayLedger applies one record of a journal's ledger. It does not keep r.
func (c *Coordinator) ReplayLedger(journal int, r *wal.Record) error {
	c.admission.reportWithCursors(c.pauser.ensurePaused().CursorCount())
	return c.pauser.ensurePaused().ReplayLedgerRecord(journal, r)
}

// SetBounds tells the coordinator the first and last committed sequence that recovery found in a partition.
func (c *Coordinator) SetBounds(topic, partition uint16, first, last wal.Sequence) {
	c.pauser.ensurePaused().SetRecoveredBounds(topic, partition, first, last)
}

// SetDamaged tells the coordinator that a partition is quarantined, so its end is uncertain. Call it after SetBounds.
func (c *Coordinator) SetDamaged(topic, partition uint16) {
	c.pauser.ensurePaused().QuarantinePartition(topic, partition)
}

// CheckIDs verifies that the metadata is not older than the data, and returns wal.ErrCorrupt if it is. The metadata
// must have assigned lastTopic, the highest topic id with messages, and every group id that has cursors. Otherwise ids
// would be assigned twice, and cursors would be mistaken for those of deleted groups. Call it between the last replay
// and Recovered.
func (c *Coordinator) CheckIDs(lastTopic uint16) error {
	const advice = "restore the newest metadata, or the whole data directory from one backup"
	if c.nodeStatus.quarantineReason != "" {
		return nil
	}
	for journal, table := range c.topicIDs.journalIncarnations {
		if !c.nodeStatus.isFollower && table.Newest() > c.meta.MutationID() {
			return fmt.Errorf("%w: journal %d has reused topic ids that the metadata has not released, "+
				"so the metadata is older than the data; "+advice, wal.ErrCorrupt, journal)
		}
	}
	if lastTopic > c.meta.LastTopic() {
		return fmt.Errorf("%w: messages exist for topic id %d, but the metadata has assigned ids only up to %d: "+
			"it is older than the data; "+advice+"; to start empty, move the directory away",
			wal.ErrCorrupt, lastTopic, c.meta.LastTopic())
	}
	for cur := range c.pauser.ensurePaused().Cursors() {
		if k := cur.Key(); k.Group > c.meta.LastGroup() || k.Topic > c.meta.LastTopic() {
			return fmt.Errorf("%w: the ledger has a cursor of %v, but the metadata has assigned only group ids "+
				"up to %d and topic ids up to %d: it is older than the ledger; "+advice,
				wal.ErrCorrupt, k, c.meta.LastGroup(), c.meta.LastTopic())
		}
	}
	return nil
}

// LastTopic returns the highest topic id that the replayed metadata has assigned.
func (c *Coordinator) LastTopic() uint16 { return c.meta.LastTopic() }

// Epoch sets the leader epoch in which the broker starts.
func (c *Coordinator) Epoch(e wal.Epoch) {
	c.nodeStatus.epoch = e
	c.copyStatusToLoops()
}

// RestoreTail takes over a reference to a committed round that recovery could not write to its segments because the
// disk is full. Consumers get its messages from memory. Call it between Recovered and Run, in journal order.
func (c *Coordinator) RestoreTail(journal int, r *wal.Round) {
	c.pauser.ensurePaused().AddRecoveredRoundToTail(journal, r)
	r.Release()
}

// Recovered ends recovery. Call it after the last replay. Messages that were in flight will be delivered again, and
// their interrupted deliveries do not count as attempts.
func (c *Coordinator) Recovered() error {
	c.readClocks()
	if c.nodeStatus.quarantineReason != "" {
		// Skip the rest of recovery. Without the metadata the groups are unknown, so continuing would drop every cursor
		// as if its group had been deleted.
		return nil
	}
	c.admission.report()
	c.topics.Load(c.meta)
	c.catalog.orphans = findOrphans(c.catalog)
	c.trimWriter.becomeLeader()
	for _, g := range c.meta.Groups() {
		c.membership.createGroupRunner(g)
	}
	c.pauser.pauseAndGetControl().FinishRecovery()
	c.lossReport.addRewinds(c.pauser.ensurePaused().TakeRewinds())
	c.trims.forEachTrimmedPartition(func(t *metadata.Topic, partition uint16, _ trim.State) {
		c.pauser.ensurePaused().DropRemovedMessages(t.ID, partition)
	})
	for _, g := range c.meta.Groups() {
		if !c.pauser.pauseAndGetControl().GroupStartCommitted(g.ID) {
			c.membership.awaitStartPositions(g.ID)
		}
	}
	c.applyFence()
	return nil
}

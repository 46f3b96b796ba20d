package coord

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// proposal is a metadata mutation that was handed to the log and is not committed yet.
type proposal struct {
	id uint64
	// committed runs when the mutation has been folded, refused when it never will be. Exactly one of them runs.
	committed func()
	refused   func(err error)
}

// proposals are in the order of the log.
type proposals struct {
	last    uint64
	pending []proposal
	value   []byte // scratch
}

// propose puts a mutation into the metadata log. Exactly one of committed and refused is called later, unless propose
// itself returns an error (which wraps the code to answer with) and nothing was proposed.
func (c *Coordinator) propose(m metadata.Mutation, committed func(), refused func(error)) error {
	if err := c.admit(m); err != nil {
		return err
	}
	p := &c.proposals
	p.value = metadata.AppendMutation(p.value[:0], m)
	c.proposed = true
	if err := c.log.ProposeMetadata(p.last+1, p.value); err != nil {
		if c.readOnly == "" {
			c.logger.Error("the metadata log refused a write", logevent.MetadataWriteRefused.Attr(), "mutation", m.Type(), "err", err)
		}
		c.readOnly = err.Error()
		return fmt.Errorf("the metadata log is temporarily read-only: %w", protocol.CodeMetadataReadOnly)
	}
	c.readOnly = ""
	p.last++
	p.pending = append(p.pending, proposal{id: p.last, committed: committed, refused: refused})
	return nil
}

// servable says whether metadata may be read.
func (c *Coordinator) servable() error {
	if c.quarantined != "" {
		return fmt.Errorf("the metadata log is corrupt and in quarantine: see the broker's /healthz: %w", protocol.CodeMetadataQuarantined)
	}
	return nil
}

// journalFailed is what clients are told whose request would need the journal.
const journalFailed = "the broker's journal has failed: repair the disk and restart the broker"

// writable says whether metadata may be changed.
func (c *Coordinator) writable() error {
	if err := c.servable(); err != nil {
		return err
	}
	if c.logFailed != "" {
		return fmt.Errorf("%s: %w", journalFailed, protocol.CodeMetadataReadOnly)
	}
	if c.frozen != "" {
		return fmt.Errorf("%s: %w", c.frozen, protocol.CodeMetadataReadOnly)
	}
	return nil
}

// missing returns err, or nil, the answer about something that does not exist here. While nothing can be committed that answer is not
// known: this node may have been cut off, and another one that leads have what is asked for.
func (c *Coordinator) missing(err error) error {
	if c.frozen != "" {
		return c.writable()
	}
	return err
}

// proposeLeader opens this start's epoch in the metadata log.
func (c *Coordinator) proposeLeader() {
	err := c.propose(&metadata.LeaderChanged{Node: c.opts.NodeID}, func() {}, func(error) {})
	if err != nil && c.quarantined == "" {
		c.logger.Error("failed to record the leader epoch", logevent.EpochWriteFailed.Attr(), "err", err)
	}
	c.proposeLevel()
}

// foldEntry folds an entry of metadata records and tells those who proposed them.
func (c *Coordinator) foldEntry(r *wal.Round, e *wal.Entry) {
	data := r.Data(e)
	var rec wal.Record
	for range e.Count {
		data = data[wal.PeekRecord(data, &rec):]
		if c.quarantined != "" {
			return
		}
		if err := c.fold(&rec); err != nil {
			c.Quarantine(err.Error())
			c.refuseProposals(c.servable())
			return
		}
		if p := c.proposals.pending; len(p) > 0 && p[0].id == rec.ProducerSeq {
			done := p[0].committed
			p[0] = proposal{}
			c.proposals.pending = p[1:]
			done()
		}
	}
	c.saveMetadata()
}

// fold applies one committed record.
func (c *Coordinator) fold(rec *wal.Record) error {
	m, err := metadata.DecodeMutation(rec.Value)
	if err != nil {
		return fmt.Errorf("metadata record %d: %w", rec.Sequence, err)
	}
	if err := c.meta.Apply(uint64(rec.Sequence), uint32(rec.LeaderEpoch), m); err != nil {
		return err
	}
	c.metaRecords++
	c.metaBytes += int64(wal.RecordSize(len(rec.Key), len(rec.Value)))
	switch m.Type() {
	case metadata.TypeTopicCreated, metadata.TypeTopicDeleted, metadata.TypeTopicChanged, metadata.TypeRouteChanged:
		c.publishTopic(m)
	case metadata.TypeFeatureLevel:
		c.publishRegistry()
	case metadata.TypeGroupCreated, metadata.TypeGroupDeleted, metadata.TypeMemberJoined, metadata.TypeMemberLeft,
		metadata.TypeAssigned, metadata.TypeLeaderChanged, metadata.TypeGroupChanged, metadata.TypeTopicTrimmed, metadata.TypeTopicIDsReleased,
		metadata.TypeWriteFence, metadata.TypeDefinitionStamped:
	}
	return nil
}

// saveMetadata writes a snapshot when the log behind the last one is long enough.
func (c *Coordinator) saveMetadata() {
	if c.silenced[0] || c.metaRecords < c.opts.MetadataSnapshotRecords && c.metaBytes < c.opts.MetadataSnapshotBytes {
		return
	}
	c.metaRecords, c.metaBytes = 0, 0
	c.store.SaveSnapshot(0, wal.SnapshotMetadata, c.meta.MutationID(), c.meta.AppendSnapshot(nil))
}

// logHasFailed answers everybody who waits for a commit that will not come.
func (c *Coordinator) logHasFailed(reason string) {
	if c.logFailed != "" {
		return
	}
	c.logFailed = reason
	c.shareState()
	c.refuseProposals(c.writable())
	c.control().Failed(protocol.CodeReadOnlyDegraded, journalFailed)
	for id := range c.groups.starting {
		c.groupStarted(id, c.writable())
	}
	arrivals := c.groups.arrivals
	c.groups.arrivals = nil
	for _, a := range arrivals {
		if a.h.batch == a.batch {
			a.h.batch++
			c.step(a.h, &group.Event{Kind: group.Refused})
		}
	}
}

func (c *Coordinator) refuseProposals(err error) {
	pending := c.proposals.pending
	c.proposals.pending = nil
	for i := range pending {
		pending[i].refused(err)
	}
}

// Quarantine stops serving metadata: its log can't be trusted. Only a restart after an operator's repair ends it. It may
// be called before Run, for what recovery found; later only by the coordinator itself.
func (c *Coordinator) Quarantine(reason string) {
	if c.quarantined != "" {
		return
	}
	c.quarantined = reason
	c.shareState()
	c.logger.Error("metadata is quarantined and no longer served", logevent.MetadataUnavailable.Attr(), "reason", reason)
	c.registry.Quarantine(reason)
}

// publishRegistry gives the event loops the present topics.
func (c *Coordinator) publishRegistry() { c.registry.Load(c.meta) }

// publishTopic gives the event loops the topic that has come or gone with a mutation.
func (c *Coordinator) publishTopic(m metadata.Mutation) {
	switch m := m.(type) {
	case *metadata.TopicCreated:
		c.registry.Update(c.meta, m.Topic)
	case *metadata.TopicDeleted:
		c.ids.deletedAt[m.Topic] = serial.Next()
		c.registry.Update(c.meta, m.Topic)
	case *metadata.RouteChanged:
		c.publishRoute(m)
	case *metadata.TopicChanged:
		c.registry.Update(c.meta, m.Topic)
	}
}

// RestoreMetadata starts from a snapshot of the metadata that includes the mutations up to position. snapshot is borrowed.
// After an error the metadata is quarantined.
func (c *Coordinator) RestoreMetadata(position uint64, snapshot []byte) error {
	s, err := metadata.DecodeSnapshot(snapshot)
	if err == nil && s.MutationID() != position {
		err = fmt.Errorf("metadata snapshot at mutation %d says that it is at %d: %w", position, s.MutationID(), metadata.ErrMalformed)
	}
	if err != nil {
		c.Quarantine(err.Error())
		return err
	}
	c.meta = s
	c.metaRecords, c.metaBytes = 0, 0
	return nil
}

// ReplayMetadata folds one record of the metadata log. r is borrowed. After an error the metadata is quarantined.
func (c *Coordinator) ReplayMetadata(r *wal.Record) error {
	if c.quarantined != "" {
		return fmt.Errorf("metadata record %d after a bad one: %w", r.Sequence, errors.New(c.quarantined))
	}
	if err := c.fold(r); err != nil {
		c.Quarantine(err.Error())
		return err
	}
	return nil
}

// RestoreLedger starts a journal's delivery ledger from a cursor checkpoint that includes the events up to position.
// snapshot is borrowed.
func (c *Coordinator) RestoreLedger(journal int, position uint64, snapshot []byte) error {
	return c.paused().Restore(journal, position, snapshot)
}

// ReplayLedger folds one record of a journal's ledger. r is borrowed.
func (c *Coordinator) ReplayLedger(journal int, r *wal.Record) error {
	return c.paused().Replay(journal, r)
}

// SetBounds tells which committed records of a partition recovery found.
func (c *Coordinator) SetBounds(topic, partition uint16, first, last wal.Sequence) {
	c.paused().Bounds(topic, partition, first, last)
}

// SetDamaged tells that a partition is quarantined: where it ends is not known for sure. Behind the partition's SetBounds.
func (c *Coordinator) SetDamaged(topic, partition uint16) { c.paused().Damaged(topic, partition) }

// CheckIDs tells, after the last replay and before Recovered, whether the metadata has given out every topic id that the
// data directory has messages of (up to lastTopic) and every group id that the ledgers have cursors of. Where it has not it
// is older than they are (wal.ErrCorrupt): ids would be used twice, and cursors be taken for those of deleted groups.
func (c *Coordinator) CheckIDs(lastTopic uint16) error {
	if c.quarantined != "" {
		return nil
	}
	for journal, table := range c.ids.adopted {
		if !c.standby && table.Newest() > c.meta.MutationID() {
			return fmt.Errorf("%w: journal %d has reused topic ids that the metadata has not released, so the metadata is older than the data; "+
				"restore the newest metadata, or the whole data directory from one backup", wal.ErrCorrupt, journal)
		}
	}
	if lastTopic > c.meta.LastTopic() {
		return fmt.Errorf("%w: messages exist for topic id %d, but the metadata has assigned ids only up to %d: it is older than the data; "+
			"restore the newest metadata, or the whole data directory from one backup; to start empty, move the directory away", wal.ErrCorrupt, lastTopic, c.meta.LastTopic())
	}
	for cur := range c.paused().Cursors() {
		if k := cur.Key(); k.Group > c.meta.LastGroup() || k.Topic > c.meta.LastTopic() {
			return fmt.Errorf("%w: the ledger has a cursor of %v, but the metadata has assigned only group ids up to %d and topic ids up to %d: "+
				"it is older than the ledger; restore the newest metadata, or the whole data directory from one backup",
				wal.ErrCorrupt, k, c.meta.LastGroup(), c.meta.LastTopic())
		}
	}
	return nil
}

// LastTopic returns the highest topic id that was given out, as far as the metadata was replayed.
func (c *Coordinator) LastTopic() uint16 { return c.meta.LastTopic() }

// TopicDeleted tells, during and after the replay, whether what was replayed so far says that a topic of this id was
// deleted; false where the metadata is quarantined.
func (c *Coordinator) TopicDeleted(id uint16) bool {
	return c.quarantined == "" && c.meta.TopicDeleted(id)
}

// Epoch sets the leader epoch that this start has opened.
func (c *Coordinator) Epoch(e wal.Epoch) {
	c.epoch = e
	c.shareState()
}

// RestoreTail takes over a reference to a round that recovery found committed but could not write to its segments, since
// the disk is full: consumers get its messages from memory. Behind Recovered and before Run, in the order of the journal.
func (c *Coordinator) RestoreTail(journal int, r *wal.Round) {
	c.paused().RestoreTail(journal, r)
	r.Release()
}

// Recovered ends recovery, after the last replay: all connections are gone, what was in flight returns without using an
// attempt.
func (c *Coordinator) Recovered() error {
	c.readClocks()
	if c.quarantined != "" {
		// Which groups there are is not known, so no cursor may be taken for that of a deleted one.
		return nil
	}
	c.publishRegistry()
	c.eachTrimmed(func(t *metadata.Topic, partition uint16) {
		c.paused().Begins(t.ID, partition, wal.Sequence(t.First(partition)))
	})
	for _, g := range c.meta.Groups() {
		c.host(g)
	}
	c.control().Recovered()
	c.eachTrimmed(func(t *metadata.Topic, partition uint16) { c.paused().Expire(t.ID, partition) })
	for _, g := range c.meta.Groups() {
		if !c.control().GroupStarted(g.ID) {
			c.groups.mustStart(g.ID)
		}
	}
	c.applyFence()
	return nil
}

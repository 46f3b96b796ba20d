package coord

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A coordinator is on standby while another node leads the cluster. It applies committed rounds just as recovery
// applies those on the disk, and serves only reads. Standby is a recovery that continues until Lead ends it.

// Lead reports that this node leads in epoch e. Call it once, after CommitRound has had the last round of earlier
// epochs. served is called on the coordinator's goroutine when requests can be handled, or with the reason why not.
func (c *Coordinator) Lead(e wal.Epoch, served func(error)) {
	c.mailbox.do(func() { served(c.lead(e)) })
}

// Depose reports that this node no longer leads. Requests that wait for a commit fail, and every connection with a
// session is closed with 0x6005 and the text, which names the leader if it is known. Afterwards nothing is served or
// applied, because what was proposed here may never commit. The engine must be reopened.
func (c *Coordinator) Depose(text string) { c.mailbox.do(func() { c.depose(text) }) }

// Silence reports that a journal is being resynced from another node, so its state here is obsolete and is not saved.
// The coordinator keeps following the other journals, so that it can still send their state. The engine is reopened
// when the resync ends.
func (c *Coordinator) Silence(journal int) {
	c.mailbox.do(func() {
		c.status.silenced[journal] = true
		c.pauser.paused().Silence(journal)
	})
}

var errSilenced = errors.New("this node is resyncing a log from another node")

func (c *Coordinator) lead(e wal.Epoch) error {
	if !c.status.standby {
		return fmt.Errorf("the coordinator is already the leader in epoch %d", c.status.epoch)
	}
	c.status.epoch = e
	if slices.Contains(c.status.silenced, true) {
		return errSilenced
	}
	if err := errors.Join(c.status.standbyErr, c.pauser.paused().Err()); err != nil {
		return err
	}
	c.status.standby = false
	c.shareState()
	if err := c.Recovered(); err != nil {
		return err
	}
	c.trims.reapply() // some may have been put off
	c.proposeLeader()
	_ = c.catalog.orphans.adopt() // the next creation of a topic repeats a failure
	return nil
}

// proposeLeader opens this leader's epoch in the metadata log.
func (c *Coordinator) proposeLeader() {
	err := c.metaLog.propose(&metadata.LeaderChanged{Node: c.opts.NodeID}, func(error) {})
	if err != nil && c.status.quarantined == "" {
		c.opts.Logger.Error("failed to record the leader epoch", logevent.EpochWriteFailed.Attr(), "err", err)
	}
	c.features.proposeLevel()
}

func (c *Coordinator) depose(text string) {
	if c.status.deposed {
		return
	}
	c.status.deposed = true
	c.Stopping()
	c.shareState()
	c.failLog(text)
	for _, id := range slices.Sorted(maps.Keys(c.sessions.byID)) {
		c.sessions.byID[id].client.Shut(protocol.CodeStaleLeaderEpoch, 0, text)
	}
}

// follow applies a committed round on standby. A record that cannot be applied keeps this node from leading.
func (c *Coordinator) follow(journal int, r *wal.Round) {
	defer r.Release()
	if c.status.standbyErr != nil || c.status.silenced[journal] {
		return
	}
	var rec wal.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind != wal.Metadata {
			continue
		}
		for data := r.Data(e); len(data) > 0; {
			data = data[wal.PeekRecord(data, &rec):]
			c.status.standbyErr = c.followMetadata(&rec)
			if c.status.standbyErr != nil {
				c.shareState()
				c.host.CannotFollow(journal, c.status.standbyErr)
				return
			}
		}
	}
	c.pauser.paused().Round(journal, r)
	c.metaLog.snapshotIfDue()
}

// followMetadata applies a record of the metadata log and removes the files that it makes obsolete.
func (c *Coordinator) followMetadata(rec *wal.Record) error {
	if uint64(rec.Sequence) >= c.meta.MutationID() {
		c.trims.caughtUp()
	}
	if c.status.quarantined == "" && uint64(rec.Sequence) <= c.meta.MutationID() {
		return nil // a catch-up's snapshot can be ahead of the live stream
	}
	if err := c.ReplayMetadata(rec); err != nil {
		return err
	}
	if m, err := metadata.DecodeMutation(rec.Value); err == nil {
		if route, ok := m.(*metadata.RouteChanged); ok {
			m = route.Share
		}
		switch m := m.(type) {
		case *metadata.TopicDeleted:
			c.followDeletion(m.Topic)
		case *metadata.TopicTrimmed:
			c.trims.applyMutation(m)
		}
	}
	return nil
}

// followDeletion drops a deleted topic, except in journals that already hold the id's next topic.
func (c *Coordinator) followDeletion(topic uint16) {
	for journal, table := range c.ids.adopted {
		if table.Of(topic) <= c.ids.incarnation(topic) {
			c.pauser.paused().TopicDropped(journal, topic)
		}
	}
	c.store.DropTopic(topic)
}

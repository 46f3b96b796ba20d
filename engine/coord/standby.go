package coord

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A coordinator is on standby while another node leads the cluster. It applies committed rounds just as recovery
// applies those on the disk, and serves only reads. Standby is a recovery that continues until Lead ends it.

// Lead tells the coordinator that this node leads in epoch e. Call it once, after the last round of earlier epochs has
// been passed to CommitRound. The callback served runs on the coordinator's goroutine. It gets nil once requests can be
// handled, or the reason why they cannot.
func (c *Coordinator) Lead(e wal.Epoch, served func(error)) {
	c.mailbox.postFunc(func() {
		if c.topicIDs.hasLaggingJournal() {
			c.topicIDs.updateJournals(func() { served(ErrMustReopen) })
			return
		}
		if err := c.becomeLeader(e); err != nil {
			served(err)
			return
		}
		c.features.barrier.whenReady(func() {
			_ = c.catalog.orphans.proposeRecreation() // after a failure, the next creation of a topic tries again
			served(nil)
		})
	})
}

// ErrMustReopen is the result of Lead if a journal first had to remove deleted topics whose ids are in use again. The
// engine must then be reopened, because recovery has not prepared that journal's partitions of the new topics.
var ErrMustReopen = errors.New("a journal has removed deleted topics whose ids were reused")

// Depose tells the coordinator that this node no longer leads. Requests that wait for a commit fail. Every connection
// with a session is closed with protocol.CodeStaleLeaderEpoch and the text, which names the leader if it is known.
// Afterwards nothing is served or applied, because this node's proposals may never commit. The engine must be reopened.
func (c *Coordinator) Depose(text string) { c.mailbox.postFunc(func() { c.stepDown(text) }) }

// Silence tells the coordinator that a journal is being copied again from another node. The journal's state here is
// then obsolete, and is no longer updated or saved. The coordinator keeps following the other journals, so that it can
// still send their state. The engine is reopened when the copy is complete.
func (c *Coordinator) Silence(journal int) {
	c.mailbox.postFunc(func() {
		c.nodeStatus.journalResyncing[journal] = true
		c.pauser.ensurePaused().BeginJournalCopy(journal)
	})
}

var errResyncing = errors.New("this node is resyncing a log from another node")

func (c *Coordinator) becomeLeader(e wal.Epoch) error {
	if !c.nodeStatus.isFollower {
		return fmt.Errorf("the coordinator is already the leader in epoch %d", c.nodeStatus.epoch)
	}
	c.nodeStatus.epoch = e
	if slices.Contains(c.nodeStatus.journalResyncing, true) {
		return errResyncing
	}
	if err := errors.Join(c.nodeStatus.followerApplyErr, c.pauser.ensurePaused().JoinedLedgerError()); err != nil {
		return err
	}
	c.nodeStatus.isFollower = false
	c.copyStatusToLoops()
	if err := c.Recovered(); err != nil {
		return err
	}
	c.trims.reapplyAll() // the node may have postponed some trims while it was a follower
	c.proposeLeaderChange()
	return nil
}

// proposeLeaderChange records in the metadata log that this node has begun to lead.
func (c *Coordinator) proposeLeaderChange() {
	err := c.metaLog.propose(&metadata.LeaderChanged{Node: c.opts.NodeID}, func(error) {})
	if err != nil && c.nodeStatus.quarantineReason == "" {
		c.opts.Logger.Error("failed to record the leader epoch", logevent.EpochWriteFailed.Attr(), "err", err)
	}
	c.features.becomeLeader()
}

func (c *Coordinator) stepDown(text string) {
	if c.nodeStatus.deposed {
		return
	}
	c.nodeStatus.deposed = true
	c.Stopping()
	c.copyStatusToLoops()
	c.markLogFailed(text)
	for _, id := range slices.Sorted(maps.Keys(c.sessions.byID)) {
		c.sessions.byID[id].client.Shut(protocol.CodeStaleLeaderEpoch, 0, text)
	}
}

// applyRoundAsFollower applies a committed round on standby. A record that cannot be applied keeps this node from
// leading.
func (c *Coordinator) applyRoundAsFollower(journal int, r *wal.Round) {
	defer r.Release()
	if c.nodeStatus.followerApplyErr != nil || c.nodeStatus.journalResyncing[journal] {
		return
	}
	var rec wal.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind != wal.Metadata {
			continue
		}
		for data := r.Data(e); len(data) > 0; {
			c.pauser.noteProgress()
			data = data[wal.PeekRecord(data, &rec):]
			c.nodeStatus.followerApplyErr = c.applyMetadataAsFollower(&rec)
			if c.nodeStatus.followerApplyErr != nil {
				c.copyStatusToLoops()
				c.loopHost.ReportFollowerFailure(journal, c.nodeStatus.followerApplyErr)
				return
			}
		}
	}
	c.pauser.ensurePaused().ApplyRound(journal, r)
	c.metaLog.snapshotIfDue()
}

// applyMetadataAsFollower applies a record of the metadata log and removes the files that it makes obsolete.
func (c *Coordinator) applyMetadataAsFollower(rec *wal.Record) error {
	if uint64(rec.Sequence) >= c.meta.MutationID() {
		c.trims.onPlansCaughtUp()
	}
	if c.nodeStatus.quarantineReason == "" && uint64(rec.Sequence) <= c.meta.MutationID() {
		return nil // skip the record: the snapshot from a catch-up already includes it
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
			c.dropTopicAsFollower(m.Topic)
		case *metadata.TopicTrimmed:
			c.trims.applyMutation(m)
		}
	}
	return nil
}

// dropTopicAsFollower drops a deleted topic on a follower. It leaves out the delivery loops whose journals are ahead of
// the metadata and already use the id for a newer topic.
func (c *Coordinator) dropTopicAsFollower(topic uint16) {
	for journal, table := range c.topicIDs.journalIncarnations {
		if table.Of(topic) <= c.topicIDs.incarnation(topic) {
			c.pauser.ensurePaused().ForgetTopicInJournal(journal, topic)
		}
	}
	c.store.DropTopic(topic)
}

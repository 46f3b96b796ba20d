package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// Renew replaces damaged files of the metadata or of a journal's ledger by saving a new snapshot from memory. A leader
// also appends a no-op record, so that even an idle log moves on to a new file. Any goroutine may call it.
func (c *Coordinator) Renew(journal int, kind wal.SnapshotKind) {
	c.mailbox.postFunc(func() {
		switch s := c.nodeStatus; {
		case s.deposed || s.journalResyncing[journal] || s.quarantineReason != "" || s.followerApplyErr != nil:
		case kind == wal.SnapshotCursors:
			c.pauser.ensurePaused().RetireDamagedLedgerFiles(journal)
		default:
			c.store.SaveSnapshot(0, kind, c.meta.MutationID(), c.meta.AppendSnapshot(nil))
			if s.isLeader() { // if the log refuses the no-op, the next mutation starts the new file
				_ = c.metaLog.propose(&metadata.LeaderChanged{Node: c.opts.NodeID}, func(error) {})
			}
		}
	})
}

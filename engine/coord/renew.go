package coord

import (
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// Renew saves a snapshot of the metadata or of a journal's ledger, whose files are damaged. A leader also appends a
// record that changes nothing, so that even an idle log moves to a new file. Any goroutine may call it.
func (c *Coordinator) Renew(journal int, kind wal.SnapshotKind) {
	c.mailbox.postFunc(func() {
		switch s := c.status; {
		case s.deposed || s.resyncing[journal] || s.quarantineReason != "" || s.standbyErr != nil:
		case kind == wal.SnapshotCursors:
			c.pauser.ensurePaused().RenewLedger(journal)
		default:
			c.store.SaveSnapshot(0, kind, c.meta.MutationID(), c.meta.AppendSnapshot(nil))
			if s.isLeader() { // after a refusal, the next mutation begins the file
				_ = c.metaLog.propose(&metadata.LeaderChanged{Node: c.opts.NodeID}, func(error) {})
			}
		}
	})
}

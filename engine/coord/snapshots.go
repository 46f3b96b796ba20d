package coord

import (
	"context"
	"errors"
)

// Snapshots holds the snapshots that are sent to a node during its catch-up. The receiver owns the slices.
type Snapshots struct {
	// Cursors is the cursor snapshot of the requested journal. It includes the ledger records up to LedgerPosition.
	Cursors        []byte
	LedgerPosition uint64
	// Metadata is the snapshot of the metadata. It includes the mutations up to MutationID.
	Metadata   []byte
	MutationID uint64
}

// errNoSnapshots is returned if this node's metadata or ledger cannot be trusted.
var errNoSnapshots = errors.New("cannot send a snapshot: the metadata or the ledger is unavailable on this node")

// Snapshot takes snapshots of the metadata and of a journal's cursors, and passes them to done on the coordinator's
// goroutine. They include all rounds that were passed to CommitRound before the call.
func (c *Coordinator) Snapshot(journal int, done func(Snapshots, error)) {
	c.SnapshotContext(context.Background(), journal, done)
}

// SnapshotContext is like Snapshot. If ctx ends before the work has begun, done gets its error instead.
func (c *Coordinator) SnapshotContext(ctx context.Context, journal int, done func(Snapshots, error)) {
	queued := c.mailbox.tryPostFunc(func() {
		if err := ctx.Err(); err != nil {
			done(Snapshots{}, err)
			return
		}
		done(c.takeSnapshots(journal))
	})
	if !queued {
		done(Snapshots{}, ErrClosed)
	}
}

// CheckSnapshots returns an error if the metadata or a ledger cannot be trusted, so that Snapshot would fail. It does
// not wait for the coordinator. Any goroutine may call it.
func (c *Coordinator) CheckSnapshots() error {
	if c.quarantined.Load() || c.Trouble() != "" {
		return errNoSnapshots
	}
	return nil
}

func (c *Coordinator) takeSnapshots(journal int) (Snapshots, error) {
	cursors, position, ok := c.pauser.ensurePaused().SnapshotCursors(journal)
	if !ok || c.nodeStatus.quarantineReason != "" || c.nodeStatus.followerApplyErr != nil {
		return Snapshots{}, errNoSnapshots
	}
	return Snapshots{cursors, position, c.meta.AppendSnapshot(nil), c.meta.MutationID()}, nil
}

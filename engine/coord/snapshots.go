package coord

import "errors"

// Snapshots is the state from which a node that catches up continues. The receiver owns the slices.
type Snapshots struct {
	// Cursors are those of the journal asked for, up to the ledger record LedgerPosition.
	Cursors        []byte
	LedgerPosition uint64
	// Metadata holds the mutations up to MutationID.
	Metadata   []byte
	MutationID uint64
}

// errNoSnapshots is returned where the state can't be trusted.
var errNoSnapshots = errors.New("cannot send a snapshot: the metadata or the ledger is unavailable on this node")

// Snapshot calls done, on the coordinator's goroutine, with the state after all rounds given to CommitRound so far.
func (c *Coordinator) Snapshot(journal int, done func(Snapshots, error)) {
	if !c.mailbox.postBarrier(event{kind: evCall, do: func() { done(c.takeSnapshots(journal)) }}) {
		done(Snapshots{}, ErrClosed)
	}
}

func (c *Coordinator) takeSnapshots(journal int) (Snapshots, error) {
	cursors, position, ok := c.pauser.ensurePaused().Snapshot(journal)
	if !ok || c.status.quarantineReason != "" || c.status.standbyErr != nil {
		return Snapshots{}, errNoSnapshots
	}
	return Snapshots{cursors, position, c.meta.AppendSnapshot(nil), c.meta.MutationID()}, nil
}

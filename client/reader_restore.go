package client

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// A restored cluster has a new id, and gives the sequences after its backup to new messages. Those are stored later than the messages that they
// replace, so a lookup by time shows whether a Reader's positions still hold. They always do after a final backup.

// readCheckpoint says that a partition has every message before sequence next, and that none of them was stored after
// timeMs.
type readCheckpoint struct{ next, timeMs uint64 }

// verifyCheckpoints returns ErrRestored unless the cluster at l has the messages that the cursors rely on.
func (f *fetcher) verifyCheckpoints(l *readLink) error {
	open := slices.DeleteFunc(slices.Clone(f.cursors),
		func(c *readCursor) bool { return c.next >= f.endSequence(c.PartitionRange) })
	m := protocol.Fetch{TopicID: uint32(f.topic.ID), Incarnation: f.binding.incarnation(), Start: protocol.FetchFromTime, MaxBytes: 1, Accept: l.role}
	for cursors := range slices.Chunk(open, maxFetches) {
		var frames []byte
		for _, c := range cursors {
			m.Partition, m.Position = c.Partition, c.checkpoint.timeMs+1
			frames = m.AppendFrame(frames)
		}
		if _, err := l.Write(frames); err != nil {
			return err
		}
		for _, c := range cursors {
			r, err := f.awaitResult(l)
			switch {
			case err != nil:
				return err
			case r.Start >= c.checkpoint.next:
			case l.role != protocol.NodeLeading:
				return fmt.Errorf("%s belongs to another cluster than before and lacks messages, and no leader is reachable to tell whether they are lost", l.Addr)
			default:
				return fmt.Errorf("partition %d differs from sequence %d on: %w", f.firstPartition+c.Partition,
					r.Start, ErrRestored)
			}
		}
	}
	return nil
}

package client

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// A cluster that is restored from a backup has a new id, and assigns the sequences after the backup to new messages.
// Those messages have later timestamps than the lost messages with the same sequences. So a lookup by time shows
// whether a Reader's positions are still valid. After a restore from a final backup they always are.

// restoreCheckMarker lets a Reader detect that a restore has lost messages of a partition. The Reader has all messages
// before nextSequence, and none of them was stored after timeMs.
type restoreCheckMarker struct{ nextSequence, timeMs uint64 }

// checkCursorsAfterRestore returns ErrRestored unless the cluster at l has the messages that the cursors rely on.
func (f *fetcher) checkCursorsAfterRestore(l *readConn) error {
	open := slices.DeleteFunc(slices.Clone(f.cursors),
		func(c *readCursor) bool { return c.nextSequence >= f.endSequence(c.PartitionRange) })
	m := protocol.Fetch{TopicID: uint32(f.topic.ID), Incarnation: f.binding.incarnation(), Start: protocol.FetchFromTime, MaxBytes: 1, Accept: l.role}
	for cursors := range slices.Chunk(open, maxOutstandingFetches) {
		var frames []byte
		for _, c := range cursors {
			m.Partition, m.Position = c.Partition, c.restoreMarker.timeMs+1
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
			case r.Start >= c.restoreMarker.nextSequence:
			case l.role != protocol.NodeLeading:
				return fmt.Errorf("%s belongs to another cluster than before and lacks messages, and no leader is reachable to tell whether they are lost", l.Addr)
			default:
				return fmt.Errorf("partition %d differs from sequence %d on: %w", f.placementPartitionBase+c.Partition,
					r.Start, ErrRestored)
			}
		}
	}
	return nil
}

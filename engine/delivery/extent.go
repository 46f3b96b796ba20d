package delivery

import "github.com/mortarmq/mortarmq/wal"

// PartitionBounds returns the oldest and the newest committed sequence of a partition, consistent with the cursors that
// SnapshotCursors returns. Both are 0 if the partition has never had a record.
func (s *Service) PartitionBounds(topic, id uint16) (first, last wal.Sequence) {
	if p := s.existingPartition(topic, id); p != nil {
		return p.First, p.Last
	}
	return 0, 0
}

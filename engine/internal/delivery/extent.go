package delivery

import "github.com/mortarmq/mortarmq/wal"

// Extent returns the oldest and the newest committed sequence of a partition, as of the ledger that Snapshot returns. Both are 0 if it has
// never had a record.
func (s *Service) Extent(topic, id uint16) (first, last wal.Sequence) {
	if p := s.known(topic, id); p != nil {
		return p.First, p.Last
	}
	return 0, 0
}

package journal

import (
	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/wal/internal/prefetch"
)

// runSums computes the checksums of the entries that are likely to go to run files, as their records are appended. At
// that time the records are still in the CPU's cache, and the work overlaps with the previous round's write. Hashing
// them when the round is sealed would have neither advantage.
type runSums struct {
	digest  xxhash.Digest // the running hash for the last element of entries
	entries []runSum      // by index in Round.Entries; zero for an entry that was not hashed
}

// runSum is the checksum of an entry's first length bytes.
type runSum struct {
	sum    uint64
	length int
}

// extend hashes the bytes that were added to the round's last entry since the previous call. index is the entry's
// index, and records holds all of its records. Meanwhile it prefetches nextSpace, to which more will be copied.
func (s *runSums) extend(index int, records, nextSpace []byte) {
	for len(s.entries) <= index {
		s.entries = append(s.entries, runSum{})
		s.digest.Reset()
	}
	prefetch.Hash(&s.digest, records[s.entries[index].length:], nextSpace)
	s.entries[index] = runSum{sum: s.digest.Sum64(), length: len(records)}
}

// checksum returns the checksum of an entry's records. If extend has not seen all of them, it hashes them from the
// start.
func (s *runSums) checksum(index int, records []byte) uint64 {
	if index < len(s.entries) && s.entries[index].length == len(records) {
		return s.entries[index].sum
	}
	return xxhash.Sum64(records)
}

func (s *runSums) reset() { s.entries = s.entries[:0] }

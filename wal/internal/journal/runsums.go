package journal

import "github.com/cespare/xxhash/v2"

// runSums computes the checksums of a round's runs while their records are appended. The records are still in the CPU's
// cache then, and the previous round is being written. When the round is sealed, neither holds.
type runSums struct {
	digest  xxhash.Digest // of the last element of entries
	entries []runSum      // by index in Round.Entries; zero for an entry that was not hashed
}

// runSum is the checksum of an entry's first length bytes.
type runSum struct {
	sum    uint64
	length int
}

// extend hashes what has been added to the round's last entry, which has the given index and records.
func (s *runSums) extend(index int, records []byte) {
	for len(s.entries) <= index {
		s.entries = append(s.entries, runSum{})
		s.digest.Reset()
	}
	_, _ = s.digest.Write(records[s.entries[index].length:]) // it never fails
	s.entries[index] = runSum{sum: s.digest.Sum64(), length: len(records)}
}

// of returns the checksum of an entry's records, and computes it unless extend has covered all of them.
func (s *runSums) of(index int, records []byte) uint64 {
	if index < len(s.entries) && s.entries[index].length == len(records) {
		return s.entries[index].sum
	}
	return xxhash.Sum64(records)
}

func (s *runSums) reset() { s.entries = s.entries[:0] }

package compact

import (
	"crypto/sha256"
	"math/bits"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxKeys ends a pass at about 64 MiB of memory, and maxRange at 16 MiB more.
	maxKeys  = 3 << 19
	maxRange = 1 << 27
)

// digest stands for a key. It is cryptographic because a collision would delete a message.
type digest [16]byte

func digestOf(key []byte) digest {
	sum := sha256.Sum256(key)
	return digest(sum[:len(digest{})])
}

// survivors finds the messages of a range that no later one of that range replaces.
type survivors struct {
	first  wal.Sequence
	newest map[digest]uint32 // counted from first
	alive  []uint64          // a bit for each sequence from first on
}

func newSurvivors(first wal.Sequence) *survivors {
	return &survivors{first: first, newest: map[digest]uint32{}}
}

// add takes the range's next message. One with a null key always survives.
func (s *survivors) add(seq wal.Sequence, key []byte) {
	i := uint32(seq - s.first)
	for len(s.alive) <= int(i/64) {
		s.alive = append(s.alive, 0)
	}
	if s.alive[i/64] |= 1 << (i % 64); key == nil {
		return
	}
	d := digestOf(key)
	if older, ok := s.newest[d]; ok {
		s.alive[older/64] &^= 1 << (older % 64)
	}
	s.newest[d] = i
}

// replaces reports whether the range has a message with the key.
func (s *survivors) replaces(key []byte) bool {
	if key == nil || len(s.newest) == 0 {
		return false
	}
	_, ok := s.newest[digestOf(key)]
	return ok
}

func (s *survivors) has(seq wal.Sequence) bool {
	i := seq - s.first
	return seq >= s.first && i/64 < wal.Sequence(len(s.alive)) && s.alive[i/64]&(1<<(i%64)) != 0
}

// next returns the first survivor from seq on, or end if there is none.
func (s *survivors) next(seq, end wal.Sequence) wal.Sequence {
	for i := int(seq - s.first); i/64 < len(s.alive); i += 64 - i%64 {
		if rest := s.alive[i/64] >> (i % 64); rest != 0 {
			return s.first + wal.Sequence(i+bits.TrailingZeros64(rest))
		}
	}
	return end
}

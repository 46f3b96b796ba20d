package compact

import (
	"crypto/sha256"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxKeys bounds the key table of a pass at 64 MiB, and maxRange its bitmap at 16 MiB.
	maxKeys  = 3 << 19
	maxRange = 1 << 27
)

// digest is the hash of a key. It is cryptographic because a collision would delete a message.
type digest [16]byte

func digestOf(key []byte) digest {
	sum := sha256.Sum256(key)
	return digest(sum[:len(digest{})])
}

// fingerprint returns the first 40 bits.
func (d *digest) fingerprint() uint64 { return be.Uint64(d[:]) >> indexBits }

// keyEntry is a key and the position of one of its messages.
type keyEntry struct {
	key      digest
	position uint32
}

// A slot of a keyTable is 0, or a fingerprint followed by the number of an entry, counted from 1.
const (
	indexBits = 24
	indexMask = 1<<indexBits - 1
)

// keyTable is a hash table of entries, with linear probing. Unlike a map it can be searched by fingerprint, and keeps
// the order of insertion, so that a simulation is repeatable.
type keyTable struct {
	entries []keyEntry
	slots   []uint64 // at most half are used
	// salt keeps a producer from choosing keys that cluster.
	salt uint64
}

// reset empties the table and sizes it for n keys.
func (t *keyTable) reset(n int) {
	t.entries, t.salt = slices.Grow(t.entries[:0], n), rand.Uint64()|1
	t.resize(n)
}

func (t *keyTable) resize(n int) {
	if size := 5*n/2 + 8; size > cap(t.slots) {
		t.slots = make([]uint64, size)
	} else {
		t.slots = t.slots[:size]
		clear(t.slots)
	}
	for i := range t.entries {
		key := &t.entries[i].key
		slot, _ := t.find(key)
		*slot = key.fingerprint()<<indexBits | uint64(i+1)
	}
}

func (t *keyTable) homeSlot(fingerprint uint64) int {
	i, _ := bits.Mul64(fingerprint*t.salt, uint64(len(t.slots)))
	return int(i)
}

func (t *keyTable) nextSlot(i int) int {
	if i+1 == len(t.slots) {
		return 0
	}
	return i + 1
}

// find returns the entry of a key, or else the free slot for it.
func (t *keyTable) find(key *digest) (*uint64, *keyEntry) {
	f := key.fingerprint()
	i := t.homeSlot(f)
	for ; t.slots[i] != 0; i = t.nextSlot(i) {
		if e := &t.entries[t.slots[i]&indexMask-1]; t.slots[i]>>indexBits == f && e.key == *key {
			return nil, e
		}
	}
	return &t.slots[i], nil
}

// insert fills the slot that find has returned.
func (t *keyTable) insert(slot *uint64, e keyEntry) {
	t.entries = append(t.entries, e)
	if *slot = e.key.fingerprint()<<indexBits | uint64(len(t.entries)); 2*len(t.entries) > len(t.slots) {
		t.resize(2 * len(t.entries))
	}
}

// hasFingerprint reports whether a key of the table has the fingerprint.
func (t *keyTable) hasFingerprint(fingerprint uint64) bool {
	for i := t.homeSlot(fingerprint); t.slots[i] != 0; i = t.nextSlot(i) {
		if t.slots[i]>>indexBits == fingerprint {
			return true
		}
	}
	return false
}

// bitmap is a set of positions.
type bitmap []uint64

func (b *bitmap) set(i uint32) {
	if missing := int(i/64) + 1 - len(*b); missing > 0 {
		*b = append(*b, make(bitmap, missing)...)
	}
	(*b)[i/64] |= 1 << (i % 64)
}

func (b bitmap) unset(i uint32)    { b[i/64] &^= 1 << (i % 64) }
func (b bitmap) has(i uint32) bool { return int(i/64) < len(b) && b[i/64]&(1<<(i%64)) != 0 }

// next returns the first member from i up to end, or end.
func (b bitmap) next(i, end int) int {
	for ; i < end && i/64 < len(b); i += 64 - i%64 {
		if rest := b[i/64] >> (i % 64); rest != 0 {
			return min(i+bits.TrailingZeros64(rest), end)
		}
	}
	return end
}

// survivors finds the messages of a range that no later one of that range replaces. Positions count from first.
type survivors struct {
	first  wal.Sequence
	newest keyTable
	alive  bitmap
	// closedAt, unless 0, is where the table stopped taking new keys. The bitmap is valid only before it.
	closedAt wal.Sequence
}

func newSurvivors(first wal.Sequence, keys int) *survivors {
	s := &survivors{first: first}
	s.newest.reset(keys)
	return s
}

// add takes the range's next message. One with a null key always survives.
func (s *survivors) add(seq wal.Sequence, key []byte) {
	i := uint32(seq - s.first)
	s.alive.set(i)
	if key != nil {
		s.update(keyEntry{digestOf(key), i})
	}
}

// update makes a message the newest of its key.
func (s *survivors) update(e keyEntry) {
	if slot, older := s.newest.find(&e.key); older != nil {
		s.alive.unset(older.position)
		older.position = e.position
	} else if s.closedAt == 0 {
		s.newest.insert(slot, e)
	}
}

// replacement returns the newest message with the key, or 0 if the table has none.
func (s *survivors) replacement(key []byte) wal.Sequence {
	if key == nil || len(s.newest.entries) == 0 {
		return 0
	}
	d := digestOf(key)
	if _, e := s.newest.find(&d); e != nil {
		return s.first + wal.Sequence(e.position)
	}
	return 0
}

func (s *survivors) has(seq wal.Sequence) bool {
	return seq >= s.first && s.alive.has(uint32(seq-s.first))
}

// next returns the first survivor from seq up to end, or end.
func (s *survivors) next(seq, end wal.Sequence) wal.Sequence {
	if seq = max(seq, s.first); seq >= end {
		return end
	}
	return s.first + wal.Sequence(s.alive.next(int(seq-s.first), int(end-s.first)))
}

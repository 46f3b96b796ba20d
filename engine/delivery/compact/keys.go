package compact

import (
	"crypto/sha256"
	"math/bits"
	"math/rand/v2"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxKeys limits the key table of a pass to 64 MiB. maxSequencesPerPass limits its bitmap of survivors to 16 MiB.
	maxKeys             = 3 << 19
	maxSequencesPerPass = 1 << 27
)

// keyDigest is the hash of a message key. It is cryptographic because a collision would delete a message.
type keyDigest [16]byte

func digestOf(key []byte) keyDigest {
	sum := sha256.Sum256(key)
	return keyDigest(sum[:len(keyDigest{})])
}

// fingerprint returns the first 40 bits of the digest.
func (d *keyDigest) fingerprint() uint64 { return bigEndian.Uint64(d[:]) >> entryIndexBits }

// keyEntry is a key's digest and the position of one of its messages. A position is a message's index, for example
// within the sequences that a pass compacts.
type keyEntry struct {
	digest       keyDigest
	messageIndex uint32
}

// A slot of a keyTable is 0 if it is free. Otherwise its upper 40 bits are a key's fingerprint, and its lower 24 bits
// are the index of the key's entry plus 1.
const (
	entryIndexBits = 24
	entryIndexMask = 1<<entryIndexBits - 1
)

// keyTable is a hash table of keyEntry values, with linear probing. Unlike a Go map, it can be searched by fingerprint.
// It also keeps the order of insertion, which makes simulations repeatable.
type keyTable struct {
	entries []keyEntry
	slots   []uint64 // at most half are used
	// salt randomizes the slot of each key, so that a producer cannot choose keys that collide.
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
		key := &t.entries[i].digest
		slot, _ := t.find(key)
		*slot = key.fingerprint()<<entryIndexBits | uint64(i+1)
	}
}

func (t *keyTable) firstProbeSlot(fingerprint uint64) int {
	i, _ := bits.Mul64(fingerprint*t.salt, uint64(len(t.slots)))
	return int(i)
}

func (t *keyTable) nextSlot(i int) int {
	if i+1 == len(t.slots) {
		return 0
	}
	return i + 1
}

// find returns the entry of a key. If the key is not in the table, it returns the free slot for the key instead.
func (t *keyTable) find(key *keyDigest) (*uint64, *keyEntry) {
	f := key.fingerprint()
	i := t.firstProbeSlot(f)
	for ; t.slots[i] != 0; i = t.nextSlot(i) {
		if e := &t.entries[t.slots[i]&entryIndexMask-1]; t.slots[i]>>entryIndexBits == f && e.digest == *key {
			return nil, e
		}
	}
	return &t.slots[i], nil
}

// insert adds e to the table. slot must be the free slot that keyTable.find has returned for e's key.
func (t *keyTable) insert(slot *uint64, e keyEntry) {
	t.entries = append(t.entries, e)
	if *slot = e.digest.fingerprint()<<entryIndexBits | uint64(len(t.entries)); 2*len(t.entries) > len(t.slots) {
		t.resize(2 * len(t.entries))
	}
}

// hasFingerprint reports whether a key of the table has the fingerprint.
func (t *keyTable) hasFingerprint(fingerprint uint64) bool {
	for i := t.firstProbeSlot(fingerprint); t.slots[i] != 0; i = t.nextSlot(i) {
		if t.slots[i]>>entryIndexBits == fingerprint {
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

// next returns the lowest set position in [i, end), or end if there is none.
func (b bitmap) next(i, end int) int {
	for ; i < end && i/64 < len(b); i += 64 - i%64 {
		if rest := b[i/64] >> (i % 64); rest != 0 {
			return min(i+bits.TrailingZeros64(rest), end)
		}
	}
	return end
}

// survivorSet tracks which messages in a range of sequences survive compaction. A message survives if no later message
// in that range has the same key. A message's position is its sequence minus survivorSet.first.
type survivorSet struct {
	first              wal.Sequence
	newestByKey        keyTable
	survivingPositions bitmap
	// noNewKeysFrom, unless 0, is the sequence from which newestByKey has accepted no new keys. Later messages still
	// supersede the keys that the table has, but survivingPositions is valid only before this sequence.
	noNewKeysFrom wal.Sequence
}

func newSurvivorSet(first wal.Sequence, keys int) *survivorSet {
	s := &survivorSet{first: first}
	s.newestByKey.reset(keys)
	return s
}

// add records the next message, in sequence order. A message with a null key always survives.
func (s *survivorSet) add(seq wal.Sequence, key []byte) {
	i := uint32(seq - s.first)
	s.survivingPositions.set(i)
	if key != nil {
		s.markNewest(keyEntry{digestOf(key), i})
	}
}

// markNewest records e as the newest message of its key. The previous message of that key no longer survives.
func (s *survivorSet) markNewest(e keyEntry) {
	if slot, older := s.newestByKey.find(&e.digest); older != nil {
		s.survivingPositions.unset(older.messageIndex)
		older.messageIndex = e.messageIndex
	} else if s.noNewKeysFrom == 0 {
		s.newestByKey.insert(slot, e)
	}
}

// newestSequenceOf returns the sequence of the newest message with the key, or 0 if the table has none.
func (s *survivorSet) newestSequenceOf(key []byte) wal.Sequence {
	if key == nil || len(s.newestByKey.entries) == 0 {
		return 0
	}
	d := digestOf(key)
	if _, e := s.newestByKey.find(&d); e != nil {
		return s.first + wal.Sequence(e.messageIndex)
	}
	return 0
}

func (s *survivorSet) has(seq wal.Sequence) bool {
	return seq >= s.first && s.survivingPositions.has(uint32(seq-s.first))
}

// next returns the sequence of the first survivor in [seq, end), or end if there is none.
func (s *survivorSet) next(seq, end wal.Sequence) wal.Sequence {
	if seq = max(seq, s.first); seq >= end {
		return end
	}
	return s.first + wal.Sequence(s.survivingPositions.next(int(seq-s.first), int(end-s.first)))
}

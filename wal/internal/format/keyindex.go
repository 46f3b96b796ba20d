package format

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// A key index, <sequence>.mqk, maps the keys and message ids of one segment to sequences. It is a chain of runs, each
// of which covers the sequences that follow its predecessor's. A run is a hash table that is never changed. All
// integers are big-endian:
//
//	header (64 bytes)
//	 0  "MMKX"                      16  u64 first sequence
//	 4  u8  format version 1        24  u64 sequence after the last
//	 5  u8  log2 of the buckets     32  u64 timestamp of the first record
//	 6  u16 topic id                40  u64 anchor: CRC and low 32 timestamp bits of the last record
//	 8  u16 partition; u16 0        48  u64 checksum of the previous run's header, or 0
//	12  u32 number of entries       56  u64 xxhash64 of bytes 0 to 56
//
//	directory, 16 bytes a bucket    u32 first entry | u32 entries | u64 xxhash64 of the entries,
//	                                seeded with header checksum + bucket
//	entries, 8 bytes each           top 40 bits of the hash | 24 bits of sequence - first sequence
//
// The top bits of a hash select its bucket, in which entries are ordered by sequence. Only a run that ends with gap
// records covers more than 2^24 sequences.
//
// The anchor ties the chain to the
// segment's history: a file that was written for other records with the same sequences does not match it.
const (
	KeyIndexSuffix  = ".mqk"
	KeyIndexMagic   = "MMKX"
	KeyIndexVersion = 1
	KeyRunHeaderLen = 64
	KeySlotLen      = 16
	KeyEntryLen     = 8

	sequenceDeltaBits = 24
	sequenceDeltaMask = 1<<sequenceDeltaBits - 1
	// maxAvgBucketEntries bounds the average number of entries in a bucket.
	maxAvgBucketEntries = 256
	// A table is full at keyTableFullEntries, which leaves its run below 2 MiB, or at keyTableFullRecordBytes of
	// records. One batch may overshoot both.
	keyTableFullEntries     = 240 << 10
	keyTableFullRecordBytes = 64 << 20
	maxKeyEntries           = keyTableFullEntries + 2*batch.MaxCount
)

var (
	errKeyRunHeader     = errors.New("the key index run has an invalid header")
	errKeyRunChain      = errors.New("the key index run belongs to another segment or does not follow the previous run")
	errBucketOutsideRun = errors.New("a bucket of the key index lies outside its run")
)

// HashKey returns the hash under which a message's key is indexed.
func HashKey(key []byte) uint64 { return xxhash.Sum64(key) }

// HashID returns the hash under which a message's id is indexed.
func HashID(id []byte) uint64 { return ^xxhash.Sum64(id) }

// KeyAnchor returns the anchor of an encoded record: its CRC and the low 32 bits of its timestamp.
func KeyAnchor(record []byte) uint64 {
	return uint64(binary.BigEndian.Uint32(record[4:]))<<32 | uint64(binary.BigEndian.Uint32(record[44:]))
}

// KeySpan describes the records that a table or a run covers.
type KeySpan struct {
	First, Next     Sequence
	FirstMs, Anchor uint64
}

// KeyTable is a run that is being built in memory. The zero value is empty.
type KeyTable struct {
	KeySpan
	entries     []uint64 // in sequence order
	recordBytes int
}

// Full reports whether the table must take no further record, apart from gap records, which need no entries.
func (t *KeyTable) Full() bool {
	return len(t.entries) >= keyTableFullEntries || t.recordBytes >= keyTableFullRecordBytes || t.Next-t.First > sequenceDeltaMask-batch.MaxCount
}

// Len returns the number of entries.
func (t *KeyTable) Len() int { return len(t.entries) }

// Memory returns the bytes that the entries occupy.
func (t *KeyTable) Memory() int { return KeyEntryLen * cap(t.entries) }

// Add indexes the record that follows the table's last one. encoded is the record as stored. A compressed batch is
// decompressed into *scratch, and inflated is the resulting size. After an error the table has no new entries.
func (t *KeyTable) Add(r *Record, encoded []byte, scratch *[]byte) (inflated int, err error) {
	if t.First == t.Next {
		t.KeySpan = KeySpan{First: r.Sequence, Next: r.Sequence, FirstMs: r.TimestampMs}
	}
	if r.Flags&FlagBatch != 0 {
		if inflated, err = t.addBatch(r, scratch); err != nil {
			return 0, err
		}
	} else if len(r.Key) > 0 {
		t.add(HashKey(r.Key), r.Sequence)
	}
	t.Next, t.Anchor, t.recordBytes = r.Last()+1, KeyAnchor(encoded), t.recordBytes+len(encoded)
	return inflated, nil
}

func (t *KeyTable) addBatch(r *Record, scratch *[]byte) (inflated int, err error) {
	h, err := batch.ParseHeader(r.Value)
	if err != nil {
		return 0, err
	}
	body := r.Value[batch.HeaderLen+h.TagsLen:]
	if h.Codec != batch.None {
		if body, err = batch.Inflate(r.Value, scratch); err != nil {
			return 0, err
		}
		inflated = len(body)
	}
	var m batch.Message
	var n int
	before, index := len(t.entries), -1
	for range h.Count {
		if n, index = batch.NextAt(body, &h, &m, index); n == 0 {
			t.entries = t.entries[:before]
			return 0, errors.New("the batch has a malformed message")
		}
		seq := r.Sequence + Sequence(index)
		if body = body[n:]; len(m.Key) > 0 {
			t.add(HashKey(m.Key), seq)
		}
		if len(m.Headers) == 0 {
			continue
		}
		if id := m.Headers.Get(batch.IDHeader); id != nil {
			t.add(HashID(id), seq)
		}
	}
	return inflated, nil
}

func (t *KeyTable) add(hash uint64, seq Sequence) {
	if n := len(t.entries); n == cap(t.entries) { // append would grow a large table in small steps
		t.entries = append(make([]uint64, 0, max(2*n, 16)), t.entries...)
	}
	t.entries = append(t.entries, hash&^sequenceDeltaMask|uint64(seq-t.First))
}

// Find appends the sequences at or after from that may have the hash, in order, until dst has limit elements.
func (t *KeyTable) Find(dst []Sequence, hash uint64, from Sequence, limit int) []Sequence {
	for _, e := range t.entries {
		if (e^hash)>>sequenceDeltaBits == 0 {
			if dst = t.appendIfInRange(dst, e, from); len(dst) >= limit {
				break
			}
		}
	}
	return dst
}

func (s *KeySpan) appendIfInRange(dst []Sequence, entry uint64, from Sequence) []Sequence {
	if seq := s.First + Sequence(entry&sequenceDeltaMask); seq >= from && seq < s.Next {
		return append(dst, seq)
	}
	return dst
}

// KeyRun is the header of a run.
type KeyRun struct {
	KeySpan
	Stream  StreamID
	Entries int
	// Previous and Sum are the checksums of the previous run's header and of this one.
	Previous, Sum uint64
	// Offset is where the run begins in its file.
	Offset int64
}

func (r *KeyRun) bucketBits() int { return bits.Len(uint(max(r.Entries-1, 0) / maxAvgBucketEntries)) }

// Buckets returns the number of buckets.
func (r *KeyRun) Buckets() int { return 1 << r.bucketBits() }

// BucketOf returns the bucket of a hash.
func (r *KeyRun) BucketOf(hash uint64) int { return int(hash >> (64 - r.bucketBits())) }

// SlotOffset returns where a bucket's slot of the directory lies in the file.
func (r *KeyRun) SlotOffset(bucket int) int64 {
	return r.Offset + KeyRunHeaderLen + int64(bucket)*KeySlotLen
}

// End returns the offset at which the run ends.
func (r *KeyRun) End() int64 { return r.SlotOffset(r.Buckets()) + int64(r.Entries)*KeyEntryLen }

// KeyChainStart returns the empty run that precedes the first one of a segment.
func KeyChainStart(id StreamID, base Sequence) KeyRun {
	return KeyRun{Stream: id, KeySpan: KeySpan{First: base, Next: base}, Offset: -(KeyRunHeaderLen + KeySlotLen)}
}

// Follow returns the run that t becomes when it is written after r. Put sets its Sum.
func (r *KeyRun) Follow(t *KeyTable) KeyRun {
	return KeyRun{KeySpan: t.KeySpan, Stream: r.Stream, Entries: len(t.entries), Previous: r.Sum, Offset: r.End()}
}

// Put encodes t, from which r was made, into the first r.End() - r.Offset bytes of dst.
func (r *KeyRun) Put(dst []byte, t *KeyTable) {
	be := binary.BigEndian
	copy(dst, KeyIndexMagic)
	dst[4], dst[5] = KeyIndexVersion, byte(r.bucketBits())
	be.PutUint16(dst[6:], r.Stream.Topic)
	be.PutUint32(dst[8:], uint32(r.Stream.Partition)<<16)
	be.PutUint32(dst[12:], uint32(r.Entries))
	for i, v := range [...]uint64{uint64(r.First), uint64(r.Next), r.FirstMs, r.Anchor, r.Previous} {
		be.PutUint64(dst[16+8*i:], v)
	}
	r.Sum = xxhash.Sum64(dst[:56])
	be.PutUint64(dst[56:], r.Sum)

	// One pass of a counting sort, which keeps the order of sequences within a bucket.
	directory, shift := dst[KeyRunHeaderLen:], 64-r.bucketBits()
	entries := directory[r.Buckets()*KeySlotLen:]
	starts := make([]uint32, r.Buckets()+1)
	for _, e := range t.entries {
		starts[e>>shift+1]++
	}
	for b := range r.Buckets() {
		starts[b+1] += starts[b]
	}
	next := slices.Clone(starts)
	for _, e := range t.entries {
		be.PutUint64(entries[next[e>>shift]*KeyEntryLen:], e)
		next[e>>shift]++
	}
	for b := range r.Buckets() {
		slot := directory[b*KeySlotLen:]
		be.PutUint32(slot, starts[b])
		be.PutUint32(slot[4:], starts[b+1]-starts[b])
		be.PutUint64(slot[8:], r.bucketSum(b, entries[starts[b]*KeyEntryLen:starts[b+1]*KeyEntryLen]))
	}
}

func (r *KeyRun) bucketSum(bucket int, entries []byte) uint64 {
	var d xxhash.Digest
	d.ResetWithSeed(r.Sum + uint64(bucket))
	_, _ = d.Write(entries) // never fails
	return d.Sum64()
}

// DecodeKeyRun reads the header at the start of b, which lies at offset in its file.
func DecodeKeyRun(b []byte, offset int64) (KeyRun, error) {
	be := binary.BigEndian
	corrupt := func(cause error) (KeyRun, error) { return KeyRun{}, &CorruptionError{Offset: offset, Cause: cause} }
	if len(b) < KeyRunHeaderLen {
		return corrupt(ErrHeaderShort)
	}
	r := KeyRun{
		KeySpan: KeySpan{Sequence(be.Uint64(b[16:])), Sequence(be.Uint64(b[24:])), be.Uint64(b[32:]), be.Uint64(b[40:])},
		Stream:  StreamID{Kind: Messages, Topic: be.Uint16(b[6:]), Partition: be.Uint16(b[8:])},
		Entries: int(min(be.Uint32(b[12:]), maxKeyEntries+1)), Previous: be.Uint64(b[48:]), Sum: be.Uint64(b[56:]), Offset: offset,
	}
	switch sum := xxhash.Sum64(b[:56]); {
	case string(b[:4]) != KeyIndexMagic:
		return corrupt(ErrMagic)
	case sum != r.Sum:
		return corrupt(&ChecksumError{Want: r.Sum, Got: sum})
	case b[4] != KeyIndexVersion:
		return KeyRun{}, &VersionError{Version: b[4], Supported: KeyIndexVersion, Intact: true}
	case r.Entries > maxKeyEntries, int(b[5]) != r.bucketBits(), be.Uint16(b[10:]) != 0, r.First >= r.Next:
		return corrupt(errKeyRunHeader)
	}
	return r, nil
}

// CheckAfter returns an error unless r continues the chain that ends with previous and lies within a file of size
// bytes.
func (r *KeyRun) CheckAfter(previous *KeyRun, size int64) error {
	switch {
	case r.Stream != previous.Stream || r.First != previous.Next || r.Previous != previous.Sum:
		return &CorruptionError{Offset: r.Offset, Cause: errKeyRunChain}
	case r.End() > size:
		return &CorruptionError{Offset: r.Offset, Cause: errors.New("the key index run is truncated")}
	}
	return nil
}

// KeyBucket locates the entries of a bucket.
type KeyBucket struct {
	Number int
	Offset int64
	Length int // in bytes
	sum    uint64
}

// DecodeSlot reads a bucket's slot of the directory.
func (r *KeyRun) DecodeSlot(bucket int, slot []byte) (KeyBucket, error) {
	if len(slot) >= KeySlotLen {
		start, count := int64(binary.BigEndian.Uint32(slot)), int64(binary.BigEndian.Uint32(slot[4:]))
		if start+count <= int64(r.Entries) {
			return KeyBucket{bucket, r.SlotOffset(r.Buckets()) + start*KeyEntryLen, int(count * KeyEntryLen), binary.BigEndian.Uint64(slot[8:])}, nil
		}
	}
	return KeyBucket{}, &CorruptionError{Offset: r.SlotOffset(bucket), Cause: errBucketOutsideRun}
}

// Verify checks the entries that were read for a bucket.
func (r *KeyRun) Verify(b KeyBucket, entries []byte) error {
	if got := r.bucketSum(b.Number, entries); got != b.sum {
		return &CorruptionError{Offset: b.Offset, Cause: &ChecksumError{Want: b.sum, Got: got}}
	}
	return nil
}

// Find is KeyTable.Find for the verified entries of the hash's bucket.
func (r *KeyRun) Find(dst []Sequence, entries []byte, hash uint64, from Sequence, limit int) []Sequence {
	for ; len(entries) >= KeyEntryLen && len(dst) < limit; entries = entries[KeyEntryLen:] {
		if e := binary.BigEndian.Uint64(entries); (e^hash)>>sequenceDeltaBits == 0 {
			dst = r.appendIfInRange(dst, e, from)
		}
	}
	return dst
}

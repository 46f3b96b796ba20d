package inspect

import (
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// KeyRunFound is one hash table ("run") of a key index (MMKX) whose header is intact. If one of its buckets is damaged,
// a Damage follows.
type KeyRunFound struct {
	// Offset and Length locate it in the file, in bytes.
	Offset, Length int64
	Stream         format.StreamID
	// First and Last are the sequences that it covers, and FirstMs is the first one's timestamp.
	First, Last      format.Sequence
	FirstMs          uint64
	Entries, Buckets int
}

func (*KeyRunFound) finding() {}

// inspectKeyIndex inspects a key index (MMKX).
func (in *inspector) inspectKeyIndex() error {
	var previous format.KeyRun
	for off := int64(0); off < in.size; off = previous.End() {
		b, err := in.readAt(off, format.KeyRunHeaderLen)
		if err != nil {
			return err
		}
		r, err := format.DecodeKeyRun(b, off)
		if err == nil && off == 0 {
			previous = format.KeyChainStart(r.Stream, r.First)
		}
		if err == nil {
			err = r.CheckAfter(&previous, in.size)
		}
		if err != nil {
			return in.reportDamage(0, in.size-off, err)
		}
		if err := in.inspectKeyRun(&r); err != nil {
			return err
		}
		previous = r
	}
	return nil
}

// inspectKeyRun reports a run and verifies its buckets, up to the first that is damaged.
func (in *inspector) inspectKeyRun(r *format.KeyRun) error {
	length := r.End() - r.Offset
	err := in.visit(&KeyRunFound{r.Offset, length, r.Stream, r.First, r.Next - 1, r.FirstMs, r.Entries, r.Buckets()})
	if err == nil && r.Offset == 0 {
		err = in.checkPathMatches(r.Stream, r.First, format.KeyIndexSuffix)
	}
	if err != nil {
		return err
	}
	b, err := in.readAt(r.Offset, int(length))
	if err != nil {
		return err
	}
	if int64(len(b)) < length { // a running broker has truncated the file
		return in.reportDamage(r.Offset, length, format.ErrShort)
	}
	for number := range r.Buckets() {
		bucket, err := r.DecodeSlot(number, b[r.SlotOffset(number)-r.Offset:])
		if err == nil {
			err = r.Verify(bucket, b[bucket.Offset-r.Offset:][:bucket.Length])
		}
		if err != nil {
			return in.reportDamage(0, 0, err)
		}
	}
	return nil
}

package journal

import (
	"encoding/binary"
	"errors"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// These constants define the layout of a round and its entries. The documentation of package wal has a diagram.
const (
	roundMarker    = 0x4D52_4E44 // "MRND"
	RoundHeaderLen = 80
	entryHeaderLen = 24

	roundTypeData  = 1
	roundTypeStart = 2
	roundTypeSplit = 3

	// Offsets in a round's header.
	offRoundMarker     = 0
	offRoundType       = 4
	offRoundJournal    = 6
	offRoundLen        = 8
	offRoundEntryCount = 12
	offRoundNumber     = 16
	offRoundSum        = 24
	offRoundPrevSum    = 32
	offRoundNonce      = 40
	offRoundEpoch      = 48
	offRoundReserved   = 52
	offRoundFlushed    = 56
	offRoundCommitted  = 64
	offRoundHeadSum    = 72
)

// RoundSeal holds the fields of a round's header that do not follow from its entries.
type RoundSeal struct {
	Journal            int
	Number             format.RoundNumber
	Epoch              format.Epoch
	Start              bool
	Nonce, Prev        uint64
	Flushed, Committed format.RoundNumber
	// Key is the key of the file that the round goes to.
	Key uint64
}

// beginEncoding reserves the space for the header at the start of buf.
func (r *Round) beginEncoding() { r.encodedBytes = RoundHeaderLen }

// extendsLastEntry reports whether the record of stream s at seq can join the round's last entry.
func (r *Round) extendsLastEntry(s format.StreamID, seq format.Sequence) bool {
	if len(r.Entries) == 0 {
		return false
	}
	e := &r.Entries[len(r.Entries)-1]
	return e.Stream == s && e.Last()+1 == seq && e.Count < format.MaxEntryCount
}

// append encodes one record. The caller has made sure that buf has space for it and, unless it extends the last entry,
// for an entry header.
func (r *Round) append(s format.StreamID, rec *format.Record) {
	r.appendEncodedBy(format.PutRecord, s, rec)
}

// recordEncoder is format.PutRecord or format.PutVerifiedBatch.
type recordEncoder func(dst []byte, rec *format.Record) int

func (r *Round) appendEncodedBy(put recordEncoder, s format.StreamID, rec *format.Record) {
	headerLen := entryHeaderLen
	if r.extendsLastEntry(s, rec.Sequence) {
		headerLen = 0
	}
	space, off := r.spaceFor(s, headerLen)
	n := put(space, rec)
	r.markUsed(s, headerLen, n)
	if headerLen > 0 {
		r.Entries = append(r.Entries, format.Entry{Stream: s, First: rec.Sequence, Off: uint32(off)})
	}
	e := &r.Entries[len(r.Entries)-1]
	e.Count += uint32(rec.Count())
	e.Len += uint32(n)
	r.recordCount += recordsIn(rec)
}

// recordsIn returns what rec adds to Round.Records.
func recordsIn(rec *format.Record) int {
	if rec.IsGap() {
		return 1
	}
	return rec.Count()
}

// seal writes the headers and the padding. The round is immutable from here on.
func (r *Round) seal(s RoundSeal) {
	r.Number, r.Epoch, r.Start, r.Flushed, r.Committed = s.Number, s.Epoch, s.Start, s.Flushed, s.Committed
	r.prevSum = s.Prev
	r.paddedBytes = format.BlockAlign(r.encodedBytes)
	r.putEntryHeaders()
	clear(r.buf[r.bufferedBytes():format.BlockAlign(r.bufferedBytes())])

	h, kind := r.buf[:r.encodedBytes], byte(roundTypeData)
	switch {
	case s.Start:
		kind = roundTypeStart
	case r.isSplit():
		h, kind = r.encodeStub(), roundTypeSplit
	}
	binary.BigEndian.PutUint32(h[offRoundMarker:], roundMarker)
	h[offRoundType], h[offRoundType+1] = kind, 0
	binary.BigEndian.PutUint16(h[offRoundJournal:], uint16(s.Journal))
	binary.BigEndian.PutUint32(h[offRoundLen:], uint32(len(h)))
	binary.BigEndian.PutUint32(h[offRoundEntryCount:], uint32(len(r.Entries)))
	binary.BigEndian.PutUint64(h[offRoundNumber:], uint64(s.Number))
	binary.BigEndian.PutUint64(h[offRoundPrevSum:], s.Prev)
	binary.BigEndian.PutUint64(h[offRoundNonce:], s.Nonce)
	binary.BigEndian.PutUint32(h[offRoundEpoch:], uint32(s.Epoch))
	binary.BigEndian.PutUint32(h[offRoundReserved:], 0)
	binary.BigEndian.PutUint64(h[offRoundFlushed:], uint64(s.Flushed))
	binary.BigEndian.PutUint64(h[offRoundCommitted:], uint64(s.Committed))
	binary.BigEndian.PutUint64(h[offRoundHeadSum:], roundHeadChecksum(h, s.Key))
	r.sum = roundChecksum(h, s.Key)
	binary.BigEndian.PutUint64(h[offRoundSum:], r.sum)
}

// roundChecksum computes the checksum of an encoded round, with the file's key in the checksum field. Producers do not
// know the key, so they cannot craft a message that recovery would take for a round. The key is left in the field.
func roundChecksum(b []byte, key uint64) uint64 {
	binary.BigEndian.PutUint64(b[offRoundSum:], key)
	return xxhash.Sum64(b)
}

// roundHeadChecksum computes the checksum of a round's header alone, with the file's key in place of the round's
// checksum. It lets a scan reject a false header without reading as many bytes as that header claims.
func roundHeadChecksum(b []byte, key uint64) uint64 {
	var h [offRoundHeadSum]byte
	copy(h[:], b)
	binary.BigEndian.PutUint64(h[offRoundSum:], key)
	return xxhash.Sum64(h[:])
}

func putEntry(b []byte, e *format.Entry) {
	b[0], b[1] = byte(e.Stream.Kind), 0
	binary.BigEndian.PutUint16(b[2:], e.Stream.Topic)
	binary.BigEndian.PutUint16(b[4:], e.Stream.Partition)
	binary.BigEndian.PutUint16(b[6:], 0)
	binary.BigEndian.PutUint32(b[8:], e.Count)
	binary.BigEndian.PutUint32(b[12:], e.Len)
	binary.BigEndian.PutUint64(b[16:], uint64(e.First))
}

// Reasons why bytes are not a valid round.
var (
	ErrRoundMarker       = errors.New("no round starts here")
	errRoundHeader       = errors.New("the round's header contradicts itself")
	errRoundLength       = errors.New("the round's length is out of range")
	errRoundWrongJournal = errors.New("the round belongs to another journal")
	errRoundEntries      = errors.New("the round's entries contradict its header")
	errRoundTruncated    = errors.New("the file ends inside the round")
)

// RoundHeader is a round's decoded header. Having one does not mean that the round's payload has been verified.
type RoundHeader struct {
	Start, Split       bool
	Size, Entries      int
	Number             format.RoundNumber
	Sum, Prev, Nonce   uint64
	Epoch              format.Epoch
	Flushed, Committed format.RoundNumber
}

// PeekRoundHeader reads the header at the start of b, which has at least RoundHeaderLen bytes and comes from a file
// with this key, and checks everything but the payload.
func PeekRoundHeader(b []byte, journal int, key uint64) (RoundHeader, error) {
	if binary.BigEndian.Uint32(b[offRoundMarker:]) != roundMarker {
		return RoundHeader{}, ErrRoundMarker
	}
	if want, got := binary.BigEndian.Uint64(b[offRoundHeadSum:]), roundHeadChecksum(b, key); want != got {
		return RoundHeader{}, &format.ChecksumError{Want: want, Got: got}
	}
	h := RoundHeader{
		Start:     b[offRoundType] == roundTypeStart,
		Split:     b[offRoundType] == roundTypeSplit,
		Size:      int(binary.BigEndian.Uint32(b[offRoundLen:])),
		Entries:   int(binary.BigEndian.Uint32(b[offRoundEntryCount:])),
		Number:    format.RoundNumber(binary.BigEndian.Uint64(b[offRoundNumber:])),
		Sum:       binary.BigEndian.Uint64(b[offRoundSum:]),
		Prev:      binary.BigEndian.Uint64(b[offRoundPrevSum:]),
		Nonce:     binary.BigEndian.Uint64(b[offRoundNonce:]),
		Epoch:     format.Epoch(binary.BigEndian.Uint32(b[offRoundEpoch:])),
		Flushed:   format.RoundNumber(binary.BigEndian.Uint64(b[offRoundFlushed:])),
		Committed: format.RoundNumber(binary.BigEndian.Uint64(b[offRoundCommitted:])),
	}
	minEntryLen := entryHeaderLen + format.RecordHeaderLen
	if h.Split {
		minEntryLen = entryHeaderLen + runLocationLen
	}
	switch {
	case int(binary.BigEndian.Uint16(b[offRoundJournal:])) != journal:
		return h, errRoundWrongJournal
	case h.Size < RoundHeaderLen || h.Size > maxRoundLen:
		return h, errRoundLength
	case b[offRoundType] != roundTypeData && !h.Start && !h.Split, b[offRoundType+1] != 0,
		binary.BigEndian.Uint32(b[offRoundReserved:]) != 0,
		h.Number == 0, h.Epoch == 0, h.Flushed >= h.Number, h.Committed >= h.Number,
		h.Start && h.Entries != 0, h.Entries > (h.Size-RoundHeaderLen)/minEntryLen:
		return h, errRoundHeader
	}
	return h, nil
}

// verifyRound checks the checksum of the whole round b, whose header is h.
func verifyRound(b []byte, h *RoundHeader, key uint64) error {
	got := roundChecksum(b[:h.Size], key)
	binary.BigEndian.PutUint64(b[offRoundSum:], h.Sum)
	if got != h.Sum {
		return &format.ChecksumError{Want: h.Sum, Got: got}
	}
	return nil
}

// load fills in r from its header h and from r.buf, which holds the verified and padded round.
func (r *Round) load(h *RoundHeader) error {
	r.Number, r.Epoch, r.Start, r.Flushed, r.Committed = h.Number, h.Epoch, h.Start, h.Flushed, h.Committed
	r.prevSum, r.sum, r.encodedBytes, r.paddedBytes = h.Prev, h.Sum, h.Size, format.BlockAlign(h.Size)
	if err := r.loadEntries(); err != nil {
		return err
	}
	if len(r.Entries) != h.Entries {
		return errRoundEntries
	}
	return nil
}

// loadEntries decodes the entries in r.buf[:r.encodedBytes].
func (r *Round) loadEntries() error {
	for off := RoundHeaderLen; off < r.encodedBytes; {
		e, err := r.peekEntry(r.buf[off:r.encodedBytes])
		if err != nil {
			return err
		}
		e.Off = uint32(off + entryHeaderLen)
		if err := r.verifyAndAdd(e); err != nil {
			return err
		}
		off += entryHeaderLen + int(e.Len)
	}
	return nil
}

// peekEntry decodes the header of the round's next entry from b, and checks that b holds its records.
func (r *Round) peekEntry(b []byte) (format.Entry, error) {
	if len(b) < entryHeaderLen {
		return format.Entry{}, errRoundEntries
	}
	if r.hasPosition {
		return format.Entry{}, errPositionNotLast
	}
	e, err := decodeEntry(b)
	if err == nil && int64(e.Len) > int64(len(b)-entryHeaderLen) {
		err = errRoundEntries
	}
	return e, err
}

// verifyAndAdd adds an entry whose records are already in the round's memory. It verifies every record, so that later
// readers can use PeekRecord.
func (r *Round) verifyAndAdd(e format.Entry) error {
	records, err := checkEntry(r.Data(&e), &e)
	if err != nil {
		return err
	}
	r.Entries = append(r.Entries, e)
	if e.Stream.Kind == format.Replica {
		return r.loadPosition(&e)
	}
	r.recordCount += records
	return nil
}

// validStream reports whether s is a well-formed stream id.
func validStream(s format.StreamID) bool {
	switch s.Kind {
	case format.Messages:
		return true
	case format.Ledger, format.Metadata, format.Replica:
		return s.Topic == 0 && s.Partition == 0
	default:
		return false
	}
}

func decodeEntry(b []byte) (format.Entry, error) {
	e := format.Entry{
		Stream: format.StreamID{
			Kind:      format.StreamKind(b[0]),
			Topic:     binary.BigEndian.Uint16(b[2:]),
			Partition: binary.BigEndian.Uint16(b[4:]),
		},
		Count: binary.BigEndian.Uint32(b[8:]),
		Len:   binary.BigEndian.Uint32(b[12:]),
		First: format.Sequence(binary.BigEndian.Uint64(b[16:])),
	}
	switch {
	case !validStream(e.Stream), b[1] != 0 || b[6] != 0 || b[7] != 0, e.Count == 0,
		e.First == 0 && e.Stream.Kind != format.Replica:
		return e, errRoundEntries
	}
	return e, nil
}

// checkEntry verifies that an entry's records decode, cover exactly its sequences without gaps, and fill its length.
// It returns what they add to Round.Records.
func checkEntry(b []byte, e *format.Entry) (records int, _ error) {
	var rec format.Record
	next := e.First
	for next-e.First < format.Sequence(e.Count) {
		n, err := format.DecodeRecord(b, &rec)
		if err != nil {
			return 0, err
		}
		if rec.Sequence != next ||
			(rec.Flags&(format.FlagBatch|format.FlagGap) != 0 && e.Stream.Kind != format.Messages) {
			return 0, errRoundEntries
		}
		b, next = b[n:], rec.Last()+1
		records += recordsIn(&rec)
	}
	if len(b) != 0 || next != e.Last()+1 {
		return 0, errRoundEntries
	}
	return records, nil
}

// DecodeRound verifies and decodes the round in b, whose header is h. The round borrows b and is not reference-counted.
// It lacks the entries whose records lie in run files, which are returned as runs.
func DecodeRound(b []byte, h *RoundHeader, key uint64) (*Round, []Run, error) {
	if len(b) < h.Size {
		return nil, nil, errRoundTruncated
	}
	if err := verifyRound(b, h, key); err != nil {
		return nil, nil, err
	}
	if h.Split {
		return decodeStub(b, h)
	}
	r := &Round{buf: b}
	return r, nil, r.load(h)
}

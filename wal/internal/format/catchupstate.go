package format

import "encoding/binary"

// The progress of a catch-up (MMCUP, catchup.mmcup in the journal's directory) is a slot file; see slotfile.go. It
// exists while a log is being copied from another node:
//
//	 0  "MMCUP"                              40  u32 epoch of the target, u32 0
//	 5  u8 format version 1                  48  u64 index of the target
//	 6  u8 flags: 1 metadata, 2 cursors,     56  u64 begun, Unix milliseconds
//	    4 producer windows installed; u8 0   64  u32 streams to fill
//	 8  u64 generation                       68  u32 streams filled
//	16  u16 leader; u16 0                    72  u64 records taken
//	20  u32 leader epoch                     80  u64 their bytes
//	24  u32 epoch of the log's end before    88  32 zero bytes
//	28  u32 0                               120  u64 checksum
//	32  u64 index of the log's end before
const (
	CatchupFile = "catchup.mmcup"

	catchupFlagMetadata        = 1 << 0
	catchupFlagCursors         = 1 << 1
	catchupFlagProducerWindows = 1 << 2
)

var CatchupFormat = StateFormat{Magic: "MMCUP", Version: 1}

// CatchupState is the progress of one log's catch-up. An interrupted catch-up resumes from what the files hold, and
// must not end before Target. The other fields are informational.
type CatchupState struct {
	// Leader is the node that sends the records, and Epoch is the epoch that it leads.
	Leader uint16
	Epoch  Epoch
	// From is where the log ended before the catch-up, and Target is where it continues afterwards.
	From, Target LogPoint
	// BegunMs is when the catch-up began, in Unix milliseconds.
	BegunMs uint64
	// Streams is the number of streams to copy, and StreamsDone the number finished.
	Streams, StreamsDone uint32
	// Records and Bytes count what has been received so far.
	Records, Bytes uint64
	// Metadata, Cursors and Windows say which snapshots were installed. Windows is the deduplication snapshot.
	Metadata, Cursors, Windows bool
}

// EncodeCatchupState encodes s into the used part of a slot. StateFormat.Seal completes the slot.
func EncodeCatchupState(s CatchupState, b *[StateUsed]byte) {
	*b = [StateUsed]byte{}
	for _, f := range [...]struct {
		set bool
		bit byte
	}{{s.Metadata, catchupFlagMetadata}, {s.Cursors, catchupFlagCursors}, {s.Windows, catchupFlagProducerWindows}} {
		if f.set {
			b[6] |= f.bit
		}
	}
	binary.BigEndian.PutUint16(b[16:], s.Leader)
	binary.BigEndian.PutUint32(b[20:], uint32(s.Epoch))
	binary.BigEndian.PutUint32(b[24:], uint32(s.From.Epoch))
	binary.BigEndian.PutUint64(b[32:], uint64(s.From.Index))
	binary.BigEndian.PutUint32(b[40:], uint32(s.Target.Epoch))
	binary.BigEndian.PutUint64(b[48:], uint64(s.Target.Index))
	binary.BigEndian.PutUint64(b[56:], s.BegunMs)
	binary.BigEndian.PutUint32(b[64:], s.Streams)
	binary.BigEndian.PutUint32(b[68:], s.StreamsDone)
	binary.BigEndian.PutUint64(b[72:], s.Records)
	binary.BigEndian.PutUint64(b[80:], s.Bytes)
}

// DecodeCatchupState reads the state from a whole slot.
func DecodeCatchupState(b []byte) (s CatchupState, err error) {
	u32 := func(off int) uint32 { return binary.BigEndian.Uint32(b[off:]) }
	u64 := func(off int) uint64 { return binary.BigEndian.Uint64(b[off:]) }
	s = CatchupState{
		Leader: binary.BigEndian.Uint16(b[16:]), Epoch: Epoch(u32(20)),
		From:    LogPoint{Epoch: Epoch(u32(24)), Index: LogIndex(u64(32))},
		Target:  LogPoint{Epoch: Epoch(u32(40)), Index: LogIndex(u64(48))},
		BegunMs: u64(56), Streams: u32(64), StreamsDone: u32(68), Records: u64(72), Bytes: u64(80),
		Metadata: b[6]&catchupFlagMetadata != 0, Cursors: b[6]&catchupFlagCursors != 0, Windows: b[6]&catchupFlagProducerWindows != 0,
	}
	if b[6]&^(catchupFlagMetadata|catchupFlagCursors|catchupFlagProducerWindows) != 0 || b[7] != 0 || b[18] != 0 || b[19] != 0 || u32(28) != 0 ||
		u32(44) != 0 || !AllZero(b[88:StateSumOffset]) {
		return s, &CorruptionError{Cause: errImpossibleState}
	}
	return s, nil
}

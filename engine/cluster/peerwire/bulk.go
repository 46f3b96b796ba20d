package peerwire

import (
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

const (
	// MaxPositions is how many streams one CATCHUP frame can list. A node with more streams sends several frames, and
	// sets More in all but the last.
	MaxPositions = 1 << 16
	// MaxReason is the maximum length in bytes of the text of a FETCH_END or CATCHUP_CANCEL. Longer text is truncated.
	MaxReason = 512

	encodedPositionLen = 16
	// MaxBeginnings is how many partitions one TRIMMED frame can list. Their entries take 768 KiB, far below MaxBody.
	MaxBeginnings            = 1 << 16
	encodedPartitionStartLen = 2 + 2 + 8
)

// Transfer identifies a FETCH or CATCHUP request and all responses to it. The requester chooses an ID that it has not
// used since it started.
type Transfer struct {
	Log uint16
	ID  uint32
}

// Stream is the wire form of a wal.StreamID.
type Stream struct {
	Kind             uint8
	Topic, Partition uint16
}

// Position names a stream, such as a partition, and the sequence that follows its last record.
type Position struct {
	Stream Stream
	Next   uint64
}

// BulkFrame is a frame on the bulk lane, the connection for long transfers. If HasPayload is true for its kind, the
// payload is passed separately.
type BulkFrame interface {
	// Kind returns the frame's kind.
	Kind() Kind
	// Of returns the transfer that the frame belongs to.
	Of() Transfer
	// AppendBody appends the body without the payload.
	AppendBody(b []byte) []byte

	decode(r *bodyReader)
}

// Fetch asks for the rounds of a log after the index After, up to and including UpTo. A node that has won an election
// sends it to complete its log; see replica.FetchLog.
type Fetch struct {
	Transfer
	After replica.Index
	UpTo  replica.Point
}

// Fetched carries one of the rounds that FETCH asked for. The rounds are sent in order, and the payload is encoded as
// in APPEND.
type Fetched struct {
	Transfer
	Prev, Point replica.Point
	Commit      replica.Index // of the node that sends it
}

// FetchEnd ends the response to FETCH: all rounds were sent if OK, else Reason says why not.
type FetchEnd struct {
	Transfer
	OK     bool
	Reason string
}

// Catchup requests the records that the requester lacks in one log, followed by snapshots of that log's state.
// Positions says where the requester's copy of each stream ends.
type Catchup struct {
	Transfer
	// Repair says that the requester accepts fragments of corrupt records; see FragmentStream.
	Repair bool
	// More says that another CATCHUP of the same transfer names further streams.
	More      bool
	Positions []Position
}

// Part is the header of each frame in a response to CATCHUP. Number counts the transfer's frames from 1. If a number is
// missing because a connection broke, the receiver repeats its request.
type Part struct {
	Transfer
	Number uint32
}

// NumberedPart is a BulkFrame that begins with a Part.
type NumberedPart interface {
	BulkFrame
	// PartNumber returns the part's number.
	PartNumber() uint32
}

// Records carries consecutive committed records of one stream. Its payload has them encoded as in a segment.
type Records struct {
	Part
	Stream Stream
	First  uint64
	Count  uint32
}

// FragmentStream is the Stream.Kind of a Records frame that carries the intact parts of one corrupt record. The payload
// is a wal.Fragment, First is the record's sequence, and Count is 1. Such a frame is sent only if Catchup.Repair is
// set.
const FragmentStream = 0x80

// Skip tells the receiver of a catch-up to continue a stream at the sequence Next, because the sender has no earlier
// records of it.
type Skip struct {
	Part
	Stream Stream
	Next   uint64
}

// The values of Snapshot.What, which says what a snapshot holds. SnapshotWindows is the producers' deduplication state.
const (
	SnapshotMetadata = 1
	SnapshotCursors  = 2
	SnapshotWindows  = 3
	// SnapshotIncarnations marks the table of topic incarnations. If any topic id has been reused, that table is the
	// first frame of a transfer. It always fits in one frame.
	SnapshotIncarnations = 4
)

// Snapshot carries one piece of a snapshot of Total bytes. Its payload begins at Offset.
type Snapshot struct {
	Part
	What          uint8
	Epoch         replica.Epoch
	Position      uint64 // the last sequence that it covers; a log index for SnapshotWindows
	Offset, Total uint64
}

// CatchupDone ends a complete transfer. The receiver then has the log up to Point, and can join live replication.
type CatchupDone struct {
	Part
	Point  replica.Point
	Commit replica.Index
}

// CatchupAck says how many bytes of payload of the transfer are durable at its receiver.
type CatchupAck struct {
	Transfer
	Bytes uint64
}

// CatchupCancel ends a transfer early. Only the node that serves the transfer may send it. If requesters could send it
// too, its ID would be ambiguous, because two nodes may use the same ID in requests to each other. A requester abandons
// a transfer by sending a new request or closing the connection.
type CatchupCancel struct {
	Transfer
	Reason string
}

// Behind reports that the sender no longer has a log's rounds up to Base in memory. A receiver that lacks Base needs a
// catch-up. Committed is a committed round at or after Base. When a leader sends Behind unasked, ID is 0. Any node may
// also send it in response to FETCH, with the ID of that request.
type Behind struct {
	Transfer
	Epoch           replica.Epoch // of the leader, or the one that the node has promised
	Base, Committed replica.Point
}

// Trimmed tells a follower whose disk is nearly full where each partition now begins, so that it can delete older
// segments. The replicated log has the same information, but only after messages that the follower has no space to
// store. Log and ID are 0.
type Trimmed struct {
	Transfer
	Epoch replica.Epoch // of the leader
	Parts []Beginning
}

// Beginning is the first sequence of a partition.
type Beginning struct {
	Topic, Partition uint16
	First            uint64
}

// Kind implements BulkFrame.
func (*Fetch) Kind() Kind         { return KindFetch }
func (*Fetched) Kind() Kind       { return KindFetched }
func (*FetchEnd) Kind() Kind      { return KindFetchEnd }
func (*Catchup) Kind() Kind       { return KindCatchup }
func (*Records) Kind() Kind       { return KindRecords }
func (*Skip) Kind() Kind          { return KindSkip }
func (*Snapshot) Kind() Kind      { return KindSnapshot }
func (*CatchupDone) Kind() Kind   { return KindCatchupDone }
func (*CatchupAck) Kind() Kind    { return KindCatchupAck }
func (*CatchupCancel) Kind() Kind { return KindCatchupCancel }
func (*Behind) Kind() Kind        { return KindBehind }
func (*Trimmed) Kind() Kind       { return KindTrimmed }

// Of implements BulkFrame.
func (t Transfer) Of() Transfer { return t }

// HasPayload reports whether frames of kind k have a payload. The payload may be empty only in a probe (see Append) and
// in the frame of an empty snapshot.
func HasPayload(k Kind) bool {
	return k == KindAppend || k == KindFetched || k == KindRecords || k == KindSnapshot
}

// DecodeBulk decodes the body of a frame of the bulk lane and returns the payload after it, nil for kinds without one.
// The payload aliases b; the frame doesn't.
func DecodeBulk(k Kind, b []byte) (f BulkFrame, payload []byte, err error) {
	switch k {
	case KindFetch:
		f = new(Fetch)
	case KindFetched:
		f = new(Fetched)
	case KindFetchEnd:
		f = new(FetchEnd)
	case KindCatchup:
		f = new(Catchup)
	case KindRecords:
		f = new(Records)
	case KindSkip:
		f = new(Skip)
	case KindSnapshot:
		f = new(Snapshot)
	case KindCatchupDone:
		f = new(CatchupDone)
	case KindCatchupAck:
		f = new(CatchupAck)
	case KindCatchupCancel:
		f = new(CatchupCancel)
	case KindBehind:
		f = new(Behind)
	case KindTrimmed:
		f = new(Trimmed)
	default:
		return nil, nil, fmt.Errorf("%w: %v does not belong on the bulk lane", ErrBody, k)
	}
	r := newBodyReader(b)
	f.decode(&r)
	s, snapshot := f.(*Snapshot)
	switch {
	case r.Bad:
		return nil, nil, malformedError(k, "its fields are out of range or it is too short")
	case !HasPayload(k) && len(r.Rest) > 0:
		return nil, nil, malformedError(k, fmt.Sprintf("it has %d trailing bytes", len(r.Rest)))
	case !HasPayload(k):
		return f, nil, nil
	case len(r.Rest) == 0 && !(snapshot && s.Total == 0):
		return nil, nil, malformedError(k, "it has no payload")
	}
	return f, r.Rest, nil
}

func (t Transfer) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, t.Log)
	return binary.BigEndian.AppendUint32(b, t.ID)
}

func (t *Transfer) decode(r *bodyReader) { *t = Transfer{Log: r.U16(), ID: r.U32()} }

// PartNumber implements NumberedPart.
func (p Part) PartNumber() uint32 { return p.Number }

func (p Part) appendTo(b []byte) []byte {
	return binary.BigEndian.AppendUint32(p.Transfer.appendTo(b), p.Number)
}

func (p *Part) decode(r *bodyReader) {
	p.Transfer.decode(r)
	p.Number = r.U32()
	r.Bad = r.Bad || p.Number == 0
}

func appendStream(b []byte, s Stream) []byte {
	b = append(b, s.Kind, 0)
	b = binary.BigEndian.AppendUint16(b, s.Topic)
	return binary.BigEndian.AppendUint16(b, s.Partition)
}

func (r *bodyReader) readStream() Stream {
	kind := r.U8()
	r.skipReserved(1)
	return Stream{Kind: kind, Topic: r.U16(), Partition: r.U16()}
}

func appendReason(b []byte, s string) []byte {
	s = s[:min(len(s), MaxReason)]
	b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
	return append(b, s...)
}

func (r *bodyReader) readReason() string {
	n := int(r.U16())
	r.Bad = r.Bad || n > MaxReason
	return string(r.Take(n))
}

// AppendBody implements BulkFrame.
func (f *Fetch) AppendBody(b []byte) []byte {
	return appendPoint(binary.BigEndian.AppendUint64(f.appendTo(b), uint64(f.After)), f.UpTo)
}

func (f *Fetch) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.After, f.UpTo = replica.Index(r.U64()), r.readPoint()
	r.Bad = r.Bad || f.After >= f.UpTo.Index
}

// AppendBody implements BulkFrame.
func (f *Fetched) AppendBody(b []byte) []byte {
	b = appendPoint(f.appendTo(b), f.Prev)
	return binary.BigEndian.AppendUint64(appendPoint(b, f.Point), uint64(f.Commit))
}

func (f *Fetched) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.Prev, f.Point, f.Commit = r.readPoint(), r.readPoint(), replica.Index(r.U64())
	r.Bad = r.Bad || f.Point.Index != f.Prev.Index+1 || f.Prev.Epoch > f.Point.Epoch
}

// AppendBody implements BulkFrame.
func (f *FetchEnd) AppendBody(b []byte) []byte {
	return appendReason(appendBool(f.appendTo(b), f.OK), f.Reason)
}

func (f *FetchEnd) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.OK, f.Reason = r.readBool(), r.readReason()
}

// AppendBody implements BulkFrame.
func (f *Catchup) AppendBody(b []byte) []byte {
	b = appendBool(appendBool(f.appendTo(b), f.Repair), f.More)
	b = binary.BigEndian.AppendUint32(b, uint32(len(f.Positions)))
	for _, p := range f.Positions {
		b = appendStream(b, p.Stream)
		b = binary.BigEndian.AppendUint16(b, 0)
		b = binary.BigEndian.AppendUint64(b, p.Next)
	}
	return b
}

func (f *Catchup) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.Repair, f.More = r.readBool(), r.readBool()
	n := r.readCount(encodedPositionLen)
	if n > MaxPositions {
		r.Bad = true
		return
	}
	if n > 0 {
		f.Positions = make([]Position, n)
	}
	for i := range f.Positions {
		p := &f.Positions[i]
		p.Stream = r.readStream()
		r.skipReserved(2)
		p.Next = r.U64()
	}
}

// AppendBody implements BulkFrame.
func (f *Records) AppendBody(b []byte) []byte {
	b = appendStream(f.appendTo(b), f.Stream)
	b = binary.BigEndian.AppendUint64(b, f.First)
	return binary.BigEndian.AppendUint32(b, f.Count)
}

func (f *Records) decode(r *bodyReader) {
	f.Part.decode(r)
	f.Stream, f.First, f.Count = r.readStream(), r.U64(), r.U32()
	r.Bad = r.Bad || f.First == 0 || f.Count == 0 || f.First+uint64(f.Count) < f.First
}

// AppendBody implements BulkFrame.
func (f *Skip) AppendBody(b []byte) []byte {
	return binary.BigEndian.AppendUint64(appendStream(f.appendTo(b), f.Stream), f.Next)
}

func (f *Skip) decode(r *bodyReader) {
	f.Part.decode(r)
	f.Stream, f.Next = r.readStream(), r.U64()
}

// AppendBody implements BulkFrame.
func (f *Snapshot) AppendBody(b []byte) []byte {
	b = append(f.appendTo(b), f.What, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(f.Epoch))
	b = binary.BigEndian.AppendUint64(b, f.Position)
	b = binary.BigEndian.AppendUint64(b, f.Offset)
	return binary.BigEndian.AppendUint64(b, f.Total)
}

func (f *Snapshot) decode(r *bodyReader) {
	f.Part.decode(r)
	f.What = r.U8()
	r.skipReserved(1)
	f.Epoch, f.Position, f.Offset, f.Total = replica.Epoch(r.U32()), r.U64(), r.U64(), r.U64()
	r.Bad = r.Bad || f.What < SnapshotMetadata || f.What > SnapshotIncarnations ||
		f.Offset > f.Total || uint64(len(r.Rest)) > f.Total-f.Offset
}

// AppendBody implements BulkFrame.
func (f *CatchupDone) AppendBody(b []byte) []byte {
	return binary.BigEndian.AppendUint64(appendPoint(f.appendTo(b), f.Point), uint64(f.Commit))
}

func (f *CatchupDone) decode(r *bodyReader) {
	f.Part.decode(r)
	f.Point, f.Commit = r.readPoint(), replica.Index(r.U64())
}

// AppendBody implements BulkFrame.
func (f *CatchupAck) AppendBody(b []byte) []byte {
	return binary.BigEndian.AppendUint64(f.appendTo(b), f.Bytes)
}

func (f *CatchupAck) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.Bytes = r.U64()
}

// AppendBody implements BulkFrame.
func (f *CatchupCancel) AppendBody(b []byte) []byte { return appendReason(f.appendTo(b), f.Reason) }

func (f *CatchupCancel) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.Reason = r.readReason()
}

// AppendBody implements BulkFrame.
func (f *Behind) AppendBody(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(f.appendTo(b), uint32(f.Epoch))
	return appendPoint(appendPoint(b, f.Base), f.Committed)
}

func (f *Behind) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.Epoch, f.Base, f.Committed = replica.Epoch(r.U32()), r.readPoint(), r.readPoint()
	r.Bad = r.Bad || f.Epoch == 0 || f.Committed.Index < f.Base.Index
}

// AppendBody implements BulkFrame.
func (f *Trimmed) AppendBody(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(f.appendTo(b), uint32(f.Epoch))
	b = binary.BigEndian.AppendUint32(b, uint32(len(f.Parts)))
	for _, p := range f.Parts {
		b = binary.BigEndian.AppendUint16(b, p.Topic)
		b = binary.BigEndian.AppendUint16(b, p.Partition)
		b = binary.BigEndian.AppendUint64(b, p.First)
	}
	return b
}

func (f *Trimmed) decode(r *bodyReader) {
	f.Transfer.decode(r)
	f.Epoch = replica.Epoch(r.U32())
	n := r.readCount(encodedPartitionStartLen)
	if n == 0 || n > MaxBeginnings || f.Epoch == 0 {
		r.Bad = true
		return
	}
	f.Parts = make([]Beginning, n)
	for i := range f.Parts {
		f.Parts[i] = Beginning{r.U16(), r.U16(), r.U64()}
		r.Bad = r.Bad || f.Parts[i].First == 0
	}
}

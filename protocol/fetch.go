package protocol

// FetchStart says what the position of a FETCH means.
type FetchStart uint8

// Where a FETCH can start.
const (
	FetchFromSequence FetchStart = iota // at that sequence
	FetchFromTime                       // at the first message stored at or after that time, in Unix milliseconds
	FetchFromEnd                        // after the last committed message; the position is ignored
)

// RecordsHeaderLen is the size of a RECORDS frame without its records.
const RecordsHeaderLen = HeaderSize + 4 + 2

// Fetch reads committed records of one partition without a group. The broker sends at most one RECORDS frame, then a FetchResult.
type Fetch struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	Start       FetchStart
	Position    uint64
	MaxBytes    uint32 // of stored records; the first record is sent whatever its size
	WaitMs      uint16 // how long to wait if there is no record yet
	// Accept is the least current role in which a node may answer. It travels in bits 4 to 6 of the start byte.
	Accept NodeRole
	// Gaps lets a response continue past aborted or compacted messages. It needs FeatureGaps, and travels in bit 3 of the
	// start byte.
	Gaps bool
	// GroupCopies includes the messages that were redriven to one consumer group. It needs FeatureGroupCopies, and
	// travels in bit 7 of the start byte.
	GroupCopies bool
}

const (
	fetchGaps        = 1 << 3
	fetchGroupCopies = 1 << 7
)

// AppendFrame appends the whole FETCH frame.
func (m *Fetch) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpFetch, 4+8+2+1+8+4+2)
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint64(dst, m.Incarnation)
	dst = be.AppendUint16(dst, m.Partition)
	start := byte(m.Accept)<<4 | byte(m.Start)
	if m.Gaps {
		start |= fetchGaps
	}
	if m.GroupCopies {
		start |= fetchGroupCopies
	}
	dst = append(dst, start)
	dst = be.AppendUint64(dst, m.Position)
	dst = be.AppendUint32(dst, m.MaxBytes)
	return be.AppendUint16(dst, m.WaitMs)
}

// Decode reads a FETCH payload.
func (m *Fetch) Decode(payload []byte) error {
	r := reader{b: payload, op: OpFetch}
	m.TopicID = r.u32("topic_id")
	m.Incarnation = r.u64("incarnation")
	m.Partition = r.u16("partition")
	start := r.u8("start")
	m.Gaps, m.GroupCopies = start&fetchGaps != 0, start&fetchGroupCopies != 0
	m.Start, m.Accept = FetchStart(start&0x07), NodeRole(start>>4&0x07)
	if m.Start > FetchFromEnd || m.Accept > NodeIsolated {
		r.fail("start", r.off-1, "has a start or a role outside 0..2")
	}
	m.Position = r.u64("position")
	m.MaxBytes = r.u32("max_bytes")
	m.WaitMs = r.u16("wait_ms")
	return r.end()
}

// FeatureGaps says that the broker takes Fetch.Gaps and Trace.Cause.
const FeatureGaps Features = 1 << 14

// FeatureGroupCopies says that the broker takes Fetch.GroupCopies. Without this feature, it always sends those messages.
const FeatureGroupCopies Features = 1 << 25

// Records carries the data of a FETCH.
type Records struct {
	TopicID   uint32
	Partition uint16
	// Records holds whole stored records; the first may begin before FetchResult.Start. It aliases the decoded payload.
	Records []byte
}

// AppendFrame appends the whole RECORDS frame. Records has at most MaxRecordsLen bytes.
func (m *Records) AppendFrame(dst []byte) []byte {
	return append(m.AppendHeader(dst, len(m.Records)), m.Records...)
}

// AppendHeader appends the frame without m.Records. The caller sends recordsLen bytes after it.
func (m *Records) AppendHeader(dst []byte, recordsLen int) []byte {
	dst = appendHeader(dst, OpRecords, RecordsHeaderLen-HeaderSize+recordsLen)
	return be.AppendUint16(be.AppendUint32(dst, m.TopicID), m.Partition)
}

// Decode reads a RECORDS payload. It does not check the records.
func (m *Records) Decode(payload []byte) error {
	r := reader{b: payload, op: OpRecords}
	m.TopicID = r.u32("topic_id")
	m.Partition = r.u16("partition")
	m.Records = r.rest()
	return r.end()
}

// FetchResult is the OK result of FETCH.
type FetchResult struct {
	Start  uint64 // the sequence that the position resolved to, at least Oldest
	Next   uint64 // the sequence to fetch next
	Oldest uint64 // the oldest retained sequence
	Last   uint64 // the last committed sequence before any open transaction
	NowMs  uint64 // the broker's time in Unix milliseconds
}

// AppendOK appends the whole OK frame.
func (m *FetchResult) AppendOK(dst []byte) []byte {
	dst = appendOKHeader(dst, OpFetch, 5*8)
	for _, v := range [...]uint64{m.Start, m.Next, m.Oldest, m.Last, m.NowMs} {
		dst = be.AppendUint64(dst, v)
	}
	return dst
}

// Decode reads the result.
func (m *FetchResult) Decode(result []byte) error {
	r := reader{b: result, op: OpFetch, result: true}
	*m = FetchResult{r.u64("start"), r.u64("next"), r.u64("oldest"), r.u64("last"), r.u64("now_ms")}
	return r.end()
}

package protocol

import "math"

// QueryBy says which property of a message a QUERY compares.
type QueryBy uint8

// What a QUERY can search by.
const (
	QueryByKey QueryBy = iota
	QueryByID
)

// Limits of QUERY.
const (
	// MaxQueryTermLen is the longest key or id, in bytes.
	MaxQueryTermLen = math.MaxUint16
	// MaxQueryMessages and MaxQueryBytes bound a response. Its first message is sent whatever its size.
	MaxQueryMessages = 1000
	MaxQueryBytes    = 1 << 20
)

// Query searches one partition for the committed messages with a key or id. The broker sends at most one RECORDS frame, with one record
// for each message found, then a QueryResult. It limits the work for one request, so a search can take several.
type Query struct {
	TopicID     uint32
	Incarnation uint64 // or UnknownIncarnation
	Partition   uint16
	By          QueryBy
	// From and To are the first and last sequence to search. A To of 0 means the end of the partition.
	From, To uint64
	// SinceMs and UntilMs, unless 0, select the messages stored at or after the one and before the other, in Unix milliseconds.
	SinceMs, UntilMs uint64
	// Limit is the most messages to return. 0, or more than MaxQueryMessages, means MaxQueryMessages.
	Limit uint16
	// Term is the key or id: 1 to MaxQueryTermLen bytes. It aliases the decoded payload.
	Term []byte
}

// AppendFrame appends the whole QUERY frame.
func (m *Query) AppendFrame(dst []byte) []byte {
	must(OpQuery, "term", len(m.Term), MaxQueryTermLen)
	dst = appendHeader(dst, OpQuery, 4+8+2+1+4*8+2+2+len(m.Term))
	dst = be.AppendUint32(dst, m.TopicID)
	dst = be.AppendUint64(dst, m.Incarnation)
	dst = append(be.AppendUint16(dst, m.Partition), byte(m.By))
	for _, v := range [...]uint64{m.From, m.To, m.SinceMs, m.UntilMs} {
		dst = be.AppendUint64(dst, v)
	}
	dst = be.AppendUint16(dst, m.Limit)
	return append(be.AppendUint16(dst, uint16(len(m.Term))), m.Term...)
}

// Decode reads a QUERY payload.
func (m *Query) Decode(payload []byte) error {
	r := reader{b: payload, op: OpQuery}
	m.TopicID = r.u32("topic_id")
	m.Incarnation = r.u64("incarnation")
	m.Partition = r.u16("partition")
	m.By = QueryBy(r.atMost("by", uint8(QueryByID)))
	m.From, m.To = r.u64("from"), r.u64("to")
	m.SinceMs, m.UntilMs = r.u64("since_ms"), r.u64("until_ms")
	m.Limit = r.u16("limit")
	m.Term = r.bytes("term", int(r.u16("term_len")), 1, MaxQueryTermLen, 2)
	return r.end()
}

// Flags of a QueryResult. Clients ignore bits that they do not know.
const (
	// QueryFlagIndexed: the topic has an index.
	QueryFlagIndexed uint16 = 1 << iota
	// QueryFlagStale: the node is not a leader with a majority, so the partition may have newer messages.
	QueryFlagStale
	// QueryFlagTimerStore: the range may have delayed messages that retention has moved to the timer store, which is not searched.
	QueryFlagTimerStore
)

// QueryResult is the OK result of QUERY. Every match before Next was returned. The search is complete if Next is greater than To; otherwise
// it continues, on any node, with a Query from Next to To.
type QueryResult struct {
	Flags    uint16
	Next, To uint64
	// Scanned counts the messages that were read because no index covered them.
	Scanned uint64
}

// AppendOK appends the whole OK frame.
func (m *QueryResult) AppendOK(dst []byte) []byte {
	dst = be.AppendUint16(appendOKHeader(dst, OpQuery, 2+3*8), m.Flags)
	return be.AppendUint64(be.AppendUint64(be.AppendUint64(dst, m.Next), m.To), m.Scanned)
}

// Decode reads the result.
func (m *QueryResult) Decode(result []byte) error {
	r := reader{b: result, op: OpQuery, result: true}
	*m = QueryResult{r.u16("flags"), r.u64("next"), r.u64("to"), r.u64("scanned")}
	return r.end()
}

package protocol

// Stats is STATS, which needs FeatureRoutes. It asks a replica group's leader for the statistics of its shares and dead-letter topics, and of
// their consumer groups. Tools use it because admin ports are often not reachable. The OK result is a JSON object, limited to what the
// user may describe.
type Stats struct {
	// Routes also asks where the spread topics are placed.
	Routes bool
	// Unsettled also asks which messages Group has not finished.
	Unsettled bool
	// Topic, if not empty, selects one topic of any kind instead, and Group one consumer group. Each has at most 255 bytes.
	Topic, Group string
}

// MaxStatsLen is the size limit of a STATS result.
const MaxStatsLen = MaxFrameLen - 64

// AppendFrame appends the whole frame.
func (m *Stats) AppendFrame(dst []byte) []byte {
	dst = appendHeader(dst, OpStats, 2+1+len(m.Topic)+1+len(m.Group))
	dst = appendBool(appendBool(dst, m.Routes), m.Unsettled)
	return appendString8(appendString8(dst, "topic", m.Topic), "group", m.Group)
}

// Decode reads a STATS payload.
func (m *Stats) Decode(payload []byte) error {
	r := reader{b: payload, op: OpStats}
	*m = Stats{Routes: r.atMost("routes", 1) == 1, Unsettled: r.atMost("unsettled", 1) == 1, Topic: r.string8("topic"), Group: r.string8("group")}
	return r.end()
}

// AppendStatsOK appends the whole OK frame for a result of at most MaxStatsLen bytes.
func AppendStatsOK(dst, result []byte) []byte {
	return append(appendOKHeader(dst, OpStats, len(result)), result...)
}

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
	// List, unless it is 0, asks instead for one page of the replica group's topics or consumer groups, of any kind and
	// ordered by topic and group. Topic and Group still select. The page begins after AfterTopic and AfterGroup, which
	// have at most 255 bytes each. A broker that cannot list refuses the request as malformed.
	List                   StatsList
	AfterTopic, AfterGroup string
}

// StatsList is what a STATS request lists.
type StatsList uint8

// The values of Stats.List.
const (
	ListTopics StatsList = iota + 1
	ListGroups
	// ListKafkaGroups lists the Kafka groups of Topic with their positions, all in one page. It needs FeaturePreview.
	ListKafkaGroups
)

// MaxStatsLen is the size limit of a STATS result.
const MaxStatsLen = MaxFrameLen - 64

// AppendFrame appends the whole frame.
func (m *Stats) AppendFrame(dst []byte) []byte {
	size := 2 + 1 + len(m.Topic) + 1 + len(m.Group)
	if m.List != 0 {
		size += 1 + 1 + len(m.AfterTopic) + 1 + len(m.AfterGroup)
	}
	dst = appendHeader(dst, OpStats, size)
	dst = appendBool(appendBool(dst, m.Routes), m.Unsettled)
	dst = appendString8(appendString8(dst, "topic", m.Topic), "group", m.Group)
	if m.List == 0 {
		return dst
	}
	dst = append(dst, byte(m.List))
	return appendString8(appendString8(dst, "after_topic", m.AfterTopic), "after_group", m.AfterGroup)
}

// Decode reads a STATS payload.
func (m *Stats) Decode(payload []byte) error {
	r := reader{b: payload, op: OpStats}
	*m = Stats{Routes: r.atMost("routes", 1) == 1, Unsettled: r.atMost("unsettled", 1) == 1, Topic: r.string8("topic"), Group: r.string8("group")}
	if r.err == nil && r.off < len(payload) && payload[r.off] != 0 {
		m.List = StatsList(r.atMost("list", uint8(ListKafkaGroups)))
		m.AfterTopic, m.AfterGroup = r.string8("after_topic"), r.string8("after_group")
	}
	return r.end()
}

// AppendStatsOK appends the whole OK frame for a result of at most MaxStatsLen bytes.
func AppendStatsOK(dst, result []byte) []byte {
	return append(appendOKHeader(dst, OpStats, len(result)), result...)
}

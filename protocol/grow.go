package protocol

// GrowResult is the result of a DECLARE with DeclareFlagGrow.
type GrowResult struct {
	// DeclareResult describes the topic afterwards. A dry run reports the count that the topic would have.
	DeclareResult
	// Added is how many partitions were added: 0 if the topic already had that many.
	Added uint16
}

// AppendOK appends the whole OK frame.
func (m *GrowResult) AppendOK(dst []byte) []byte {
	return be.AppendUint16(m.append(appendOKHeader(dst, OpDeclare, declareResultLen+2)), m.Added)
}

// Decode reads the result from an OK frame.
func (m *GrowResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.decode(&r)
	m.Added = r.u16("added")
	return r.end()
}

// PartitionsQuery is PARTITIONS, which needs FeatureGrowth. It asks any node for a topic's partition count, and is
// never refused. It also tells the broker that the connection's client expects counts to rise; a client that only wants
// to say that sends the zero value.
//
//	topic_id u32 | incarnation u64 | with ForIDs, a byte of 1; with Watch, a byte of 2
type PartitionsQuery struct {
	TopicID     uint32
	Incarnation uint64
	// ForIDs asks instead for the number of partitions over which PUB_ONCE spreads the ids of messages without a key.
	// That number does not rise when partitions are added. It needs FeatureJobs.
	ForIDs bool
	// Watch makes the leader repeat its response, unrequested, whenever the topic gains partitions. A connection
	// watches one topic. It excludes ForIDs, and needs FeatureGrowthWatch.
	Watch bool
}

// FeatureGrowthWatch allows PartitionsQuery.Watch.
const FeatureGrowthWatch Features = 1 << 31

// The values of a PartitionsQuery's optional last byte.
const (
	partitionsForIDs = 1
	partitionsWatch  = 2
)

// AppendFrame appends the whole frame.
func (m *PartitionsQuery) AppendFrame(dst []byte) []byte {
	var mode []byte
	switch {
	case m.ForIDs:
		mode = []byte{partitionsForIDs}
	case m.Watch:
		mode = []byte{partitionsWatch}
	}
	dst = appendHeader(dst, OpPartitions, 4+8+len(mode))
	return append(be.AppendUint64(be.AppendUint32(dst, m.TopicID), m.Incarnation), mode...)
}

// Decode reads a PARTITIONS payload.
func (m *PartitionsQuery) Decode(payload []byte) error {
	r := reader{b: payload, op: OpPartitions}
	m.TopicID, m.Incarnation = r.u32("topic_id"), r.u64("incarnation")
	hasMode := r.err == nil && r.off == len(payload)-1
	m.ForIDs, m.Watch = hasMode && payload[r.off] == partitionsForIDs, hasMode && payload[r.off] == partitionsWatch
	if m.ForIDs || m.Watch {
		r.rest()
	}
	return r.end()
}

// PartitionsResult is the OK result of PARTITIONS.
type PartitionsResult struct {
	// Partitions is 0 if the node does not know the topic, or the user may not describe it.
	Partitions uint16
}

// AppendOK appends the whole OK frame.
func (m *PartitionsResult) AppendOK(dst []byte) []byte {
	return be.AppendUint16(appendOKHeader(dst, OpPartitions, 2), m.Partitions)
}

// Decode reads the result from an OK frame.
func (m *PartitionsResult) Decode(result []byte) error {
	r := reader{b: result, op: OpPartitions, result: true}
	m.Partitions = r.u16("partition_count")
	return r.end()
}

package protocol

// FeatureKafkaLink offers KAFKA_LINK.
const FeatureKafkaLink Features = 1 << 26

// MaxKafkaLinkLen is the size limit of the body of a KAFKA_LINK, and of its result, in bytes.
const MaxKafkaLinkLen = MaxFrameLen - 1024

// KafkaLinkKind says what a KAFKA_LINK request does.
type KafkaLinkKind uint8

// The kinds. The controller sends the first five, and the leaders of replica groups send the others.
const (
	// KafkaLinkStatus describes a replica group's part in a Kafka cluster.
	KafkaLinkStatus KafkaLinkKind = iota
	// KafkaLinkConfigure stores the members of the Kafka cluster.
	KafkaLinkConfigure
	// KafkaLinkAdopt makes a plain topic of the home the first share of a spread topic.
	KafkaLinkAdopt
	// KafkaLinkRestored records and returns where the partitions of a restored secondary end.
	KafkaLinkRestored
	// KafkaLinkRewind moves the offsets of the home's Kafka groups back to those ends.
	KafkaLinkRewind
	// KafkaLinkReport exchanges who leads where.
	KafkaLinkReport
	// KafkaLinkRead forwards a Kafka request that may be repeated.
	KafkaLinkRead
	// KafkaLinkChange forwards a Kafka request that must arrive at most once.
	KafkaLinkChange
)

// NeedsLinkToken reports whether only a replica group may send the kind, with the token of its home_token_file.
func (k KafkaLinkKind) NeedsLinkToken() bool { return k >= KafkaLinkReport }

// KafkaLink is KAFKA_LINK, by which several replica groups form one Kafka cluster. It needs FeatureKafkaLink.
// docs/internals/peer-protocol.md#kafka-clusters describes the bodies and the results.
//
//	kind u8 | body_len u32 | body
type KafkaLink struct {
	Kind KafkaLinkKind
	// Body has at most MaxKafkaLinkLen bytes, and aliases the decoded payload.
	Body []byte
}

// AppendFrame appends the whole frame.
func (m *KafkaLink) AppendFrame(dst []byte) []byte {
	must(OpKafkaLink, "body", len(m.Body), MaxKafkaLinkLen)
	dst = append(appendHeader(dst, OpKafkaLink, 1+4+len(m.Body)), byte(m.Kind))
	return append(be.AppendUint32(dst, uint32(len(m.Body))), m.Body...)
}

// Decode reads a KAFKA_LINK payload.
func (m *KafkaLink) Decode(payload []byte) error {
	r := reader{b: payload, op: OpKafkaLink}
	m.Kind = KafkaLinkKind(r.atMost("kind", uint8(KafkaLinkChange)))
	m.Body = r.bytes("body", int(r.u32("body_len")), 0, MaxKafkaLinkLen, 4)
	return r.end()
}

// AppendKafkaLinkOK appends the whole OK frame for a result of at most MaxKafkaLinkLen bytes.
func AppendKafkaLinkOK(dst, result []byte) []byte {
	return append(appendOKHeader(dst, OpKafkaLink, len(result)), result...)
}

package protocol

import "math"

// FeaturePreview is the feature bit of PREVIEW.
const FeaturePreview Features = 1 << 13

// Limits of PREVIEW.
const (
	// MaxPreviewRanges bounds the ranges of one request.
	MaxPreviewRanges = 16384
	// MaxPreviewGroups bounds the consumer groups of a result. Those that lose the most messages come first.
	MaxPreviewGroups = 1000
)

// maxPreviewRisks bounds PreviewResult.Risks. A setting has at most one.
const maxPreviewRisks = 64

// The kinds of PREVIEW.
const (
	previewChange = 0
	previewRanges = 1
)

// Preview asks the leader what a change would do, and changes nothing. It needs the grant of that change. The result is
// a PreviewResult.
//
//	0 u8 | the payload of a DECLARE
//	1 u8 | topic_len u16 | topic | count u16 | count times: partition u16 | first u64 | last u64
type Preview struct {
	// Change is a reset, a purge, the deletion of a topic or group, or an update of their settings. With Ranges,
	// only its Topic is set.
	Change Declare
	// Ranges, unless it is empty, asks instead how many messages a reader without a consumer group gets in each range.
	// Those are the messages that a Kafka group replays or loses. It needs the grant to manage the topic.
	Ranges []SequenceRange
}

// SequenceRange is a partition's sequences from First to Last, inclusive. It is empty if First is greater.
type SequenceRange struct {
	Partition   uint16
	First, Last uint64
}

// AppendFrame appends the whole PREVIEW frame.
func (m *Preview) AppendFrame(dst []byte) []byte {
	if len(m.Ranges) == 0 {
		change := m.Change.AppendFrame(nil)[HeaderSize:]
		return append(append(appendHeader(dst, OpPreview, 1+len(change)), previewChange), change...)
	}
	topic := m.Change.Topic
	must(OpPreview, "topic", len(topic), math.MaxUint16)
	must(OpPreview, "ranges", len(m.Ranges), MaxPreviewRanges)
	dst = append(appendHeader(dst, OpPreview, 1+2+len(topic)+2+len(m.Ranges)*(2+8+8)), previewRanges)
	dst = append(be.AppendUint16(dst, uint16(len(topic))), topic...)
	dst = be.AppendUint16(dst, uint16(len(m.Ranges)))
	for _, r := range m.Ranges {
		dst = be.AppendUint64(be.AppendUint64(be.AppendUint16(dst, r.Partition), r.First), r.Last)
	}
	return dst
}

// Decode reads a PREVIEW payload. The names and settings alias it.
func (m *Preview) Decode(payload []byte) error {
	r := reader{b: payload, op: OpPreview}
	*m = Preview{}
	if kind := r.atMost("kind", previewRanges); r.err == nil && kind == previewChange {
		if err := m.Change.Decode(payload[1:]); err != nil || m.Change.hasPreview() {
			return err
		}
		r.fail("kind", 0, "is followed by a DECLARE that has no preview")
		return r.end()
	}
	m.Change.Topic = r.bytes("topic", int(r.u16("topic_len")), 0, math.MaxUint16, 2)
	count := r.countUpTo(MaxPreviewRanges)
	if r.err == nil && count == 0 {
		r.fail("count", r.off-2, "is 0")
	}
	for ; count > 0 && r.err == nil; count-- {
		m.Ranges = append(m.Ranges, SequenceRange{r.u16("partition"), r.u64("first"), r.u64("last")})
	}
	return r.end()
}

// hasPreview reports whether m is a change that PREVIEW describes. A dry run is not, because it needs a lesser grant.
func (m *Declare) hasPreview() bool {
	switch m.Flags &^ (DeclareFlagMerge | DeclareFlagBounds) {
	case DeclareFlagGroup | DeclareFlagReset:
		return m.Reset.Options&ResetDryRun == 0
	case DeclareFlagPurge, DeclareFlagDelete, DeclareFlagGroup | DeclareFlagDelete,
		DeclareFlagUpdate | DeclareFlagSettings, DeclareFlagGroup | DeclareFlagUpdate | DeclareFlagSettings:
		return true
	}
	return false
}

// PreviewResult is the OK result of PREVIEW.
//
//	messages u64 | delayed u64 | held_back u64 | approximate u8 | refusal_len u16 | refusal
//	count u16 | count times: group_len u8 | group | replayed u64 | skipped u64 | delayed u64 | members u32
//	count u16 | count times: partition u16 | from u64 | to u64 | kept_delayed u64 | dropped_delayed u64 | uncounted u8
//	count u16 | count times: partition u16 | start u64
//	count u16 | count times: messages u64
//	count u16 | count times: risk_len u16 | risk
//	compacts u8
type PreviewResult struct {
	// Messages counts the stored messages that would be removed, and Delayed those of them that are neither due nor
	// cancelled.
	Messages, Delayed uint64
	// HeldBack counts the sequences that a purge leaves because of open Kafka transactions.
	HeldBack uint64
	// Approximate is set if some messages could not be read in time, and were counted by their sequences.
	Approximate bool
	// Refusal is why the change would be refused until the group's members stop, or empty.
	Refusal string
	Groups  []GroupEffect
	// Positions are the moves of a reset.
	Positions []ResetPosition
	// Starts has the sequence at which each affected partition begins after a removal.
	Starts []PurgeBound
	// RangeCounts has an element for each of Preview.Ranges.
	RangeCounts []uint64
	// Risks says what new settings make the topic or group do from then on, as in "skip older messages".
	Risks []string
	// Compacts is set if new settings make compaction begin, or remove messages sooner. No count includes those.
	Compacts bool
}

// GroupEffect is what a change does to a consumer group. It counts only messages that the group would be sent.
type GroupEffect struct {
	Group string
	// Replayed counts the messages that the group has finished or passed, and would get after the change.
	Replayed uint64
	// Skipped counts the unfinished messages that it would no longer get, and Delayed those of them that are not due.
	Skipped, Delayed uint64
	Members          uint32
}

// AppendOK appends the whole OK frame.
func (m *PreviewResult) AppendOK(dst []byte) []byte {
	must(OpPreview, "refusal", len(m.Refusal), math.MaxUint16)
	must(OpPreview, "groups", len(m.Groups), MaxPreviewGroups)
	must(OpPreview, "positions", len(m.Positions), maxPositions)
	must(OpPreview, "range counts", len(m.RangeCounts), MaxPreviewRanges)
	b := be.AppendUint64(be.AppendUint64(be.AppendUint64(nil, m.Messages), m.Delayed), m.HeldBack)
	b = appendBool(b, m.Approximate)
	b = append(be.AppendUint16(b, uint16(len(m.Refusal))), m.Refusal...)

	b = be.AppendUint16(b, uint16(len(m.Groups)))
	for _, g := range m.Groups {
		must(OpPreview, "group", len(g.Group), MaxGroupLen)
		b = append(append(b, byte(len(g.Group))), g.Group...)
		b = be.AppendUint64(be.AppendUint64(be.AppendUint64(b, g.Replayed), g.Skipped), g.Delayed)
		b = be.AppendUint32(b, g.Members)
	}
	b = be.AppendUint16(b, uint16(len(m.Positions)))
	for _, p := range m.Positions {
		b = be.AppendUint64(be.AppendUint64(be.AppendUint16(b, p.Partition), p.From), p.To)
		b = appendBool(be.AppendUint64(be.AppendUint64(b, p.KeptDelayed), p.DroppedDelayed), p.Uncounted)
	}
	b = appendBounds(b, m.Starts)
	b = be.AppendUint16(b, uint16(len(m.RangeCounts)))
	for _, n := range m.RangeCounts {
		b = be.AppendUint64(b, n)
	}
	must(OpPreview, "risks", len(m.Risks), maxPreviewRisks)
	b = be.AppendUint16(b, uint16(len(m.Risks)))
	for _, risk := range m.Risks {
		must(OpPreview, "risk", len(risk), math.MaxUint16)
		b = append(be.AppendUint16(b, uint16(len(risk))), risk...)
	}
	b = appendBool(b, m.Compacts)
	return append(appendOKHeader(dst, OpPreview, len(b)), b...)
}

// Decode reads the result. It ignores trailing bytes, so that a later broker can add fields.
func (m *PreviewResult) Decode(result []byte) error {
	r := reader{b: result, op: OpPreview, result: true}
	*m = PreviewResult{
		Messages: r.u64("messages"), Delayed: r.u64("delayed"), HeldBack: r.u64("held_back"),
		Approximate: r.atMost("approximate", 1) == 1,
	}
	m.Refusal = string(r.bytes("refusal", int(r.u16("refusal_len")), 0, math.MaxUint16, 2))
	for count := r.countUpTo(MaxPreviewGroups); count > 0 && r.err == nil; count-- {
		name := string(r.bytes("group", int(r.u8("group_len")), 1, MaxGroupLen, 1))
		m.Groups = append(m.Groups,
			GroupEffect{name, r.u64("replayed"), r.u64("skipped"), r.u64("delayed"), r.u32("members")})
	}
	for count := r.countUpTo(maxPositions); count > 0 && r.err == nil; count-- {
		m.Positions = append(m.Positions, ResetPosition{
			r.u16("partition"), r.u64("from"), r.u64("to"), r.u64("kept_delayed"), r.u64("dropped_delayed"),
			r.atMost("uncounted", 1) == 1,
		})
	}
	for count := r.countUpTo(maxPositions); count > 0 && r.err == nil; count-- {
		m.Starts = append(m.Starts, PurgeBound{r.u16("partition"), r.u64("start")})
	}
	for count := r.countUpTo(MaxPreviewRanges); count > 0 && r.err == nil; count-- {
		m.RangeCounts = append(m.RangeCounts, r.u64("messages"))
	}
	for count := r.countUpTo(maxPreviewRisks); count > 0 && r.err == nil; count-- {
		m.Risks = append(m.Risks, string(r.bytes("risk", int(r.u16("risk_len")), 0, math.MaxUint16, 2)))
	}
	m.Compacts = r.atMost("compacts", 1) == 1
	r.rest()
	return r.end()
}

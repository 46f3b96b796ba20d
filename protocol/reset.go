package protocol

// ResetTo says where a group's cursors are to go on.
type ResetTo uint8

const (
	ResetEarliest ResetTo = 0 // the oldest message that is stored
	ResetLatest   ResetTo = 1 // after the newest one
	ResetSequence ResetTo = 2 // the message with the sequence Value
	ResetTime     ResetTo = 3 // the first message stored at or after Value, in Unix milliseconds
)

// Options of Reset.
const (
	ResetForce  uint8 = 1 << 0 // although the group has members
	ResetDryRun uint8 = 1 << 1 // only report what would change
	// ResetCountDelayed asks for the counts of delayed messages in the result.
	ResetCountDelayed uint8 = 1 << 3
	// ResetDropDelayed skips the delayed messages before the new position, as ResetLatest always does.
	ResetDropDelayed uint8 = 1 << 4

	resetOptions = ResetForce | ResetDryRun | ResetCountDelayed | ResetDropDelayed
)

// Reset is the tail of a DECLARE with DeclareFlagReset: it moves a group's cursors.
type Reset struct {
	To    ResetTo
	Value uint64
	// Partition is AnyPartition for all of them.
	Partition uint16
	Options   uint8
}

const resetLen = 1 + 8 + 2 + 1

func (m *Reset) append(dst []byte) []byte {
	dst = append(dst, byte(m.To))
	dst = be.AppendUint64(dst, m.Value)
	dst = be.AppendUint16(dst, m.Partition)
	return append(dst, m.Options)
}

func (m *Reset) decode(r *reader) {
	m.To = ResetTo(r.atMost("reset_to", uint8(ResetTime)))
	m.Value = r.u64("reset_value")
	m.Partition = r.u16("reset_partition")
	m.Options = r.u8("reset_options")
	if m.Options&^resetOptions != 0 {
		r.fail("reset_options", r.off-1, "has reserved bits set")
	}
}

// ResetResult is the OK result of a DECLARE with DeclareFlagReset: that of DECLARE, and what has changed.
type ResetResult struct {
	DeclareResult
	Positions []ResetPosition
	// Counted says that the positions have their counts of delayed messages. It answers ResetCountDelayed.
	Counted bool
}

// ResetPosition is the move of one cursor: everything up to the floor is done for the group, except what is kept.
type ResetPosition struct {
	Partition uint16
	From, To  uint64 // floors
	// KeptDelayed counts the delayed messages up to To that the group will still get, DroppedDelayed those that it was
	// waiting for and will not get. With Uncounted there may be more of the latter.
	KeptDelayed, DroppedDelayed uint64
	Uncounted                   bool
}

const (
	resetPositionLen = 2 + 8 + 8
	resetCountsLen   = 8 + 8 + 1
	maxPositions     = 0xFFFF
)

// AppendOK appends the whole OK frame. Positions has at most 65 535 elements.
func (m *ResetResult) AppendOK(dst []byte) []byte {
	must(OpDeclare, "positions", len(m.Positions), maxPositions)
	each := resetPositionLen
	if m.Counted {
		each += resetCountsLen
	}
	dst = appendOKHeader(dst, OpDeclare, declareResultLen+2+each*len(m.Positions))
	dst = m.DeclareResult.append(dst)
	dst = be.AppendUint16(dst, uint16(len(m.Positions)))
	for _, p := range m.Positions {
		dst = be.AppendUint16(dst, p.Partition)
		dst = be.AppendUint64(dst, p.From)
		dst = be.AppendUint64(dst, p.To)
	}
	if !m.Counted {
		return dst
	}
	for _, p := range m.Positions {
		dst = append(be.AppendUint64(be.AppendUint64(dst, p.KeptDelayed), p.DroppedDelayed), 0)
		if p.Uncounted {
			dst[len(dst)-1] = 1
		}
	}
	return dst
}

// Decode reads the result.
func (m *ResetResult) Decode(result []byte) error {
	r := reader{b: result, op: OpDeclare, result: true}
	m.DeclareResult.decode(&r)
	n := int(r.u16("positions_len"))
	raw := r.bytes("positions", resetPositionLen*n, 0, resetPositionLen*maxPositions, 2)
	m.Positions = nil
	for ; len(raw) > 0; raw = raw[resetPositionLen:] {
		m.Positions = append(m.Positions, ResetPosition{Partition: be.Uint16(raw), From: be.Uint64(raw[2:]), To: be.Uint64(raw[10:])})
	}
	m.Counted = len(m.Positions) > 0 && len(result)-r.off == resetCountsLen*n
	for i := 0; m.Counted && i < n; i++ {
		p := &m.Positions[i]
		p.KeptDelayed, p.DroppedDelayed = r.u64("kept_delayed"), r.u64("dropped_delayed")
		p.Uncounted = r.atMost("uncounted", 1) == 1
	}
	return r.end()
}

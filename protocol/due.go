package protocol

const (
	// PubFlagDue, which goes with PubFlagDelay, says that due_ms u64 follows delay_ms in a PUB or PUB_BATCH: the time in Unix
	// milliseconds that the delay was computed for. The broker makes the message due at that time, unless the delay would end more
	// than MaxDueSkewMs away from it. Brokers at feature level 3 accept the flag.
	PubFlagDue uint16 = 1 << 5
	// PubDueLen is by how much PubFlagDue makes a frame longer.
	PubDueLen = 8
	// MaxDueSkewMs covers the time that a publish may take, retries included, and a small difference between the clocks.
	MaxDueSkewMs = 5 * 60 * 1000

	pubFlags = PubFlagDurability | PubFlagRedriven | PubFlagDelay | PubFlagDue
)

func dueLen(flags uint16) int {
	if flags&PubFlagDue == 0 {
		return 0
	}
	return PubDueLen
}

func appendDue(dst []byte, flags uint16, dueMs uint64) []byte {
	if flags&PubFlagDue == 0 {
		return dst
	}
	return be.AppendUint64(dst, dueMs)
}

func (r *reader) due(flags uint16) (dueMs uint64) {
	if flags&PubFlagDue == 0 {
		return 0
	}
	if dueMs = r.u64("due_ms"); dueMs == 0 || flags&PubFlagDelay == 0 {
		r.fail("due_ms", r.off-PubDueLen, "must not be 0, and needs the DELAY flag")
	}
	return dueMs
}

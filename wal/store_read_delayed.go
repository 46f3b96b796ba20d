package wal

// skipUndelayed returns the first sequence from from on whose segment may have a record that is due at dueMs or later.
// It stops at the last readable record, which from must not be after.
func (st *stream) skipUndelayed(from Sequence, dueMs uint64) Sequence {
	for i := st.segmentOf(from); from < st.readableNext; i++ {
		end := st.readableNext
		if i+1 < len(st.segs) {
			end = min(end, st.segs[i+1].base)
		}
		if _, unknown := st.ages.firstUnscanned(from, end); unknown || st.segs[i].latestDueMs >= dueMs {
			return from
		}
		from = end
	}
	return st.readableNext - 1
}

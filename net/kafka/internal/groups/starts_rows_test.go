package groups

import (
	"testing"
	"time"
)

// loadStarts does what a new leader does before it serves a group, and returns the starts.
func (r *rig) loadStarts() *startTable {
	r.loadCatalog()
	return &r.loadOffsets().starts
}

func (r *rig) failOverWithStarts() *startTable {
	r.failOver()
	r.mayStoreStarts = func() bool { return true }
	return r.loadStarts()
}

func TestStarts_SurviveAChangeOfLeaderAndAreNoOffsets(t *testing.T) {
	withRig(t, func(r *rig) {
		// This offset's key ends as a start's does.
		suffixed := partition{topicID: 1, index: uint16(startKeySuffix[0])}
		r.failOverWithStarts()
		r.commitOffsets("s", committer{epoch: -1}, map[partition]committedOffset{suffixed: {nextOffset: 9}})
		r.noteFirstFetch("reader", first, 3)
		r.join("member")
		r.noteAssigned("member", first, 5)
		r.storeStarts()

		starts := r.failOverWithStarts()
		expect(r, starts.of("reader")[first], groupStart{offset: 3, exact: true})
		expect(r, starts.of("member")[first], groupStart{offset: 5})
		expect(r, starts.byGroup["member"].protocolType, consumerProtocolType)
		expect(r, r.get("reader"), -1)
		expect(r, len(r.offsets.byGroup), 1)
		expect(r, r.offsets.hasOffset("s", suffixed), true)
	})
}

func TestStarts_AreStoredOnlyOnceTheLevelAllowsIt(t *testing.T) {
	withRig(t, func(r *rig) {
		finalized := false
		r.mayStoreStarts = func() bool { return finalized }
		r.loadStarts()
		r.noteFirstFetch("g", first, 3)
		expect(r, len(r.table.rows), 0)

		r.offsets.failed.Store(true) // as after a failed commit
		expect(r, r.loadStarts().of("g")[first].offset, 3)

		finalized = true
		r.storeStarts()
		expect(r, r.failOverWithStarts().of("g")[first].offset, 3)
	})
}

func TestStarts_ExpireAWeekAfterTheirLastUseUnderAnyLeader(t *testing.T) {
	withRig(t, func(r *rig) {
		r.failOverWithStarts()
		r.noteFirstFetch("abandoned", first, 3)
		r.noteFirstFetch("crashing", first, 3)
		r.pass(startRetention-2*time.Hour, func() { r.noteFirstFetch("crashing", first, 3) })

		starts := r.failOverWithStarts()
		r.pass(3*time.Hour, func() {})
		expect(r, len(starts.of("abandoned")), 0)
		expect(r, len(starts.of("crashing")), 1)

		time.Sleep(2 * startRetention) // an outage
		starts = r.failOverWithStarts()
		r.pass(offsetExpiryGrace, func() {})
		expect(r, len(starts.of("crashing")), 1)
		r.pass(activityWriteInterval, func() {})
		expect(r, starts.usedBytes, 0)
		expect(r, len(r.table.rows), 0)
	})
}

func TestStarts_AMalformedRowIsDeletedAndStopsNoGroup(t *testing.T) {
	withRig(t, func(r *rig) {
		r.table.rows[startKey("g", first)] = []byte{offsetsRowVersion}
		r.table.rows[startGroupKey("g")] = []byte{0xFF}
		r.failOverWithStarts()
		expect(r, r.get("g"), -1)
		expect(r, r.offsets.isCorrupt("g"), false)
		expect(r, len(r.table.rows), 0)
	})
}

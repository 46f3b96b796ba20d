package coord

import (
	"encoding/binary"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// newCompactedFollower returns a follower whose topic 1 is compacted up to sequence 40. The parcel with its messages 1
// to 39 is record 5 of partition 1 of topic 2. The store's list of trims starts empty.
func newCompactedFollower(t *testing.T) (*localTrims, *stubStore) {
	h := trimHistory{state: trim.State{CommittedFirstSeq: 1}}
	h.mutate(&metadata.FeatureLevel{Level: uint16(feature.Oldest)})
	h.mutate(&metadata.TopicCreated{Topic: 1, Partitions: 1, Name: "t"})
	h.mutate(&metadata.TopicChanged{Topic: 1, Settings: metadata.TopicSettings{Compaction: metadata.Compacting}})
	h.mutate(&metadata.TopicCreated{Topic: 2, Partitions: 2, Name: port.CompactedTopic})
	h.move(trim.Request{FirstToKeep: 40})
	h.put(1, func(c *ledger.Changes, _ trim.Key) {
		const parcelTable, lastAt, weightAt, recordAt = 7, 8, 24, 52
		be, value := binary.BigEndian, make([]byte, recordAt+8)
		be.PutUint64(value[lastAt:], 39)
		be.PutUint32(value[weightAt:], 1)
		be.PutUint64(value[recordAt:], 5)
		c.Put(parcelTable, be.AppendUint64([]byte{0, 1, 0, 0}, 1), value)
	})
	c, store := h.follow(t, ring.NewPool(16<<20), ^uint(0)<<len(h.rounds[0]))
	t.Cleanup(c.End)
	store.trimmed = nil
	return c.trims, store
}

func TestInvariants_AnUnsafeTrimStopsTheNode(t *testing.T) {
	type change func(d *segmentDeletion, s *trim.State)
	leadAlone := func(l *localTrims) { l.nodeStatus.isFollower, l.opts.Alone = false, true }
	for _, tc := range []struct {
		name       string
		breakState change
	}{
		{"coord.trim_is_committed", func(d *segmentDeletion, _ *trim.State) { d.firstKept++ }},
		{"coord.trim_has_receipt", func(_ *segmentDeletion, s *trim.State) { s.Receipt = trim.Receipt{PreparedFirstSeq: 40} }},
		{"coord.trim_has_receipt", func(d *segmentDeletion, s *trim.State) {
			leadAlone(d.trims)
			s.Receipt = trim.Receipt{}
		}},
		{"coord.trim_after_plan", func(d *segmentDeletion, _ *trim.State) { d.trims.metadataAheadOfPlans = true }},
		{"coord.follower_holds_replacements", func(d *segmentDeletion, _ *trim.State) {
			d.trims.journalTrimStates[1].catchingUp = true
		}},
		{"coord.trim_matches_incarnation", func(d *segmentDeletion, _ *trim.State) {
			d.trims.topicIDs.journalIncarnations[1] = d.trims.topicIDs.journalIncarnations[1].With(map[uint16]uint64{1: 9})
		}},
		{"coord.trim_spares_salvage", func(d *segmentDeletion, _ *trim.State) {
			leadAlone(d.trims)
			d.trims.salvage.lostBefore[trim.Key{Topic: 1}] = 40
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l, store := newCompactedFollower(t)
			d, s := segmentDeletion{l, l.meta.Topic(1), 0, 40}, l.stateCorrectedForLosses(l.meta.Topic(1), 0)
			d.deleteForCommittedTrim(s)
			tc.breakState(&d, &s)
			invarianttest.Want(t, tc.name, func() { d.deleteForCommittedTrim(s) })
			l.nodeStatus.isFollower = true
			if len(store.trimmed) != 1 {
				t.Errorf("the store got the trims %q, want only the safe one", store.trimmed)
			}
		})
	}
}

func TestInvariants_AnUnsafeFollowerTrimStopsTheNode(t *testing.T) {
	l, store := newCompactedFollower(t)
	messages, parcels := segmentDeletion{l, l.meta.Topic(1), 0, 60}, segmentDeletion{l, l.meta.Topic(2), 1, 6}
	invarianttest.Want(t, "coord.trim_is_committed", func() { messages.deleteOnLeaderReport(41) })
	invarianttest.Want(t, "coord.trim_spares_replacements", func() {
		parcels.deleteParcelsOnLeaderReport(map[trim.Key]wal.Sequence{{Topic: 1}: 39})
	})
	l.nodeStatus.isFollower = false
	invarianttest.Want(t, "coord.only_follower_trims_early", func() { messages.deleteOnLeaderReport(1) })
	l.nodeStatus.isFollower = true

	messages.deleteOnLeaderReport(40)
	parcels.deleteParcelsOnLeaderReport(map[trim.Key]wal.Sequence{{Topic: 1}: 40})
	if len(store.trimmed) != 2 {
		t.Errorf("the store got the trims %q, want only the two safe ones", store.trimmed)
	}
}

// Lost journals, restores and earlier releases can leave any combination of rows.
func TestInvariants_NoStoredStateStopsTheNode(t *testing.T) {
	l, store := newCompactedFollower(t)
	const fields, flags, fieldBits = 7, 5, 2
	deletions := 0
	for combination := range 1 << (fields*fieldBits + flags) {
		var s trim.State
		for _, field := range [fields]*wal.Sequence{&s.CommittedFirstSeq, &s.PreviousFirstSeq, &s.TargetFirstSeq, &s.UnconditionalFirstSeq, &s.LogStart, &s.ReleasedBefore,
			&s.PreparedFirstSeq} {
			*field = wal.Sequence(combination%(1<<fieldBits) + 1)
			combination >>= fieldBits
		}
		j := &l.journalTrimStates[1]
		for i, flag := range [flags]*bool{&l.nodeStatus.isFollower, &l.opts.Alone, &l.metadataAheadOfPlans, &j.hasAllParcelRecords,
			&j.catchingUp} {
			*flag = combination>>i&1 == 1
		}
		store.trimmed = store.trimmed[:0]
		l.removeSegments(l.meta.Topic(1), 0, s)
		deletions += len(store.trimmed)
	}
	if deletions == 0 {
		t.Error("no state has reached the assertions")
	}
}

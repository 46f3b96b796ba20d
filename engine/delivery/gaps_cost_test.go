package delivery

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const importedMessages = 1000

// gapSizes include the longest gap that is opened, and one more.
var gapSizes = []wal.Sequence{1, maxGapSkippedIndividually, maxGapSkippedIndividually + 1, 5000, wal.MaxGapCount}

// importWithGaps commits messages with distinct keys, each after a gap record unless gap is 0.
func (r *rig) importWithGaps(gap wal.Sequence) {
	var records []wal.Record
	for i := range wal.Sequence(importedMessages) {
		rec := wal.Record{Sequence: i*(gap+1) + 1, TimestampMs: r.wallMs, LeaderEpoch: r.epoch}
		if gap > 0 {
			hole := rec
			hole.Flags, hole.Value = wal.GapFlags, wal.GapValue(uint32(gap))
			records = append(records, hole)
		}
		rec.Sequence, rec.Key = rec.Sequence+gap, binary.BigEndian.AppendUint64(nil, uint64(i))
		records = append(records, rec)
	}
	r.store.records[0] = records
	r.round(wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic}, Records: records})
	r.turn()
}

// readCost is what it has taken a group to read a partition. opened counts the sequences in DELIVER items, for each of
// which the leader and every follower need an entry.
type readCost struct{ delivered, opened, commits, reads int }

func (r *rig) jobsCursor() *ledger.Cursor { return r.s.groups.reader(jobsGroup, 0, 0).cur }

// joinJobs adds a member with ample credit to the group, which has the given settings.
func (r *rig) joinJobs(settings *metadata.GroupSettings) *fakeClient {
	if !settings.Shared {
		c, _ := r.subscribe(jobsGroup, true, greedy)
		return c
	}
	w := r.workers(1, 1)[0]
	w.credit(w.sub, protocol.CreditSet, 65535, maxCreditBytes)
	return w.fakeClient
}

// readToEnd acknowledges what c receives until the group has finished the partition.
func (r *rig) readToEnd(c *fakeClient, gap wal.Sequence) (cost readCost) {
	r.t.Helper()
	records, rounds, reads := len(r.journal.committed), r.journal.number, r.store.done
	last := ledger.Sequence(importedMessages * (gap + 1))
	for i := 0; r.jobsCursor().Floor() != last; i++ {
		if i > 3*importedMessages {
			r.t.Fatalf("gap of %d: the group is stuck: %+v", gap, r.jobsCursor().Stats())
		}
		r.completeReads()
		for _, m := range c.take() {
			cost.delivered++
			if m.Sequence != uint64(cost.delivered)*uint64(gap+1) {
				r.t.Fatalf("gap of %d: message %d has sequence %d", gap, cost.delivered, m.Sequence)
			}
			c.ack(&m, 0)
		}
		r.advanceTime(maxLedgerWait)
		r.commit()
	}
	for _, rec := range r.journal.committed[records:] {
		var it ledger.Item
		for d := ledger.NewDecoder(rec.Value); d.Next(&it); {
			for i := 0; it.Kind == ledger.KindDeliver && i < it.Len; i++ {
				_, count := it.Run(i)
				cost.opened += int(count)
			}
		}
	}
	cost.commits, cost.reads = int(r.journal.number-rounds), r.store.done-reads
	return cost
}

// costsOfReading reads an imported partition from the tail, and again from the disk after a reset and a restart.
func costsOfReading(t *testing.T, settings metadata.GroupSettings, gap wal.Sequence) [2]readCost {
	r := newJobsRig(t, 1, settings)
	r.importWithGaps(gap)
	r.advanceTime(2 * settings.MaxAge)
	fromTail := r.readToEnd(r.joinJobs(&settings), gap)

	r.s.ResetGroup(jobsGroup, protocol.Reset{To: protocol.ResetEarliest}, func([]protocol.ResetPosition, error) {})
	r.step()
	r.round()
	r.restart()
	if floor := r.jobsCursor().Floor(); floor != 0 {
		t.Fatalf("gap of %d: the floor is %d after the reset", gap, floor)
	}
	fromDisk := r.readToEnd(r.joinJobs(&settings), gap)

	r.restart()
	s := r.jobsCursor().Stats()
	if s.Acked != uint64(fromDisk.delivered) || s.Acked+s.Skipped != uint64(s.Last) || fromDisk.reads == 0 {
		t.Errorf("gap of %d: after %+v, recovery finds %+v", gap, fromDisk, s)
	}
	return [2]readCost{fromTail, fromDisk}
}

func TestGaps_CostFollowsTheMessages(t *testing.T) {
	for name, settings := range map[string]metadata.GroupSettings{
		"plain":                   {},
		"ordered":                 {Ordered: true},
		"work queue":              {Shared: true},
		"ordered queue":           {Shared: true, Ordered: true},
		"filter":                  {Tags: []string{"other"}},
		"ordered filter":          {Tags: []string{"other"}, Ordered: true},
		"ordered and too old":     {MaxAge: time.Minute, Ordered: true},
		"too old and not reading": {MaxAge: time.Minute, Paused: true},
	} {
		t.Run(name, func(t *testing.T) {
			dense := costsOfReading(t, settings, 0)
			for _, gap := range gapSizes {
				maxOpened := importedMessages * int(2+min(gap, maxGapSkippedIndividually))
				for i, got := range costsOfReading(t, settings, gap) {
					if want := dense[i]; got.delivered != want.delivered || got.opened > maxOpened ||
						got.commits > want.commits+importedMessages/100 || got.reads > want.reads+2 {
						t.Errorf("gap of %d, pass %d: %+v, and without gaps %+v", gap, i+1, got, want)
					}
				}
			}
		})
	}
}

func TestGaps_OneFetchCrossesThemAll(t *testing.T) {
	for _, gap := range gapSizes {
		r := newRig(t, 1, nil)
		r.importWithGaps(gap)
		c := &fakeClient{rig: r, responses: map[uint64][]byte{}, allowsGaps: true}
		c.fetch(rigTopic, 0, 1)
		r.turn()
		if want := uint64(importedMessages * (gap + 1)); c.lastFetched[0] != want {
			t.Errorf("gap of %d: the response ends at %d, want %d", gap, c.lastFetched[0], want)
		}
	}
}

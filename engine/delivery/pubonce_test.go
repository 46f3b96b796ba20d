package delivery

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

var plainQueue = metadata.GroupSettings{Shared: true, Lease: time.Hour}

func TestPubOnce_ARepeatWaitsForTheFirstWrite(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	first, repeat := r.ask(onceRequestOf(0, "a", "b", "a")), r.ask(onceRequestOf(0, "c", "b"))
	r.app.wantResponse(repeat, errNoResponse)
	r.wantOutcomes(first, storedAs(1), storedAs(2), duplicateOf(1))
	r.wantOutcomes(repeat, storedAs(3), duplicateOf(2))

	first, repeat = r.ask(onceRequestOf(0, "d")), r.ask(onceRequestOf(0, "d"))
	r.writes.refuseFirst(port.NewRefusal(protocol.CodeStorageHighWatermark, ""))
	r.wantOutcomes(repeat, storedAs(4))
	r.app.wantResponse(first, protocol.CodeStorageHighWatermark)

	first, repeat = r.ask(onceRequestOf(0, "e")), r.ask(onceRequestOf(0, "e"))
	r.s.RefuseCommitWaiters(protocol.CodeReadOnlyDegraded, "no quorum")
	r.publishOnce("e", 0, duplicateOf(5)) // the stalled write commits after all
	r.app.wantResponse(first, protocol.CodeReadOnlyDegraded)
	r.app.wantResponse(repeat, protocol.CodeReadOnlyDegraded)
	if s := r.s.JobStats(); s.IDs != 5 || s.Duplicates != 3 {
		t.Errorf("%+v", s)
	}
}

func TestPubOnce_HoldsAnIDUntilAWindowAfterItIsDue(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishOnce("a", time.Minute, storedAs(1))
	r.restart()
	r.pass(time.Minute + rigWindow)
	r.publishOnce("a", 0, duplicateOf(1))
	r.pass(time.Millisecond)
	r.publishOnce("a", 0, storedAs(2))

	agedUntil := r.wallMs // as after a step of the clock
	r.opts.Clock.AgeReferenceFunc = func(time.Duration) uint64 { return agedUntil }
	r.pass(time.Hour)
	r.publishOnce("a", 0, duplicateOf(2))
	r.opts.Clock.AgeReferenceFunc = nil
	r.pass(jobs.SweepInterval)
	if r.d.jobs.HasRows() || r.d.jobs.Tick(r.now) != 0 {
		t.Error("an expired id has left a row or a timer")
	}
}

// fillTable adds n rows of a partition to a packed table.
func (r *onceRig) fillTable(table ledger.TableID, topic, partition uint16, n int, value []byte) {
	var c ledger.Changes
	book := r.d.ledger.stateMachine
	for i := range n {
		var name [16]byte
		binary.BigEndian.PutUint64(name[:], uint64(book.Packed(table).Len()+i)*jobs.SequencesPerMarkRow)
		key := ledger.NewPackedKey(topic, 0, partition, name)
		c.Put(table, key[:], value)
	}
	if err := book.Apply(c.Bytes(), r.now, new(ledger.Effects)); err != nil {
		r.t.Fatal(err)
	}
}

// holdIDs adds ids that expire in an hour.
func (r *onceRig) holdIDs(topic uint16, n int) {
	be := binary.BigEndian
	value := be.AppendUint32(be.AppendUint64(be.AppendUint64(nil, 1), r.wallMs), 3_600_000) // sequence, due time, window
	r.fillTable(ledger.DedupTable, topic, 0, n, append(value, 0))
}

func TestPubOnce_AFullTableRefusesOnlyNewIDs(t *testing.T) {
	const otherTopic = rigTopic + 1
	for name, others := range map[string][2]int{
		"a large topic":            {jobs.DefaultMaxIDs - 2, 0},
		"a topic that grows large": {jobs.SmallTopicIDLimit - 2, jobs.DefaultMaxIDs},
		"the reserve":              {1, jobs.DefaultMaxIDs + jobs.SmallTopicExtraIDs - 3},
	} {
		t.Run(name, func(t *testing.T) {
			r := newOnceRig(t, plainQueue)
			r.publishTopics(&metadata.TopicCreated{Topic: otherTopic, Partitions: 2, Name: "other"})
			r.holdIDs(rigTopic, others[0])
			if others[1] > 0 {
				r.holdIDs(otherTopic, others[1])
			}
			full := protocol.OnceOutcome{Status: protocol.OnceTableFull}
			r.ask(onceRequestOf(0, "a"))
			r.wantOutcomes(r.ask(onceRequestOf(0, "b", "c", "c")), storedAs(2), full, full)
			r.pass(rigWindow)
			r.wantOutcomes(r.ask(onceRequestOf(0, "c", "a", "b")), full, duplicateOf(1), duplicateOf(2))
			if s := r.s.JobStats(); s.IDs != uint64(others[0]+others[1]+2) || s.IDTableUsage < 1 || s.RefusedIDs != 3 {
				t.Errorf("%+v", s)
			}
			r.pass(jobs.SweepInterval)
			r.publishOnce("c", 0, storedAs(3))
		})
	}
}

func TestPubOnce_ALargeTableIsCheckpointedOffTheLoop(t *testing.T) {
	for _, closes := range []bool{false, true} {
		r := newOnceRig(t, plainQueue)
		r.holdIDs(rigTopic, jobs.SmallTopicIDLimit)
		r.publishOnce("a", 0, storedAs(1))
		r.d.saveCursorCheckpoint(r.d.ledger)
		if len(r.store.snapshots) > 0 {
			t.Fatal("the loop has copied the table")
		}
		if closes {
			r.s.Close()
		} else {
			await.True(t, "the checkpoint is saved", func() bool {
				r.turn()
				return len(r.store.snapshots) > 0
			})
		}
		r.restart()
		r.publishOnce("a", 0, duplicateOf(1))
		if n := r.s.JobStats().IDs; n != jobs.SmallTopicIDLimit+1 {
			t.Errorf("%d ids are held after the restart", n)
		}
	}
}

func TestPubOnce_ARefusedRequestStoresNothing(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.app.wantResponse(r.ask(onceRequestOf(0, "a", "")), protocol.CodeBadBatch)
	for want, change := range map[protocol.ErrorCode]func(*protocol.PubOnce){
		protocol.CodeBadBatch:         func(m *protocol.PubOnce) { m.Messages[0].Batch = []byte("no batch") },
		protocol.CodeUnknownTopic:     func(m *protocol.PubOnce) { m.Incarnation++ },
		protocol.CodeUnknownPartition: func(m *protocol.PubOnce) { m.Partition++ },
		protocol.CodeInvalidTopic: func(m *protocol.PubOnce) {
			r.EnsureTopic("$dlq.jobs", 1, func(id uint16, _ error) { m.TopicID = uint32(id) })
		},
	} {
		m := onceRequestOf(0, "a")
		change(m)
		r.app.wantResponse(r.ask(m), want)
	}
	if len(r.writes.queued) > 0 {
		t.Error("something was written")
	}
}

func TestPubOnce_BoundsTheWaitingRequests(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	m := onceRequestOf(0, "a")
	last := r.ask(m)
	for range jobs.MaxQueuedRequests {
		last = r.app.send(protocol.OpPubOnce, m.AppendFrame(nil))
	}
	r.app.wantResponse(r.ask(m), protocol.CodeBackpressure)
	r.wantOutcomes(last, duplicateOf(1))
}

func TestPubOnce_ALostMessageCanBePublishedAgain(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishOnce("kept", 0, storedAs(1))
	r.publishOnce("lost", 0, storedAs(2))
	r.store.records[0], r.d.ensurePartition(rigTopic, 0).Last = r.store.records[0][:1], 1
	r.restart()
	r.advanceTime(time.Second)
	r.publishOnce("kept", 0, duplicateOf(1))
	r.publishOnce("lost", 0, storedAs(2))
	r.pass(2 * jobs.SweepInterval)
	r.publishOnce("lost", 0, duplicateOf(2))
}

func TestPubOnce_ALeaderWithoutItsLeaseReportsNoDuplicate(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishOnce("a", 0, storedAs(1))
	node, holdsLease := new(Replica), func() bool { return false }
	node.HoldsLease.Store(&holdsLease)
	r.s.cfg.Replica = node
	r.app.wantResponse(r.ask(onceRequestOf(0, "a")), protocol.CodeReadOnlyDegraded)
}

// resendOf returns a request with protocol.OnceDropResend for a message that is due at dueMs.
func (r *onceRig) resendOf(id string, dueMs uint64) *protocol.PubOnce {
	m := onceRequestOf(time.Duration(dueMs-r.wallMs)*time.Millisecond, id)
	m.Messages[0].WindowMs |= protocol.OnceDropResend
	m.Messages[0].DueMs = dueMs
	return m
}

func TestPubOnce_AResendIsDroppedOnlyForItsWindowAndHoldsNoID(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	due := r.wallMs + 3_600_000
	r.wantOutcomes(r.ask(r.resendOf("a", due)), storedAs(1))
	r.cancel("a", 0, protocol.CodeUnknownMessage)
	r.cancel("a", 1, nil)
	r.restart()
	r.pass(rigWindow)
	r.wantOutcomes(r.ask(r.resendOf("a", due)), duplicateOf(1))
	r.wantOutcomes(r.ask(r.resendOf("a", due+1)), storedAs(2))
	r.publishOnce("a", time.Hour, storedAs(3))
	r.pass(time.Millisecond)
	r.wantOutcomes(r.ask(r.resendOf("a", due)), storedAs(4))
}

func TestPubOnce_ResendsLeaveMostOfTheTableToIDs(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.holdIDs(rigTopic, jobs.DefaultMaxIDs/4-1)
	due := r.wallMs + 3_600_000
	r.wantOutcomes(r.ask(r.resendOf("a", due)), storedAs(1))
	r.wantOutcomes(r.ask(r.resendOf("b", due)), protocol.OnceOutcome{Status: protocol.OnceTableFull})
	r.publishOnce("b", 0, storedAs(2))
	if s := r.s.JobStats(); s.RefusedIDs != 0 {
		t.Errorf("%+v", s)
	}
}

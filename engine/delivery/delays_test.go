package delivery

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// parcelJournal commits each write with the next round. Parcels take the rig's path of dead letters.
type parcelJournal struct {
	*fakeJournal
	store *fakeStore
}

func (j parcelJournal) ProposeWrite(_ int, w *port.Write) bool {
	for _, m := range w.Messages {
		j.letterTopic, j.letters = m.Topic, append(j.letters, wal.Record{Value: slices.Clone(m.Record.Value)})
		binary.BigEndian.PutUint64(w.Changes.Bytes()[m.SequenceOffset:], uint64(len(j.store.letters[m.Topic])+len(j.letters)))
	}
	j.proposals = append(j.proposals, wal.Record{ProducerSeq: w.ProposalID(), Value: slices.Clone(w.Changes.Bytes())})
	return true
}

// timerRig is a rig with tiny timers whose groups acknowledge everything. It checks each delivery against the messages
// that the group expects.
type timerRig struct {
	*rig
	groups []*expectedGroup
}

type expectedGroup struct {
	id       uint16
	ordered  bool
	client   *fakeClient
	expected map[uint64]bool
	// mayRepeat were acknowledged, but a crash may have lost that.
	mayRepeat map[uint64]bool
	last      uint64
}

func newTimerRig(t testing.TB) *timerRig {
	r := &timerRig{rig: newRig(t, 1, func(c *Config) {
		c.Journals, c.UsesTestLimits, c.TailCacheBytes = parcelJournal{c.Journals.(*fakeJournal), c.Store.(*fakeStore)}, true, 8<<10
	})}
	r.trackGroup(rigGroup, false)
	return r
}

func (r *timerRig) trackGroup(id uint16, ordered bool) {
	g := &expectedGroup{id: id, ordered: ordered}
	r.groups = append(r.groups, g)
	r.expectFrom(g, 1)
	r.connect(g)
}

func (r *timerRig) connect(g *expectedGroup) {
	g.client, _ = r.subscribe(g.id, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 60_000, 64<<20 })
}

func (r *timerRig) join(ordered bool) {
	id := uint16(len(r.groups) + 1)
	r.apply(&metadata.GroupCreated{Group: id, Topic: rigTopic, Name: fmt.Sprint("g", id), Settings: metadata.GroupSettings{Ordered: ordered}})
	r.s.OnGroupCreated(id, rigTopic, protocol.StartEarliest)
	r.trackGroup(id, ordered)
}

// expectFrom resets a group's expectation to the messages from a sequence on that are stored, in segments or parcels.
func (r *timerRig) expectFrom(g *expectedGroup, from uint64) {
	g.expected, g.mayRepeat, g.last = map[uint64]bool{}, map[uint64]bool{}, 0
	for seq := max(from, uint64(r.store.oldest)); seq <= uint64(len(r.store.records[0])); seq++ {
		g.expected[seq] = true
	}
	for _, pc := range r.d.ensurePartition(rigTopic, 0).parcels.Between(0, r.store.oldest) {
		stored, _ := r.d.ensurePartition(rigTopic, 0).parcels.ParcelFrom(wal.Sequence(pc.Span.First))
		var rec wal.Record
		for it := wal.Records(r.timerRecords()[stored.StoredAtSequence-1].Value); it.Next(&rec); {
			if uint64(rec.Sequence) >= from {
				g.expected[uint64(rec.Sequence)] = true
			}
		}
	}
}

func (r *timerRig) publish(delay time.Duration) {
	seq := uint64(len(r.store.records[0]) + 1)
	for _, g := range r.groups {
		g.expected[seq] = true
	}
	r.publishDelayed(0, fmt.Sprintf("%100d", seq), delay)
}

// consume checks and acknowledges what the groups have been sent.
func (r *timerRig) consume() (n int) {
	r.t.Helper()
	for _, g := range r.groups {
		for _, m := range g.client.take() {
			rec := &r.store.records[0][m.Sequence-1]
			switch n++; {
			case string(m.Value) != string(rec.Value):
				r.t.Fatalf("message %d is %q", m.Sequence, m.Value)
			case rec.DelayMs > 0 && r.wallMs <= dueMs(rec):
				r.t.Fatalf("group %d got %d %d ms early", g.id, m.Sequence, dueMs(rec)-r.wallMs)
			case !g.expected[m.Sequence] && !g.mayRepeat[m.Sequence]:
				r.t.Fatalf("group %d got %d, which it is not owed", g.id, m.Sequence)
			case g.ordered && m.Sequence < g.last:
				r.t.Fatalf("ordered group %d got %d after %d", g.id, m.Sequence, g.last)
			}
			delete(g.expected, m.Sequence)
			g.mayRepeat[m.Sequence], g.last = true, m.Sequence
			g.client.ack(&m, 0)
		}
	}
	r.turn()
	return n
}

// settle runs until nothing moves. Then each group must have got exactly what is due, and its numbers must say so.
func (r *timerRig) settle() {
	r.t.Helper()
	for idle, start := 0, r.now; idle < 3; idle++ {
		if r.now-start > 10*time.Minute {
			r.t.Fatal("delivery does not come to rest")
		}
		r.advanceTime(noMemoryRetryDelay)
		r.d.onRoundsWritten(r.journal.number)
		for r.commit(); r.completeReads()+r.consume()+len(r.journal.proposals) > 0; r.commit() {
			idle = 0
		}
	}
	for _, g := range r.groups {
		clear(g.mayRepeat)
		floor := uint64(len(r.store.records[0]))
		for seq := range g.expected {
			floor = min(floor, seq-1)
		}
		for seq := range g.expected {
			if due := dueMs(&r.store.records[0][seq-1]); due+50 < r.wallMs && (!g.ordered || seq == floor+1) {
				r.t.Fatalf("group %d has not got %d, due %d ms ago", g.id, seq, r.wallMs-due)
			}
		}
		// A group that starts inside a parcel knows its numbers only approximately until it has read the parcel.
		cur := r.s.groups.reader(g.id, 0, 0).cur
		s, inexact := cur.Stats(), false
		if span, ok := cur.SpanAt(s.Floor + 1); ok {
			inexact = span.Adopted
		}
		if s.Dropped != 0 || s.Unsettled < uint64(len(g.expected)) || uint64(s.Floor) > floor || (!inexact && uint64(s.Floor) != floor) {
			r.t.Fatalf("group %d is owed %d messages after %d, but has %+v", g.id, len(g.expected), floor, s)
		}
	}
	if r.trouble != "" {
		r.t.Fatal(r.d.ledger.fatalErr)
	}
}

func (r *timerRig) timerRecords() []wal.Record {
	return r.store.letters[r.meta.TopicByName(port.TimerTopic).ID]
}

// runRetention is a retention check for a topic that keeps nothing by itself. With abandon, the trim is prepared but
// not made.
func (r *timerRig) runRetention(abandon bool) {
	topic, p := r.meta.Topic(rigTopic), r.d.ensurePartition(rigTopic, 0)
	e := &wal.Expiry{Topic: rigTopic, Bytes: 1, NowMs: r.wallMs, KeepDelayed: true}
	r.s.ExpireParcels(topic, e)
	for _, b := range r.s.ReclaimParcels() {
		clear(r.timerRecords()[:b.First-1])
	}
	needed := r.s.OldestNeededSeqs(topic, false)
	if needed == nil || needed[0] <= p.firstSeqAfterPendingTrim() {
		return
	}
	all := wal.DelayedRange{First: p.firstSeqAfterPendingTrim(), Next: needed[0], CutoffMs: r.wallMs, BySize: true}
	for _, rec := range r.store.records[0][all.First-1 : all.Next-1] {
		all.DueMs = max(all.DueMs, dueMs(&rec))
	}
	e.Found, e.Delayed = []wal.Beginning{{First: needed[0]}}, []wal.DelayedRange{all}
	var found []wal.Beginning
	r.s.PreserveDelayedBeforeTrim(e, func(b []wal.Beginning) { found = b })
	r.settle()
	if len(found) != 1 || found[0].First != needed[0] {
		r.t.Fatalf("the trim to %d has become %v", needed[0], found)
	}
	if !abandon {
		r.store.oldest = found[0].First
		r.s.SetFirstSequence(rigTopic, 0, found[0].First)
		r.s.DropRemovedMessages(rigTopic, 0)
	}
}

func (r *timerRig) crash() {
	r.store.dropReads()
	r.restart()
	for _, g := range r.groups {
		g.last = 0
		r.connect(g)
	}
}

func (r *timerRig) reset(to uint64) {
	g := r.groups[0]
	r.settle()
	r.expectFrom(g, to)
	if _, err := r.resetTo(protocol.Reset{To: protocol.ResetSequence, Value: to, Options: protocol.ResetDropDelayed}); err != nil {
		r.t.Fatal(err)
	}
}

func TestTimers_EveryGroupGetsWhatIsDueAndNothingElse(t *testing.T) {
	var spans, stored uint64
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, rng := newTimerRig(t), rand.New(rand.NewPCG(seed, 0))
			for range 250 {
				switch n := rng.IntN(100); {
				case n < 45:
					for range 1 + rng.IntN(6) {
						r.publish(time.Duration(rng.IntN(3)*rng.IntN(1<<(8+seed%8))) * time.Millisecond)
					}
				case n < 55:
					r.advanceTime(time.Duration(rng.IntN(600)) * time.Millisecond)
				case n < 62:
					r.round()
					r.turn()
				case n < 68:
					r.completeReads()
				case n < 76:
					r.consume()
				case n < 84:
					r.settle()
				case n < 92:
					r.runRetention(n == 84)
				case n < 94:
					r.d.saveCursorCheckpoint(r.d.ledger)
				case n < 97:
					r.crash()
				case n < 98:
					r.reset(uint64(1 + rng.IntN(len(r.store.records[0])+1)))
				case len(r.groups) < 4:
					r.join(n == 99 && seed%2 == 0)
					r.commit()
				}
				var now TimerStats
				now.addPartition(r.d.ensurePartition(rigTopic, 0))
				spans, stored = spans+now.Spans, stored+now.Stored
			}
			r.settle()
			r.advanceTime(2 * time.Minute)
			r.settle()
			r.runRetention(false)
			r.runRetention(false)
			r.advanceTime(indexSweepInterval)
			r.settle()
			rows, indexes := r.d.timerStore.RowCount(), len(r.d.delayScheduler.indexes.all)
			if rows != 0 || indexes != 0 {
				t.Errorf("%d parcels and %d indexes are left", rows, indexes)
			}
			for _, g := range r.groups {
				if s := r.s.groups.reader(g.id, 0, 0).cur.Stats(); len(g.expected) != 0 || s.Depth != 0 || s.Acked != uint64(s.Last-s.Start) {
					t.Errorf("group %d is owed %d messages and has %+v", g.id, len(g.expected), s)
				}
			}
		})
	}
	if spans == 0 || stored == 0 {
		t.Errorf("the runs saw %d spans and %d stored messages", spans, stored)
	}
}

func TestTimers_AGroupThatBecomesOrderedWaitsForItsSpans(t *testing.T) {
	r := newTimerRig(t)
	for i := range 100 {
		r.publish(time.Duration(100-i) * time.Second)
	}
	r.settle()
	r.apply(&metadata.GroupChanged{Group: rigGroup, Settings: metadata.GroupSettings{Ordered: true}})
	r.s.OnGroupConfigured(rigGroup)
	r.groups[0].ordered = true
	r.publish(0)
	for range 11 {
		r.advanceTime(10 * time.Second)
		r.settle()
	}
	if g := r.groups[0]; len(g.expected) != 0 || g.last != 101 {
		t.Errorf("%d messages are missing, and the last one was %d", len(g.expected), g.last)
	}
}

func TestTimers_SettingTheClockBackDoesNotExtendDelays(t *testing.T) {
	r := newTimerRig(t)
	for range 100 {
		r.publish(time.Minute)
	}
	r.settle()
	r.wallMs -= 365 * 86_400_000
	wait := func(d time.Duration) int {
		for r.advanceTime(d); r.completeReads()+len(r.journal.proposals) > 0; {
			r.commit()
		}
		return len(r.groups[0].client.take())
	}
	if early := wait(maxSpanWait) + wait(40*time.Second); early != 0 {
		t.Fatalf("%d messages came early", early)
	}
	if got := wait(21 * time.Second); got != 100 {
		t.Errorf("%d of 100 messages have come", got)
	}
}

func TestTimers_OneLongDelayDoesNotPinTheTimerStore(t *testing.T) {
	r := newTimerRig(t)
	r.publish(30 * 24 * time.Hour)
	for range 20 {
		r.publish(time.Minute)
		r.settle()
		r.runRetention(false)
		r.advanceTime(2 * time.Minute)
		r.settle()
	}
	r.runRetention(false)
	r.settle()
	store, first := r.d.hiddenPartition(port.TimerTopic), r.s.ReclaimParcels()[0].First
	if store.Last < 20 || store.Last-first > 3 {
		t.Errorf("the timer store has to keep %d to %d", first, store.Last)
	}
	r.crash()
	r.advanceTime(30 * 24 * time.Hour)
	r.settle()
	if len(r.groups[0].expected) != 0 {
		t.Errorf("%v are missing", r.groups[0].expected)
	}
}

func TestTimers_GroupsShareTheReadsOfASpan(t *testing.T) {
	readsWith := func(groups int) int {
		r := newTimerRig(t)
		for len(r.groups) < groups {
			r.join(false)
		}
		for range 10 {
			r.publish(time.Minute)
		}
		r.settle()
		r.crash() // empties the tail
		r.store.done = 0
		r.advanceTime(57 * time.Second)
		r.settle()
		return r.store.done
	}
	if one, five := readsWith(1), readsWith(5); one == 0 || five != one {
		t.Errorf("%d reads for one group and %d for five", one, five)
	}
}

// BenchmarkTimers_Schedule measures how long a group takes to pass a delayed message.
func BenchmarkTimers_Schedule(b *testing.B) {
	r, rng := newRig(b, 1, nil), rand.New(rand.NewPCG(1, 1))
	for id := range uint16(10) {
		if id > 0 {
			r.addGroup(id+1, protocol.StartEarliest)
		}
		r.subscribe(id+1, true, nil)
	}
	run := wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic}, Records: make([]wal.Record, 1000)}
	seq, value := wal.Sequence(0), make([]byte, 100)
	for b.Loop() {
		for i := range run.Records {
			seq++
			run.Records[i] = wal.Record{Sequence: seq, TimestampMs: r.wallMs, DelayMs: 3_600_000 + rng.Uint32N(1<<29), Value: value}
		}
		r.round(run)
		r.turn()
		r.d.onRoundsWritten(r.journal.number)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(10*seq), "ns/message/group")
}

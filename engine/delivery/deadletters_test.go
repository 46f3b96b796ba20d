package delivery

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/delivery/dlq"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// deadLetterTexts describes the stored dead letters of all topics: "sequence reason xAttempts", with the partition if
// it is not 0.
func (r *rig) deadLetterTexts() (texts []string) {
	r.t.Helper()
	for topic, stored := range r.store.letters {
		for i := range stored {
			var e deadletter.Envelope
			value, err := e.Decode(stored[i].Value)
			if err != nil {
				r.t.Fatalf("topic %d: %v", topic, err)
			}
			if m := r.store.records[e.Partition][e.Sequence-1]; !bytes.Equal(m.Value, value) || e.PublishedMs != m.TimestampMs || e.ProducerID != m.ProducerID {
				r.t.Fatalf("the letter of %d is not the message", e.Sequence)
			}
			text := fmt.Sprintf("%d %v x%d", e.Sequence, e.Reason, e.Attempts)
			if e.Partition > 0 {
				text = fmt.Sprintf("%d:%s", e.Partition, text)
			}
			texts = append(texts, text)
		}
	}
	slices.Sort(texts)
	return texts
}

func (r *rig) wantDeadLetters(want ...string) {
	r.t.Helper()
	if got := r.deadLetterTexts(); !slices.Equal(got, want) {
		r.t.Fatalf("dead letters %q, want %q", got, want)
	}
}

func (r *rig) stats() GroupStats {
	var g GroupStats
	g.ID = rigGroup
	r.s.FillGroupStats(&g)
	return g
}

// wantSums checks what must hold of the group's numbers at any moment.
func (r *rig) wantSums() {
	r.t.Helper()
	if g := r.stats(); g.Published != g.Acknowledged+g.Dropped+g.InFlight+g.Waiting || g.DLQ > g.Dropped {
		r.t.Fatalf("the group's numbers don't add up: %+v", g)
	}
}

func TestLetters_FifthFailureMovesTheMessageOnce(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(2)...)
	for attempt := uint16(1); attempt <= 5; attempt++ {
		for _, m := range cl.take() {
			if m.Sequence == 2 {
				cl.ack(&m, 0)
				continue
			}
			if m.Attempt != attempt {
				t.Fatalf("attempt %d, want %d", m.Attempt, attempt)
			}
			req := cl.nack(&m, protocol.NackRetryLater)
			r.turn()
			r.commit()
			cl.wantResponse(req, nil)
		}
		r.wantSums()
		r.advanceTime(31 * time.Second)
		r.commit()
	}
	cl.want(0)
	r.wantDeadLetters("1 nack x5")
	if g := r.stats(); g.Acknowledged != 1 || g.Dropped != 1 || g.DLQ != 1 || g.Waiting != 0 || g.Lag != 0 {
		t.Fatalf("%+v", g)
	}
	if o := r.d.deadLetterWriter.Load(); o.Unfinished+o.Proposed+o.Active != 0 || o.ProposedBytes != 0 {
		t.Fatalf("something is left: %+v", r.d.deadLetterWriter.Load())
	}
	r.restart()
	if g := r.stats(); g.Acknowledged != 1 || g.Dropped != 1 || g.DLQ != 1 {
		t.Fatalf("after a restart %+v", g)
	}
}

func TestLetters_RejectGetsItsResponseOnceTheDeadLetterIsStored(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	r.commit()
	req := cl.nack(&m, protocol.NackReject)
	for steps := 0; len(r.store.letters) == 0; steps++ {
		cl.wantResponse(req, errNoResponse)
		if steps > 5 {
			t.Fatal("no letter comes")
		}
		r.turn()
		r.round()
	}
	cl.wantResponse(req, nil)
	r.turn()
	r.commit()
	r.wantDeadLetters("1 rejected x1")
}

func TestLetters_MessageNoLongerInMemoryIsReadFromDisk(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publish(0, values(3)...)
	r.d.onRoundsWritten(r.journal.number)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.completeReads()
	m := cl.want(3)[1]
	r.commit()
	cl.nack(&m, protocol.NackReject)
	r.turn()
	r.commit()
	r.wantDeadLetters()
	r.completeReads()
	r.commit()
	r.wantDeadLetters("2 rejected x1")
}

func TestLetters_UnreadableMessageIsKeptAndTriedAgain(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publish(0, values(1)...)
	r.d.onRoundsWritten(r.journal.number)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.completeReads()
	m := cl.want(1)[0]
	req := cl.nack(&m, protocol.NackReject)
	r.turn()
	r.commit()
	r.store.err = errors.New("bad sector")
	r.completeReads()
	cl.wantResponse(req, protocol.CodeDLQUnavailable)
	r.store.err = nil
	r.advanceTime(dlq.MaxBackoff + time.Second)
	r.completeReads()
	r.commit()
	r.wantDeadLetters("1 rejected x1")
	cl.want(0)
}

func TestLetters_UnwritableTopicKeepsTheMessageAndOnlyTheWritingIsRetried(t *testing.T) {
	for name, broken := range map[string]func(r *rig, on bool){
		"the letter is refused": func(r *rig, on bool) {
			r.journal.refuse = ""
			if on {
				r.journal.refuse = "no space"
			}
		},
		"the topic can't be created": func(r *rig, on bool) {
			r.createTopicErr = nil
			if on {
				r.createTopicErr = protocol.CodeMetadataReadOnly
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 1, nil)
			cl, _ := r.subscribe(rigGroup, true, nil)
			r.publish(0, values(3)...)
			ms := cl.want(3)
			r.commit()
			broken(r, true)
			for i := range ms {
				req := cl.nack(&ms[i], protocol.NackReject)
				r.turn()
				r.commit()
				cl.wantResponse(req, protocol.CodeDLQUnavailable)
			}
			tries := 0
			for range 600 {
				r.advanceTime(100 * time.Millisecond)
				tries += len(r.journal.refused)
				r.commit()
			}
			cl.want(0)
			if g := r.stats(); g.Waiting != 3 || g.Dropped != 0 || tries > 20 {
				t.Fatalf("%d tries in a minute, %+v", tries, g)
			}
			r.restart()
			cl, _ = r.subscribe(rigGroup, true, nil)
			r.advanceTime(time.Minute)
			r.commit()
			cl.want(0)
			broken(r, false)
			r.advanceTime(dlq.MaxBackoff)
			for range 3 {
				r.commit()
				r.completeReads()
			}
			r.wantDeadLetters("1 rejected x1", "2 rejected x1", "3 rejected x1")
			r.wantSums()
		})
	}
}

// The broker dies after every possible number of commits between the rejection and the end.
func TestLetters_ExactlyOneWhereverTheBrokerDies(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		for dies := range 6 {
			r := newRig(t, 2, nil)
			cl, _ := r.subscribe(rigGroup, true, nil)
			r.publish(0, values(40)...)
			r.publish(1, values(1)...)
			ms := cl.take()
			r.commit()
			for i := range ms {
				cl.nack(&ms[i], protocol.NackReject)
			}
			r.turn()
			for range dies {
				r.round()
				r.turn()
			}
			if snapshot {
				r.d.saveCursorCheckpoint(r.d.ledger)
				r.journal.committed = nil
			}
			for range 2 {
				r.restart()
				cl, _ = r.subscribe(rigGroup, true, nil)
				r.turn()
				r.completeReads()
				r.commit()
			}
			for range 10 {
				for _, m := range cl.take() {
					if len(r.deadLetterTexts()) == 41 {
						t.Fatalf("dead after %d rounds: %d is delivered although it has a letter", dies, m.Sequence)
					}
					cl.nack(&m, protocol.NackReject) // its rejection was lost
				}
				r.turn()
				r.completeReads()
				r.commit()
			}
			if n := len(r.deadLetterTexts()); n != 41 {
				t.Fatalf("dead after %d rounds (snapshot %v): %d letters, want 41", dies, snapshot, n)
			}
			if g := r.stats(); g.Dropped != 41 || g.DLQ != 41 || g.Lag != 0 {
				t.Fatalf("dead after %d rounds: %+v", dies, g)
			}
		}
	}
}

// crashBeforeDrop restarts the broker between a rejected message's dead letter and its DROP, and publishes another
// message.
func (r *rig) crashBeforeDrop() *fakeClient {
	r.t.Helper()
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	cl.nack(&cl.want(1)[0], protocol.NackReject)
	for len(r.store.letters) == 0 {
		r.turn()
		r.round()
	}
	r.restart()
	cl, _ = r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	r.commit()
	return cl
}

func TestLetters_FailedSearchBacksOffAndIsReported(t *testing.T) {
	r := newRig(t, 1, nil)
	r.store.err = errors.New("bad sector")
	cl := r.crashBeforeDrop()
	req := cl.nack(&cl.want(1)[0], protocol.NackReject)
	r.turn()
	r.commit()
	r.completeReads()
	cl.wantResponse(req, protocol.CodeDLQUnavailable)
	for range 600 {
		r.advanceTime(100 * time.Millisecond)
		r.completeReads()
	}
	if r.store.done > 10 {
		t.Errorf("the topic was read %d times in a minute", r.store.done)
	}
	r.store.err = nil
	r.advanceTime(dlq.MaxBackoff)
	r.completeReads()
	r.commit()
	r.wantDeadLetters("1 rejected x1", "2 rejected x1")
}

func TestLetters_SearchFindsDeadLettersInTheTail(t *testing.T) {
	r := newRig(t, 1, nil)
	r.store.oldest = 1 << 60 // nothing is on disk
	cl := r.crashBeforeDrop()
	for topic, stored := range r.store.letters {
		round := wal.NewTestRound(r.pool, r.epoch, 1, wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: topic}, Records: stored})
		r.s.AddRecoveredRoundToTail(0, round)
		round.Release()
	}
	cl.nack(&cl.want(1)[0], protocol.NackReject)
	for range 3 {
		r.advanceTime(time.Second)
		r.completeReads()
		r.commit()
	}
	r.wantDeadLetters("1 rejected x1", "2 rejected x1")
}

func TestLetters_DeadLetterIsNotDeadLetteredAgain(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	cl.nack(&m, protocol.NackReject)
	r.turn()
	r.commit()
	r.wantDeadLetters("1 rejected x1")
	// The group reads its own dead letters and rejects them.
	topic := r.meta.TopicByName("$dlq.g").ID
	second := r.addReader(topic)
	dl, s := r.subscribe(second, true, func(s *Subscription) { s.Topic = topic })
	for range 3 {
		r.completeReads()
		letter := dl.want(1)[0]
		req := dl.nack(&letter, protocol.NackReject)
		r.turn()
		r.commit()
		dl.wantResponse(req, protocol.CodeDLQPathOverflow)
		r.wantDeadLetters("1 rejected x1")
		g := GroupStats{ID: second}
		r.s.FillGroupStats(&g)
		if g.Dropped != 1 || g.DLQ != 0 || g.Lag != 0 {
			t.Fatalf("%+v", g)
		}
		// Another group reads the same dead letter: the record is still there.
		r.s.CloseSub(s, true)
		second = r.addReader(topic)
		dl, s = r.subscribe(second, true, func(s *Subscription) { s.Topic = topic })
	}
}

// A dead-letter topic can be deleted unless a write to it is in progress, and is created again for the next dead
// letter.
func TestLetters_TopicCanBeDeletedOnlyWithoutWritesInProgress(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(2)...)
	got := cl.want(2)
	cl.nack(&got[0], protocol.NackReject)
	r.turn()
	for { // EXHAUSTED is proposed, then the dead letter, then DROP
		letters := r.meta.TopicByName("$dlq.g")
		if letters != nil && r.s.groups[rigGroup].reader0().deadLetters.Len() > 0 && r.s.DetachDeadLetterTopic(letters) {
			t.Fatal("the topic may go though a letter is on its way there")
		}
		if len(r.journal.proposals)+len(r.journal.letters) == 0 {
			break
		}
		r.round()
		r.turn()
	}
	r.wantDeadLetters("1 rejected x1")
	old := r.meta.TopicByName("$dlq.g")
	if !r.s.DetachDeadLetterTopic(old) {
		t.Fatal("nothing is on its way, and the topic can't go")
	}
	r.apply(&metadata.TopicDeleted{Topic: old.ID})
	r.publishTopics()
	r.s.OnTopicDeleted(old.ID)
	cl.nack(&got[1], protocol.NackReject)
	r.turn()
	r.commit()
	recreated := r.meta.TopicByName("$dlq.g")
	if recreated == nil || recreated.ID == old.ID {
		t.Fatalf("the topic after a deletion: %+v", recreated)
	}
	if p := r.d.ensurePartition(recreated.ID, 0); p == nil || p.Last != 1 {
		t.Fatalf("%+v", p)
	}
	r.restart()
	r.turn()
	r.commit()
	if p := r.d.ensurePartition(recreated.ID, 0); p.Last != 1 {
		t.Fatalf("%d letters of one message", p.Last)
	}
	r.wantSums()
}

// reader0 is the group's reader of partition 0.
func (g *groupDelivery) reader0() *groupReader {
	for rd := range g.readers() {
		return rd
	}
	return nil
}

// addReader makes a group of the next id that reads topic.
func (r *rig) addReader(topic uint16) uint16 {
	id := r.meta.LastGroup() + 1
	r.apply(&metadata.GroupCreated{Group: id, Topic: topic, Name: fmt.Sprint("g", id)})
	r.s.OnGroupCreated(id, topic, protocol.StartEarliest)
	r.turn()
	r.commit()
	return id
}

func TestLetters_WorkIsBounded(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages = 5000; s.WindowBytes = 64 << 20 })
	for range 40 {
		r.publish(0, values(50)...)
	}
	ms := cl.take()
	r.commit()
	for i := range ms {
		cl.nack(&ms[i], protocol.NackReject)
	}
	r.turn()
	for len(r.journal.proposals)+len(r.journal.letters) > 0 {
		if n := len(r.journal.letters); n > dlq.MaxActive || r.d.deadLetterWriter.Load().Active > dlq.MaxActive {
			t.Fatalf("%d letters are proposed, %d under way", n, r.d.deadLetterWriter.Load().Active)
		}
		r.round()
		r.turn()
	}
	if n := len(r.deadLetterTexts()); n != 2000 {
		t.Fatalf("%d letters of 2000", n)
	}
	if c := r.s.groups[rigGroup].readerSets[0].readers[0].cur; c.Floor() != ledger.Sequence(2000) {
		t.Fatalf("floor %d", c.Floor())
	}
}

func TestLetters_DeletedGroupLeavesNothing(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(100)...)
	ms := cl.take()
	r.commit()
	var reqs []uint64
	for i := range ms {
		reqs = append(reqs, cl.nack(&ms[i], protocol.NackReject))
	}
	r.turn()
	r.round()
	r.turn()
	r.round()
	r.turn()
	r.s.CloseSub(s, true)
	r.s.OnGroupDeleted(rigGroup)
	r.turn()
	r.commit()
	for _, q := range reqs {
		cl.wantResponse(q, nil)
	}
	if o := r.d.deadLetterWriter.Load(); o.Unfinished+o.Proposed+o.Active+o.QueuedGroups != 0 || o.ProposedBytes != 0 {
		t.Fatalf("something is left: %+v", o)
	}
}

// restartIntoSearch restarts the broker after two dead letters whose DROPs are not committed, so that it searches for
// them. It returns their topic.
func (r *rig) restartIntoSearch() (letters uint16) {
	r.t.Helper()
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(2)...)
	for _, m := range cl.want(2) {
		cl.nack(&m, protocol.NackReject)
	}
	for len(r.deadLetterTexts()) < 2 {
		r.turn()
		r.round()
	}
	r.restart()
	r.turn()
	if len(r.store.reads) != 1 {
		r.t.Fatalf("%d reads", len(r.store.reads))
	}
	return r.meta.TopicByName("$dlq.g").ID
}

// deleteTopic deletes a topic, and what was stored of it.
func (r *rig) deleteTopic(id uint16) {
	r.apply(&metadata.TopicDeleted{Topic: id})
	r.publishTopics()
	r.s.OnTopicDeleted(id)
	delete(r.store.letters, id)
}

func TestLetters_SearchEndsWithItsGroup(t *testing.T) {
	r := newRig(t, 1, nil)
	letters := r.restartIntoSearch()
	r.s.OnGroupDeleted(rigGroup)
	r.deleteTopic(letters)
	r.completeReads()
	for range 100 {
		r.advanceTime(time.Second)
		if n := r.completeReads(); n > 0 || r.d.deadLetterWriter.Load().QueuedGroups > 0 {
			t.Fatalf("%d more reads, %d groups with letters", n, r.d.deadLetterWriter.Load().QueuedGroups)
		}
	}
	if r.meta.TopicByName("$dlq.g") != nil {
		t.Error("the dead-letter topic was recreated for nobody")
	}
}

// During a search, the group is reset and the dead-letter topic deleted. The next dead letter goes to a new topic.
func TestLetters_SearchEndsWithItsTopic(t *testing.T) {
	r := newRig(t, 1, nil)
	letters := r.restartIntoSearch()
	r.store.err = wal.ErrNoMemory
	r.completeReads()
	r.store.err = nil
	if _, err := r.resetTo(protocol.Reset{To: protocol.ResetEarliest}); err != nil {
		t.Fatal(err)
	}
	if !r.s.DetachDeadLetterTopic(r.meta.Topic(letters)) {
		t.Fatal("the topic can't go")
	}
	r.deleteTopic(letters)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.completeReads()
	m := cl.want(2)[0]
	cl.nack(&m, protocol.NackReject)
	for range 10 {
		r.advanceTime(time.Second)
		r.completeReads()
		r.commit()
	}
	r.wantDeadLetters("1 rejected x1")
}

func TestDelivery_ChangedSettingsApplyToMessagesInFlight(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.DefaultMaxAttempts = 3 })
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	cl.nack(&m, protocol.NackRetryNow)
	r.turn()
	r.commit()
	m = cl.want(1)[0]
	r.meta.Group(rigGroup).Settings.MaxAttempts = 2
	r.s.OnGroupConfigured(rigGroup)
	cl.nack(&m, protocol.NackRetryNow)
	r.turn()
	r.commit()
	cl.want(0)
	r.wantDeadLetters("1 nack x2")
}

func TestDelivery_RetriesFollowTheGroupSchedule(t *testing.T) {
	r := newRig(t, 1, nil)
	r.meta.Group(rigGroup).Settings = metadata.GroupSettings{Retry: metadata.RetryList, Delays: []time.Duration{5 * time.Second, 10 * time.Second}, MaxAttempts: 3}
	r.s.OnGroupConfigured(rigGroup)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	for _, delay := range []time.Duration{5 * time.Second, 10 * time.Second} {
		m := cl.want(1)[0]
		cl.nack(&m, protocol.NackRetryLater)
		r.turn()
		r.commit()
		r.advanceTime(delay - 100*time.Millisecond)
		cl.want(0)
		r.advanceTime(200 * time.Millisecond)
	}
	m := cl.want(1)[0]
	cl.nack(&m, protocol.NackRetryLater)
	r.turn()
	r.commit()
	r.wantDeadLetters("1 nack x3")
}

// An explicit maximum of attempts applies to ordered groups too, and the partition continues after the dead letter.
func TestDelivery_OrderedGroupContinuesAfterADeadLetter(t *testing.T) {
	r := newRig(t, 1, nil)
	r.meta.Group(rigGroup).Settings = metadata.GroupSettings{Ordered: true, MaxAttempts: 2}
	r.s.OnGroupConfigured(rigGroup)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(3)...)
	for attempt := uint16(1); attempt <= 2; attempt++ {
		m := cl.want(1)[0]
		if m.Sequence != 1 || m.Attempt != attempt {
			t.Fatalf("message %d, attempt %d", m.Sequence, m.Attempt)
		}
		cl.nack(&m, protocol.NackRetryLater)
		r.turn()
		r.commit()
		r.advanceTime(1100 * time.Millisecond)
	}
	r.commit()
	for want := uint64(2); want <= 3; want++ {
		m := cl.want(1)[0]
		if m.Sequence != want {
			t.Fatalf("message %d, want %d", m.Sequence, want)
		}
		cl.ack(&m, 0)
		r.turn()
		r.commit()
	}
	r.wantDeadLetters("1 nack x2")
	r.wantSums()
}

// When several dead letters are refused together, all their NACKs fail at once.
func TestLetters_WritesRefusedTogetherFailAllTheirNACKs(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(5)...)
	ms := cl.want(5)
	r.commit()
	r.journal.refuse = "no space"
	var reqs []uint64
	for i := range ms {
		reqs = append(reqs, cl.nack(&ms[i], protocol.NackReject))
	}
	r.turn()
	r.commit()
	for _, q := range reqs {
		cl.wantResponse(q, protocol.CodeDLQUnavailable)
	}
}

// A group with very many dead letters does not keep those of another one waiting.
func TestLetters_GroupsTakeTurns(t *testing.T) {
	r := newRig(t, 1, nil)
	r.addGroup(2, protocol.StartEarliest)
	wide := func(s *Subscription) { s.WindowMessages, s.WindowBytes = 5000, 64<<20 }
	one, _ := r.subscribe(rigGroup, true, wide)
	two, _ := r.subscribe(2, true, wide)
	for range 20 {
		r.publish(0, values(50)...)
	}
	many, few := one.take(), two.take()[:3]
	r.commit()
	for i := range many {
		one.nack(&many[i], protocol.NackReject)
	}
	for i := range few {
		two.nack(&few[i], protocol.NackReject)
	}
	r.turn()
	for len(r.journal.proposals)+len(r.journal.letters) > 0 {
		r.round()
		r.turn()
		if g := (GroupStats{ID: 2}); true {
			r.s.FillGroupStats(&g)
			if g.DLQ == 3 {
				break
			}
		}
	}
	if n := r.stats().DLQ; n > 500 {
		t.Fatalf("the other group's three letters waited for %d", n)
	}
	r.commit()
}

// Proposed dead letters delay ledger and metadata records, so only a few large ones are proposed at a time.
func TestLetters_ProposedBytesAreBounded(t *testing.T) {
	const messages = 30
	r := newRig(t, 1, nil)
	r.publishN(0, messages, 1<<20)
	cl, _ := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = messages, 64<<20 })
	for _, m := range cl.want(messages) {
		cl.nack(&m, protocol.NackReject)
	}
	r.turn()
	for j := r.journal; len(j.proposals)+len(j.letters) > 0; r.turn() {
		r.round()
		if got := r.d.deadLetterWriter.Load().ProposedBytes; got >= dlq.MaxProposedBytes+2<<20 {
			t.Fatalf("%d bytes of letters are proposed", got)
		}
	}
	if got := len(r.deadLetterTexts()); got != messages {
		t.Errorf("%d letters are stored, want %d", got, messages)
	}
}

package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

const allWaiting = protocol.RetriesAllMessages | protocol.RetriesAllPartitions

// operatorRig has a work queue with order per key. Messages 1 and 2 have the keys a and b, have failed and wait for an
// hour. Message 3 waits for key a.
type operatorRig struct {
	*rig
	w        worker
	operator *fakeClient
}

func keyedForAnHour() metadata.GroupSettings {
	s := orderedWithRetries(true)
	s.Lease, s.MaxAttempts = time.Hour, 5
	return s
}

func newOperatorRig(t *testing.T) *operatorRig {
	r := &operatorRig{rig: newJobsRig(t, 1, keyedForAnHour())}
	r.operator = &fakeClient{rig: r.rig, id: 1000, responses: map[uint64][]byte{}}
	r.w = r.workers(1, 16)[0]
	for _, key := range []string{"a", "b", "a"} {
		r.publishKey(key)
	}
	for _, m := range r.w.want(2) {
		r.w.send(protocol.OpNack, (&protocol.Nack{
			SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
			OwnershipEpoch: m.OwnershipEpoch, Flags: protocol.NackFlagDelay | protocol.NackFlagError,
			DelayMs: 3_600_000, Error: "declined",
		}).AppendFrame(nil))
	}
	r.settle(time.Minute)
	return r
}

// ask sends a request about the work queue, and takes a turn without committing.
func (r *operatorRig) ask(action protocol.RetriesAction, seq uint64, flags uint8) (req uint64) {
	m := protocol.Retries{
		TopicID: rigTopic, Incarnation: protocol.UnknownIncarnation, Action: action, Sequence: seq, Limit: 1,
		Group: []byte("jobs"), Flags: flags,
	}
	c := r.operator
	c.req++
	r.s.ServeRetriesRequest(&port.Request{Client: c, Req: c.req, Op: protocol.OpRetries}, m.AppendFrame(nil)[protocol.HeaderSize:])
	r.turn()
	return c.req
}

// do is ask for a request that must succeed.
func (r *operatorRig) do(action protocol.RetriesAction, seq uint64, flags uint8) (result protocol.RetriesResult) {
	r.t.Helper()
	req := r.ask(action, seq, flags)
	r.settle(0)
	r.operator.wantResponse(req, nil)
	var ok protocol.OKFrame
	if ok.Decode(r.operator.responses[req][protocol.HeaderSize:]) != nil || result.Decode(ok.Result) != nil {
		r.t.Fatal("the response is malformed")
	}
	return result
}

func (r *operatorRig) restartWorker() {
	r.restart()
	r.w = r.workers(1, 16)[0]
	r.settle(0)
}

// wantJob requires the worker to get exactly one message.
func (r *operatorRig) wantJob(seq uint64, attempt uint16) protocol.Msg {
	r.t.Helper()
	m := r.w.want(1)[0]
	if m.Sequence != seq || m.Attempt != attempt {
		r.t.Fatalf("got attempt %d of message %d, want attempt %d of %d", m.Attempt, m.Sequence, attempt, seq)
	}
	return m
}

func TestRetries_ListsWhatWaitsInPages(t *testing.T) {
	r := newOperatorRig(t)
	first := r.do(protocol.RetriesList, 0, protocol.RetriesErrors)
	w, left := first.List[0], time.Duration(first.List[0].DueMs-r.wallMs)*time.Millisecond
	if first.Messages != 2 || !first.More || w.Sequence != 1 || w.Failures != 1 || w.Flags != protocol.RetryFlagBlocks ||
		string(w.Error) != "declined" || left.Round(time.Minute) != 59*time.Minute {
		t.Errorf("the first page is %+v", first)
	}
	second := r.do(protocol.RetriesList, 2, 0)
	if w := second.List[0]; second.More || w.Sequence != 2 || w.Flags != 0 || len(w.Error) > 0 {
		t.Errorf("the second page is %+v", second)
	}
}

func TestRetries_ARetryIsCommittedFirstUsesNoAttemptAndKeepsTheOrder(t *testing.T) {
	r := newOperatorRig(t)
	if got := r.do(protocol.RetriesRetry, 0, allWaiting|protocol.RetriesDryRun); got.Messages != 2 {
		t.Errorf("the dry run counts %+v", got)
	}
	req := r.ask(protocol.RetriesRetry, 1, 0)
	r.operator.wantResponse(req, errNoResponse)
	r.w.want(0)
	r.settle(0)
	r.operator.wantResponse(req, nil)
	r.w.finish(r.wantJob(1, 2))
	r.wantJob(3, 1)
}

func TestRetries_AConfirmedChangeSurvivesARestartAndAnUnconfirmedOneNeedNot(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		r := newOperatorRig(t)
		r.restart() // without a member, so the keys are not known
		r.do(protocol.RetriesRetry, 1, 0)
		if checkpoint {
			r.d.saveCursorCheckpoint(r.d.ledger)
		}
		r.ask(protocol.RetriesRetry, 2, 0)
		r.restartWorker()
		r.wantJob(1, 2)
	}
}

func TestRetries_ADeadLetterIsStoredBeforeTheResponseAndFreesItsKey(t *testing.T) {
	r := newOperatorRig(t)
	req := r.ask(protocol.RetriesDeadLetter, 0, allWaiting)
	for len(r.store.letters[r.journal.letterTopic]) < 2 {
		r.operator.wantResponse(req, errNoResponse)
		r.w.want(0)
		r.round()
		r.turn()
		r.completeReads()
	}
	r.settle(0)
	r.operator.wantResponse(req, nil)
	r.wantJob(3, 1)
	r.operator.wantResponse(r.ask(protocol.RetriesDeadLetter, 1, 0), protocol.CodeMessageNotRetrying)
}

func TestRetries_ACommittedDecisionIsDeadLetteredOnceAfterARestart(t *testing.T) {
	r := newOperatorRig(t)
	r.ask(protocol.RetriesDeadLetter, 1, 0)
	r.round()
	r.restartWorker()
	r.wantJob(3, 1)
	if n := len(r.store.letters[r.journal.letterTopic]); n != 1 {
		t.Errorf("%d dead letters", n)
	}
}

func TestRetries_OnlyForceTakesARunningJob(t *testing.T) {
	r := newOperatorRig(t)
	r.do(protocol.RetriesRetry, 1, 0)
	running := r.wantJob(1, 2)
	r.operator.wantResponse(r.ask(protocol.RetriesRetry, 1, 0), protocol.CodeMessageInFlight)
	r.operator.wantResponse(r.ask(protocol.RetriesDeadLetter, 1, 0), protocol.CodeMessageInFlight)
	if got := r.do(protocol.RetriesDeadLetter, 0, allWaiting); got.Messages != 1 || got.InFlight != 1 || got.Taken {
		t.Errorf("dead-lettering all: %+v", got)
	}
	r.w.want(0)
	if got := r.do(protocol.RetriesDeadLetter, 1, protocol.RetriesForce); !got.Taken {
		t.Errorf("by force: %+v", got)
	}
	r.wantJob(3, 1)
	r.w.wantResponse(r.w.ack(&running, 0), protocol.CodeUnknownDelivery)
}

func TestRetries_OnlyForceTakesAJobThatAnEarlierLeaderMayHaveDelivered(t *testing.T) {
	for members := range 2 { // a partitioned group, and a work queue
		settings := metadata.GroupSettings{Shared: members > 0, Lease: time.Hour, MaxAttempts: 5,
			Retry: metadata.RetryList, Delays: []time.Duration{time.Hour}}
		r := &operatorRig{rig: newJobsRig(t, 1, settings)}
		r.operator = &fakeClient{rig: r.rig, id: 1000, responses: map[uint64][]byte{}}
		r.w = r.members(members, 16)[0]
		r.publishN(0, 3, 1)
		for _, m := range r.w.want(3) {
			r.w.nack(&m, protocol.NackRetryLater)
		}
		r.settle(0)
		for _, seq := range []uint64{1, 2} {
			r.do(protocol.RetriesRetry, seq, 0)
			r.wantJob(seq, 2)
		}
		r.restart()
		group := metadata.Group{Settings: settings, Members: []metadata.Member{{ID: r.w.sub.Member}}}
		r.s.groups[jobsGroup].disconnectedMembers.startWaiting(&group, nil, r.d.monotonicNow)

		r.operator.wantResponse(r.ask(protocol.RetriesDeadLetter, 1, 0), protocol.CodeMessageInFlight)
		if got := r.do(protocol.RetriesDeadLetter, 0, allWaiting); got.Messages != 1 || got.InFlight != 2 {
			t.Errorf("dead-lettering all: %+v", got)
		}
		if got := r.do(protocol.RetriesDeadLetter, 1, protocol.RetriesForce); !got.Taken {
			t.Errorf("by force: %+v", got)
		}
		r.settle(rejoinTimeout)
		if got := r.do(protocol.RetriesDeadLetter, 2, 0); got.Messages != 1 || got.Taken {
			t.Errorf("after the members' time to rejoin: %+v", got)
		}
	}
}

func TestRetries_ARetryIsNoDeadLetterAfterTheAttemptsWereLowered(t *testing.T) {
	r := newOperatorRig(t)
	settings := keyedForAnHour()
	settings.MaxAttempts = 1
	r.reconfigure(settings)
	r.do(protocol.RetriesRetry, 2, 0)
	r.wantJob(2, 2)
}

func TestRetries_RefusesWhatItCannotDoSafely(t *testing.T) {
	r := newOperatorRig(t)
	for _, seq := range []uint64{0, 3, 4} {
		r.operator.wantResponse(r.ask(protocol.RetriesDeadLetter, seq, protocol.RetriesForce),
			protocol.CodeMessageNotRetrying)
	}

	absent := &r.s.groups[jobsGroup].disconnectedMembers // as on a new leader
	absent.resumeDeadline = r.now + time.Second
	absent.memberCount.Add(1)
	r.operator.wantResponse(r.ask(protocol.RetriesDeadLetter, 0, allWaiting), protocol.CodeBackpressure)
	r.settle(time.Second)

	req := r.ask(protocol.RetriesRetry, 0, allWaiting)
	r.s.RefuseCommitWaiters(protocol.CodeQuorumLost, "")
	r.operator.wantResponse(req, protocol.CodeQuorumLost)
	r.settle(0)
}

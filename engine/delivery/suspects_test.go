package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// suspectsRig has n suspects that are due in a second, from a member of a work queue that died.
func suspectsRig(t *testing.T, partitions uint16, n int) *rig {
	r := newJobsRig(t, partitions, metadata.GroupSettings{Shared: true, MaxAttempts: 2})
	dead := r.workers(1, 100)[0]
	for i := range n {
		r.publishN(uint16(i)%partitions, 1, 1)
	}
	dead.want(n)
	r.s.CloseSub(dead.sub, false)
	r.turn()
	r.commit()
	return r
}

// finish acknowledges messages and returns their credit.
func (w worker) finish(messages ...protocol.Msg) {
	for i := range messages {
		w.ack(&messages[i], 0)
		w.credit(w.sub, protocol.CreditAdd, 1, uint32(len(messages[i].Value)))
	}
	w.rig.turn()
	w.rig.commit()
}

func (w worker) wantAttempt(attempt uint16) protocol.Msg {
	w.rig.t.Helper()
	m := w.want(1)[0]
	if m.Attempt != attempt {
		w.rig.t.Fatalf("got attempt %d of sequence %d, want attempt %d", m.Attempt, m.Sequence, attempt)
	}
	return m
}

func TestSuspects_HalfOfTheMembersTakeOneAndNothingElse(t *testing.T) {
	for _, partitions := range []uint16{1, 4} {
		r := suspectsRig(t, partitions, 4)
		w := r.workers(3, 4)
		r.advanceTime(2 * time.Second)
		first, second := w[0].wantAttempt(2), w[1].wantAttempt(2)
		w[2].want(0)
		r.publishN(0, 4, 1)
		w[2].want(4)
		w[0].finish(first)
		w[0].wantAttempt(2)
		r.publishN(0, 1, 1)
		for _, w := range w {
			w.want(0)
		}
		w[1].finish(second)
		w[1].wantAttempt(1)
	}
}

func TestSuspects_OneMemberIsDrainedWhileTheOthersGoOn(t *testing.T) {
	r := suspectsRig(t, 1, 1)
	w := r.workers(2, 2)
	r.publishN(0, 100, 1)
	drained, other := w[0].want(2), w[1].want(2)
	r.advanceTime(2 * time.Second)
	w[0].finish(drained[0])
	w[0].want(0)
	w[1].finish(other[0])
	w[1].wantAttempt(1)
	w[0].finish(drained[1])
	w[0].finish(w[0].wantAttempt(2))
	w[0].want(2)
}

func TestSuspects_ExpiryAndResetEndTheIsolation(t *testing.T) {
	r := suspectsRig(t, 1, 1)
	w := r.workers(1, 4)[0]
	r.advanceTime(2 * time.Second)
	w.wantAttempt(2)
	r.publishN(0, 1, 1)
	w.want(0)
	r.advanceTime(time.Minute)
	w.wantAttempt(1)
	r.s.groups.reader(jobsGroup, 0, 0).cur.Seek(2)
	r.turn()
	r.commit()
	if n := w.sub.consumer.heldLeaseCount.Load(); n != 0 {
		t.Errorf("the member counts as holding %d messages after a reset", n)
	}
}

func TestSuspects_AResumedOneStaysAlone(t *testing.T) {
	r := suspectsRig(t, 1, 1)
	r.advanceTime(2 * time.Second)
	m := r.workers(1, 4)[0].wantAttempt(2)
	r.restart()
	w := r.workers(1, 0)[0]
	r.s.groups[jobsGroup].disconnectedMembers.leasesByMember.Store(w.sub.Member, nil)
	w.wantResponse(w.ack(&m, protocol.AckFlagProgress|protocol.AckFlagResume), nil)
	w.credit(w.sub, protocol.CreditSet, 4, 1000)
	r.publishN(0, 1, 1)
	w.want(0)
	w.finish(m)
	w.wantAttempt(1)
}

func TestSuspects_AProxyIsNotIsolated(t *testing.T) {
	r := suspectsRig(t, 1, 2)
	w, _ := r.subscribeShared(func(s *Subscription) { s.IsProxy = true })
	r.advanceTime(2 * time.Second)
	r.publishN(0, 1, 1)
	w.want(3)
}

func TestSuspects_TheOwnerOfSeveralPartitionsGetsOneAtATime(t *testing.T) {
	r := newJobsRig(t, 3, metadata.GroupSettings{MaxAttempts: 2})
	dead, sub := r.subscribe(jobsGroup, true, nil)
	r.publishN(0, 1, 1)
	r.publishN(1, 1, 1)
	dead.want(2)
	r.s.CloseSub(sub, false)
	r.turn()
	r.commit()
	c, sub := r.subscribe(jobsGroup, true, nil)
	w := worker{c, sub}
	r.publishN(2, 1, 1)
	fresh := w.wantAttempt(1)
	r.advanceTime(2 * time.Second)
	r.publishN(2, 1, 1)
	w.want(0)
	w.finish(fresh)
	suspects := 0
	for suspects < 2 {
		m := w.want(1)[0]
		suspects += int(m.Attempt) - 1
		w.finish(m)
	}
}

// subscribeShared adds a member with credit for 4 to the work queue.
func (r *rig) subscribeShared(adjust func(*Subscription)) (*fakeClient, *Subscription) {
	r.lastClientID++
	c := &fakeClient{rig: r, id: r.lastClientID, responses: map[uint64][]byte{}}
	sub := &Subscription{Client: c, ID: 1, Group: jobsGroup, Topic: rigTopic, Member: r.lastClientID, PushesWithoutPull: true}
	adjust(sub)
	r.s.OpenSub(sub)
	c.credit(sub, protocol.CreditSet, 4, 1000)
	r.turn()
	return c, sub
}

func releaseOf(m *protocol.Msg) []byte {
	return (&protocol.Nack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Flags: protocol.NackFlagRelease}).AppendFrame(nil)
}

func TestShared_ResizingKeepsWhatIsOutstandingAndReleasingCostsNoAttempt(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxAttempts: 1})
	c, sub := r.subscribeShared(func(s *Subscription) { s.WantsLeaseFrames = true })
	r.publishN(0, 3, 1)
	held := c.want(3)
	c.credit(sub, protocol.CreditResize, 1, 0)
	other := r.workers(1, 1)[0]
	c.wantResponse(c.send(protocol.OpNack, releaseOf(&held[2])), nil)
	c.credit(sub, protocol.CreditAdd, 1, 1)
	r.turn()
	if m := other.wantAttempt(1); m.Sequence != held[2].Sequence {
		t.Errorf("the other member got sequence %d", m.Sequence)
	}
	r.publishN(0, 5, 1)
	c.want(0)
	c.credit(sub, protocol.CreditResize, 3, 0)
	r.turn()
	c.want(1)
}

func TestShared_ReleaseAndResizeMustBeNegotiated(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
	w := r.workers(2, 1)
	r.publishN(0, 1, 1)
	w[0].wantResponse(w[0].send(protocol.OpNack, releaseOf(&w[0].want(1)[0])), protocol.CodeMalformedPayload)
	resize := protocol.Credit{SubscriptionID: 1, Mode: protocol.CreditResize}
	w[1].wantResponse(w[1].send(protocol.OpCredit, resize.AppendFrame(nil)), protocol.CodeMalformedPayload)
}

func TestShared_AConnectionLostWithoutAQuorumCostsNoAttempt(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxAttempts: 1})
	w := r.workers(2, 1)
	r.publishN(0, 1, 1)
	w[0].want(1)
	state := r.s.state
	frozen := state
	frozen.FrozenReason = "no quorum"
	r.s.SetState(frozen)
	r.s.CloseSub(w[0].sub, false)
	r.s.SetState(state)
	r.turn()
	r.commit()
	w[1].wantAttempt(1)
}

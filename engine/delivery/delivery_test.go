package delivery

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func values(n int) [][]byte {
	var vs [][]byte
	for i := range n {
		vs = append(vs, fmt.Appendf(nil, "value %d", i))
	}
	return vs
}

func TestDelivery_StreamDeliversInOrderAndAckIsConfirmedWhenDurable(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(3)...)
	ms := cl.want(3)
	for i, m := range ms {
		if m.Sequence != uint64(i)+1 || string(m.Value) != fmt.Sprintf("value %d", i) || m.Attempt != 1 || m.SubscriptionID != s.ID ||
			m.OwnershipEpoch != 100 || m.ProducerID != 9 || m.DeliveryID>>40 != rigEpoch {
			t.Fatalf("message %d: %+v", i, m)
		}
	}
	r.commit() // the DELIVER record
	first, third := cl.ack(&ms[0], 0), cl.ack(&ms[2], 0)
	r.turn()
	cl.wantResponse(first, errNoResponse)
	if n := len(r.journal.proposals); n != 1 {
		t.Fatalf("%d records for two ACKs of one turn", n)
	}
	r.commit()
	cl.wantResponse(first, nil)
	cl.wantResponse(third, nil)
	cur := r.s.groups[rigGroup].readerSets[0].readers[0].cur
	if cur.Floor() != 1 {
		t.Fatalf("floor %d, want 1", cur.Floor())
	}
	again := cl.ack(&ms[0], 0)
	cl.wantResponse(again, protocol.CodeUnknownDelivery)
	second := cl.ack(&ms[1], 0)
	r.turn()
	r.commit()
	cl.wantResponse(second, nil)
	if cur.Floor() != 3 {
		t.Fatalf("floor %d, want 3", cur.Floor())
	}
}

func TestDelivery_RequestsAreCheckedByTheirEpochs(t *testing.T) {
	r := newRig(t, 2, nil)
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.MembershipEpoch, s.AssignmentEpoch = 3, 4 })
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	stale := m
	stale.OwnershipEpoch++
	cl.wantResponse(cl.ack(&stale, 0), protocol.CodeStaleOwner)
	cl.wantResponse(cl.nack(&stale, protocol.NackRetryLater), protocol.CodeStaleOwner)
	other := m
	other.DeliveryID++
	cl.wantResponse(cl.ack(&other, 0), protocol.CodeUnknownDelivery)
	other = m
	other.Partition = 2
	cl.wantResponse(cl.ack(&other, 0), protocol.CodeUnknownPartition)
	other = m
	other.SubscriptionID++
	cl.wantResponse(cl.ack(&other, 0), protocol.CodeUnknownMember)
	other = m
	other.TopicID++
	cl.wantResponse(cl.ack(&other, 0), protocol.CodeUnknownDelivery)

	pull := func(adjust func(*protocol.Pull)) uint64 {
		return cl.pull(s, func(p *protocol.Pull) {
			p.MembershipEpoch, p.AssignmentEpoch = 3, 4
			adjust(p)
		})
	}
	cl.wantResponse(pull(func(p *protocol.Pull) { p.MembershipEpoch = 2 }), protocol.CodeStaleGeneration)
	cl.wantResponse(pull(func(p *protocol.Pull) { p.AssignmentEpoch = 3 }), protocol.CodeStaleGeneration)
	cl.wantResponse(pull(func(p *protocol.Pull) { p.MemberID++ }), protocol.CodeUnknownMember)
	cl.wantResponse(pull(func(p *protocol.Pull) { p.OwnershipEpochs = []uint64{100, 99} }), protocol.CodeStaleGeneration)
	for _, epochs := range [][]uint64{nil, {100}, {101, 100}} {
		req := pull(func(p *protocol.Pull) { p.OwnershipEpochs = epochs })
		r.turn()
		cl.wantResponse(req, nil)
	}

	// The partition moves to another member: its epoch is not ours.
	r.s.RevokePartition(rigGroup, 0, 1, 101, true)
	_, s2 := r.subscribe(rigGroup, false, nil)
	r.s.RevokePartition(rigGroup, 0, 0, 200, true)
	r.s.AssignPartition(s, 0, 300)
	_ = s2
	cl.wantResponse(pull(func(p *protocol.Pull) { p.OwnershipEpochs = []uint64{201} }), protocol.CodeNotOwner)
	cl.wantResponse(pull(func(p *protocol.Pull) { p.OwnershipEpochs = []uint64{100} }), protocol.CodeStaleGeneration)
	cl.wantResponse(cl.ack(&m, 0), protocol.CodeStaleOwner)

	s.EndedCode, s.EndedText = protocol.CodeUnknownMember, "removed"
	cl.wantResponse(cl.ack(&m, 0), protocol.CodeUnknownMember)
	bad := cl.send(protocol.OpAck, make([]byte, protocol.HeaderSize+3))
	cl.wantResponse(bad, protocol.CodeMalformedPayload)
	if cl.last != bad {
		t.Fatal("a malformed ACK does not end the connection")
	}
}

func TestDelivery_PullTakesWhatItAsksFor(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, false, nil)
	for range 10 {
		r.publish(0, make([]byte, 100))
	}
	cl.want(0)
	for _, tc := range []struct {
		name string
		pull func(*protocol.Pull)
		want int
	}{
		{"count", func(p *protocol.Pull) { p.MaxMsgs = 3 }, 3},
		{"bytes", func(p *protocol.Pull) { p.MaxBytes = 250 }, 2},
		{"the first message ignores max_bytes", func(p *protocol.Pull) { p.MaxBytes = 10 }, 1},
		{"all there is", nil, 4},
		{"nothing there, no wait", nil, 0},
	} {
		req := cl.pull(s, tc.pull)
		r.turn()
		cl.wantResponse(req, nil)
		if n := len(cl.take()); n != tc.want {
			t.Fatalf("%s: %d messages, want %d", tc.name, n, tc.want)
		}
	}
	if n := cl.pulls.Load(); n != 0 {
		t.Fatalf("%d PULLs are counted as waiting", n)
	}
}

// While nothing can be committed, the lease clock is stopped. Waiting for its deadlines would make the loop spin.
func TestCoordinator_SleepsWhileTheLeaseClockIsStopped(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, false, nil)
	r.publish(0, make([]byte, 100))
	cl.pull(s, nil)
	r.turn()
	cl.want(1) // its lease runs
	r.commit()
	turn := func(want time.Duration) {
		t.Helper()
		if got := r.step(); got != want {
			t.Errorf("the next turn is due in %v, want %v", got, want)
		}
	}
	req := cl.pull(s, func(p *protocol.Pull) { p.WaitMs, p.MinBytes = 2000, 1000 })
	r.freeze("no quorum")
	turn(2 * time.Second)
	r.now += 1500 * time.Millisecond
	turn(500 * time.Millisecond)
	cl.wantResponse(req, errNoResponse)
	r.now += 500 * time.Millisecond
	turn(-1)
	cl.wantResponse(req, nil)
	r.now += time.Hour
	turn(-1)
	r.freeze("")
	if due := r.step(); due <= 0 || due > time.Minute {
		t.Fatalf("the next turn is due in %v although the lease runs again", due)
	}
}

// A follower may get a partition's messages before the topic's metadata, which is in another log. It has those messages
// once it leads, unless the topic was deleted by then.
func TestDelivery_FollowerKeepsMessagesOfTopicsNotYetInItsMetadata(t *testing.T) {
	r := newRig(t, 1, nil)
	round := func(topic uint16) {
		rec := wal.Record{Sequence: 1, ProducerID: 9, ProducerSeq: 1, LeaderEpoch: r.epoch, Value: []byte("early")}
		r.journal.number++
		rd := wal.NewTestRound(r.pool, r.epoch, r.journal.number,
			wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: topic}, Records: []wal.Record{rec}})
		r.d.applyFollowerRound(rd)
		rd.Release()
	}
	const later, deleted = 7, 8
	round(later)
	if r.d.parts.get(later, 0) != nil {
		t.Error("a node that leads keeps messages of a topic that does not exist")
	}
	r.s.state.IsFollower = true
	round(later)
	round(deleted)
	if err := r.meta.Apply(3, 1, &metadata.TopicCreated{Topic: later, Partitions: 1, Name: "later"}); err != nil {
		t.Fatal(err)
	}
	r.s.state.IsFollower = false
	r.publishTopics()
	r.s.FinishRecovery()
	if p := r.d.parts.get(later, 0); p == nil || p.First != 1 || p.Last != 1 || p.holdsDeadLetters {
		t.Errorf("the partition of a topic that was heard of later is %+v", p)
	}
	if r.d.parts.get(deleted, 0) != nil {
		t.Error("a partition of a topic that does not exist is kept")
	}
}

func TestDelivery_PullWaits(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.PollMaxWait = 2 * time.Second })
	cl, s := r.subscribe(rigGroup, false, nil)
	wait := func(p *protocol.Pull) { p.WaitMs, p.MinBytes = 60_000, 150 }

	t.Run("for min_bytes", func(t *testing.T) {
		req := cl.pull(s, wait)
		r.publish(0, make([]byte, 100))
		cl.wantResponse(req, errNoResponse)
		if cl.pulls.Load() != 1 {
			t.Fatal("the waiting PULL is not counted")
		}
		r.publish(0, make([]byte, 100))
		cl.wantResponse(req, nil)
		cl.want(2)
	})
	t.Run("at most poll_max_wait", func(t *testing.T) {
		req := cl.pull(s, wait)
		r.advanceTime(1900 * time.Millisecond)
		cl.wantResponse(req, errNoResponse)
		r.advanceTime(200 * time.Millisecond)
		cl.wantResponse(req, nil)
		cl.want(0)
	})
	t.Run("until another request arrives", func(t *testing.T) {
		req := cl.pull(s, wait)
		r.publish(0, make([]byte, 100))
		cl.wantResponse(req, errNoResponse)
		r.d.interruptPulls(cl)
		r.turn()
		cl.wantResponse(req, nil)
		cl.want(1)
	})
	t.Run("two of them, not three", func(t *testing.T) {
		a, b := cl.pull(s, wait), cl.pull(s, wait)
		third := cl.pull(s, wait)
		cl.wantResponse(third, protocol.CodeMaxWaitingPulls)
		r.publish(0, make([]byte, 200))
		cl.wantResponse(a, nil)
		cl.wantResponse(b, errNoResponse)
		r.d.interruptPulls(cl)
		r.turn()
		cl.wantResponse(b, nil)
		cl.want(1)
	})
	t.Run("until the subscription ends", func(t *testing.T) {
		req := cl.pull(s, wait)
		s.EndedCode, s.EndedText = protocol.CodeUnknownMember, "removed"
		r.s.CloseSub(s, true)
		cl.wantResponse(req, protocol.CodeUnknownMember)
		if len(r.d.pullTimers.heap) != 0 || cl.pulls.Load() != 0 {
			t.Fatal("the PULL is still there")
		}
		r.advanceTime(10 * time.Second)
	})
}

func TestDelivery_CreditCountsDownAndIsClamped(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 3, 1000 })
	for range 6 {
		r.publish(0, make([]byte, 100))
	}
	ms := cl.want(3)
	cl.ack(&ms[0], 0)
	r.turn()
	r.commit()
	cl.want(0) // an ACK alone returns none
	res := cl.credit(s, protocol.CreditAdd, 1, 100)
	if res != (protocol.CreditResult{GrantedCount: 1, GrantedBytes: 100, OutstandingCount: 2, OutstandingBytes: 200}) {
		t.Fatalf("ADD 1: %+v", res)
	}
	r.turn()
	cl.want(1)
	res = cl.credit(s, protocol.CreditAdd, 100, 100_000)
	if res != (protocol.CreditResult{GrantedCount: 3, GrantedBytes: 300}) {
		t.Fatalf("ADD beyond the window: %+v", res)
	}
	res = cl.credit(s, protocol.CreditSet, 1, 1<<31)
	if res != (protocol.CreditResult{GrantedCount: 1, GrantedBytes: maxCreditBytes, CreditEpoch: 1}) {
		t.Fatalf("SET: %+v", res)
	}
	r.turn()
	cl.want(1)
	cl.credit(s, protocol.CreditSet, 10, 150)
	r.turn()
	cl.want(1) // the last one
	r.publish(0, make([]byte, 100))
	cl.want(0) // 50 bytes are left
	cl.credit(s, protocol.CreditAdd, 1, 50)
	r.turn()
	cl.want(1)
}

func TestDelivery_PullWithoutCreditIsRefused(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, false, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 2, 250 })
	r.publishN(0, 3, 100)
	req := cl.pull(s, func(p *protocol.Pull) { p.WaitMs = 1000 })
	r.turn()
	cl.wantResponse(req, nil)
	cl.want(2)
	cl.wantResponse(cl.pull(s, nil), protocol.CodeNoCredit)
	cl.credit(s, protocol.CreditAdd, 1, 0)
	req = cl.pull(s, func(p *protocol.Pull) { p.WaitMs = 1000 })
	r.turn()
	cl.wantResponse(req, protocol.CodeNoCredit) // 50 bytes are left
}

// A message larger than the credit window lies between small ones.
func TestDelivery_MessageLargerThanTheWindowIsNamedAndNotLost(t *testing.T) {
	for _, stream := range []bool{true, false} {
		t.Run(fmt.Sprintf("stream=%v", stream), func(t *testing.T) {
			r := newRig(t, 2, nil)
			cl, s := r.subscribe(rigGroup, stream, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 100, 1000 })
			pull := func() uint64 {
				if stream {
					r.turn()
					return 0
				}
				req := cl.pull(s, func(p *protocol.Pull) { p.WaitMs = 100 })
				r.turn()
				return req
			}
			r.publish(0, make([]byte, 10))
			r.publish(0, make([]byte, 5000))
			r.publish(0, make([]byte, 10))
			r.publish(1, make([]byte, 10))
			req := pull()
			if n := len(cl.take()); n != 2 {
				t.Fatalf("%d messages came before the large one and from the other partition, want 2", n)
			}
			if !stream {
				cl.wantResponse(req, nil)
			}
			req = pull()
			var err error
			if stream {
				if len(cl.errs) != 1 || cl.errs[0].RequestOp != protocol.OpMsg {
					t.Fatalf("pushed errors: %+v", cl.errs)
				}
				err = cl.errs[0].Err()
			} else {
				err = cl.response(req)
			}
			for _, part := range []string{"topic 1 ", "partition 0 ", "sequence 2 ", "5000 bytes"} {
				if !errors.Is(err, protocol.CodeMessageExceedsCredit) || !strings.Contains(err.Error(), part) {
					t.Fatalf("error %v does not say %q", err, part)
				}
			}
			// The other partition goes on.
			r.publish(1, make([]byte, 10))
			pull()
			cl.want(1)
			if len(cl.errs) > 1 {
				t.Fatal("the error is pushed again and again")
			}
			cl.credit(s, protocol.CreditSet, 100, 6000)
			pull()
			ms := cl.want(2)
			if len(ms[0].Value) != 5000 || ms[1].Sequence != 3 {
				t.Fatalf("after raising the credit: sequences %d and %d", ms[0].Sequence, ms[1].Sequence)
			}
		})
	}
}

// One consumer never reads. (A real connection closes itself when it has sent nothing for 30 s.)
func TestDelivery_ReaderThatDoesNotReadIsPausedAndOthersAreNot(t *testing.T) {
	r := newRig(t, 1, nil)
	r.addGroup(2, protocol.StartEarliest)
	window := func(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes }
	stuck, _ := r.subscribe(rigGroup, true, window)
	stuck.stuck = true
	good, _ := r.subscribe(2, true, window)
	const n, size = 100, 100_000
	for range n {
		r.publish(0, make([]byte, size))
	}
	if stuck.outstanding > port.OutboundPause+size+1000 {
		t.Fatalf("%d bytes are outstanding", stuck.outstanding)
	}
	good.want(n)
	had := len(stuck.take())
	if had >= n {
		t.Fatal("nothing was paused")
	}
	for len(stuck.msgs)+had < n {
		before := len(stuck.msgs)
		stuck.unstick()
		if len(stuck.msgs) == before {
			t.Fatal("a writable connection gets nothing")
		}
	}
	if n := stuck.values; n != 100 {
		t.Fatalf("%d values were sent without a copy", n)
	}
}

func TestDelivery_ConnectionThatDrainsMeanwhileIsNotPaused(t *testing.T) {
	r := newRig(t, 2, nil)
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages = 0 })
	r.publish(0, values(20)...)
	r.publish(1, values(20)...)
	cl.outstanding, cl.drains = port.OutboundPause-10, true // Writable never comes: it was never above
	cl.credit(s, protocol.CreditSet, 100, 100_000)
	r.turn()
	cl.want(40)
	if s.consumer.congested {
		t.Fatal("the consumer is paused permanently")
	}
}

func TestDelivery_LargeValuesAreNotCopiedAndKeepTheirRound(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	cl, _ := r.subscribe(rigGroup, true, nil)
	cl.stuck = true
	before := r.pool.InUse()
	big := bytes.Repeat([]byte("x"), port.ZeroCopyMin)
	rd := r.publish(0, big)
	r.d.onRoundsWritten(rd.Number)
	if r.d.tail.Bytes() != 0 {
		t.Fatalf("the tail keeps %d bytes", r.d.tail.Bytes())
	}
	if cl.values != 1 || r.pool.InUse() <= before {
		t.Fatal("the value is not held by its round")
	}
	if m := cl.want(1)[0]; !bytes.Equal(m.Value, big) {
		t.Fatal("another value came")
	}
	cl.unstick()
	if r.pool.InUse() != before {
		t.Fatal("the round is still held")
	}
}

func TestDelivery_LostConnectionIsAFailedAttemptAndLeavingIsNot(t *testing.T) {
	for _, graceful := range []bool{false, true} {
		r := newRig(t, 1, nil)
		cl, s := r.subscribe(rigGroup, true, nil)
		r.publish(0, values(1)...)
		cl.want(1)
		s.EndedCode = protocol.CodeUnknownMember
		r.s.CloseSub(s, graceful)
		r.s.CloseSub(s, graceful) // harmless
		r.turn()
		next, _ := r.subscribe(rigGroup, true, nil)
		if graceful {
			if m := next.want(1)[0]; m.Attempt != 1 {
				t.Fatalf("after leaving: attempt %d", m.Attempt)
			}
			continue
		}
		next.want(0)
		r.commit()
		r.advanceTime(900 * time.Millisecond)
		next.want(0)
		r.advanceTime(time.Second)
		if m := next.want(1)[0]; m.Attempt != 2 {
			t.Fatalf("after the connection was lost: attempt %d", m.Attempt)
		}
	}
}

func TestDelivery_ConnectionsLostWhileTheBrokerStopsUseUpNoAttempt(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	cl.want(1)
	r.s.BeginShutdown()
	s.EndedCode = protocol.CodeUnknownMember
	r.s.CloseSub(s, false)
	r.turn()
	next, _ := r.subscribe(rigGroup, true, nil)
	if m := next.want(1)[0]; m.Attempt != 1 {
		t.Fatalf("attempt %d, want 1", m.Attempt)
	}
}

func TestDelivery_ExpiredLeaseRedeliversOnceTheFailureIsCommitted(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.DefaultLease = 10 * time.Second })
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(2)...)
	ms := cl.want(2)
	r.advanceTime(maxLedgerWait)
	r.commit()
	r.advanceTime(9 * time.Second)
	cl.wantResponse(cl.ack(&ms[1], protocol.AckFlagProgress), nil) // at once
	r.advanceTime(2 * time.Second)
	if len(r.journal.proposals) != 1 {
		t.Fatalf("%d records are proposed, want the failure of message 1", len(r.journal.proposals))
	}
	r.advanceTime(5 * time.Second)
	cl.want(0)
	r.commit()
	if m := cl.want(1)[0]; m.Sequence != 1 || m.Attempt != 2 {
		t.Fatalf("redelivered %d, attempt %d", m.Sequence, m.Attempt)
	}
	late := cl.ack(&ms[0], 0)
	cl.wantResponse(late, protocol.CodeUnknownDelivery)
}

func TestDelivery_NackReasons(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(3)...)
	ms := cl.want(3)
	r.commit()
	reqs := []uint64{cl.nack(&ms[0], protocol.NackRetryLater), cl.nack(&ms[1], protocol.NackRetryNow), cl.nack(&ms[2], protocol.NackReject)}
	r.turn()
	for _, q := range reqs {
		cl.wantResponse(q, errNoResponse)
	}
	r.commit()
	for _, q := range reqs {
		cl.wantResponse(q, nil)
	}
	if m := cl.want(1)[0]; m.Sequence != 2 || m.Attempt != 2 {
		t.Fatalf("retried at once: %d, attempt %d", m.Sequence, m.Attempt)
	}
	r.advanceTime(2 * time.Second)
	if m := cl.want(1)[0]; m.Sequence != 1 || m.Attempt != 2 {
		t.Fatalf("retried later: %d, attempt %d", m.Sequence, m.Attempt)
	}
	r.advanceTime(40 * time.Second) // expires the two
	r.commit()
	for _, m := range cl.take() {
		if m.Sequence == 3 {
			t.Fatal("the rejected message is delivered again")
		}
	}
	if got := r.deadLetterTexts(); len(got) != 1 || got[0] != "3 rejected x1" {
		t.Fatalf("dead letters %q, want message 3", got)
	}
}

func TestDelivery_CumulativeAckIsRecordedAsOneRange(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(200)...)
	ms := cl.want(200)
	r.advanceTime(maxLedgerWait)
	r.commit()
	req := cl.ack(&ms[199], protocol.AckFlagCumulative)
	r.turn()
	if n := len(r.journal.proposals[0].Value); n > 40 {
		t.Fatalf("the record has %d bytes", n)
	}
	r.commit()
	cl.wantResponse(req, nil)
	if f := r.s.groups[rigGroup].readerSets[0].readers[0].cur.Floor(); f != 200 {
		t.Fatalf("floor %d", f)
	}
}

func TestDelivery_DeliveriesWaitToShareALedgerRecord(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.commit()
	r.publish(0, values(1)...)
	ms := cl.want(1)
	r.turn()
	if n := len(r.journal.proposals); n != 0 {
		t.Fatalf("%d records are proposed for a delivery that nobody waits for", n)
	}
	req := cl.ack(&ms[0], 0)
	r.turn()
	if n := len(r.journal.proposals); n != 1 {
		t.Fatalf("%d records are proposed for an ACK", n)
	}
	r.commit()
	cl.wantResponse(req, nil)

	r.publish(0, values(1)...)
	cl.want(1)
	r.advanceTime(maxLedgerWait)
	if n := len(r.journal.proposals); n != 1 {
		t.Fatalf("%d records are proposed when the delivery is old enough", n)
	}
	r.commit()
}

func TestDelivery_AtMostTwoProposalsAreOutstanding(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(20)...)
	ms := cl.want(20)
	r.commit()
	var reqs []uint64
	for i := range ms {
		reqs = append(reqs, cl.ack(&ms[i], 0))
		r.turn()
	}
	if n := len(r.journal.proposals); n != maxLedgerRecordsInFlight {
		t.Fatalf("%d proposals are outstanding", n)
	}
	r.round()
	cl.wantResponse(reqs[1], nil)
	cl.wantResponse(reqs[2], errNoResponse)
	r.turn()
	r.commit()
	for _, q := range reqs {
		cl.wantResponse(q, nil)
	}
}

func TestDelivery_RefusedProposalIsKept(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	r.commit()
	r.journal.fail = errors.New("no room")
	req := cl.ack(&m, 0)
	r.turn()
	r.journal.fail = nil
	r.turn()
	cl.wantResponse(req, errNoResponse)
	r.advanceTime(proposeRetryDelay)
	r.commit()
	cl.wantResponse(req, nil)
}

func TestDelivery_TailKeepsWhatIsNotWritten(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 64 << 10 })
	var last *wal.Round
	for range 100 {
		last = r.publish(0, make([]byte, 3000))
	}
	if n := r.d.tail.RoundCount(); n != 100 {
		t.Fatalf("%d rounds are kept, want all 100", n)
	}
	r.d.onRoundsWritten(last.Number - 50)
	if n := r.d.tail.RoundCount(); n != 50 {
		t.Fatalf("%d rounds are kept, want 50", n)
	}
	r.d.onRoundsWritten(last.Number)
	if r.d.tail.Bytes() > 64<<10 || r.d.tail.Bytes() < 32<<10 {
		t.Fatalf("%d bytes are kept", r.d.tail.Bytes())
	}
	p := r.d.parts.get(rigTopic, 0)
	oldest := wal.Sequence(101 - r.d.tail.RoundCount())
	if !p.InTail(oldest) || p.InTail(oldest-1) || p.InTail(1) || !p.InTail(100) {
		t.Fatal("the partition's runs are not those of the rounds")
	}
}

// publishToDisk publishes messages and reports their rounds as written, so that the tail may evict them.
func (r *rig) publishToDisk(partition uint16, n, size int) {
	for range n {
		rd := r.publish(partition, make([]byte, size))
		r.d.onRoundsWritten(rd.Number)
	}
}

func TestDelivery_ColdMessagesComeFromDiskAndThenFromTheTail(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 32 << 10 })
	const n = 2000
	r.publishToDisk(0, n, 1000)
	tail := r.d.tail.Bytes()
	cl, _ := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes })
	for r.completeReads() > 0 {
		if len(r.store.reads) > 1 {
			t.Fatalf("%d reads of one partition are under way", len(r.store.reads))
		}
	}
	ms := cl.want(n)
	for i, m := range ms {
		if m.Sequence != uint64(i)+1 {
			t.Fatalf("message %d has sequence %d", i, m.Sequence)
		}
	}
	if r.store.done > 6 {
		t.Fatalf("%d reads for 2 MB", r.store.done)
	}
	if r.d.tail.Bytes() != tail {
		t.Fatal("the reader far behind has changed the tail")
	}
	if r.d.diskReads.PrefetchedBytes() != 0 {
		t.Fatalf("%d bytes of chunks are kept", r.d.diskReads.PrefetchedBytes())
	}
	// One is delivered again, from disk.
	r.commit()
	cl.nack(&ms[10], protocol.NackRetryNow)
	r.turn()
	r.commit()
	r.completeReads()
	if m := cl.want(1)[0]; m.Sequence != 11 || m.Attempt != 2 {
		t.Fatalf("redelivered %d, attempt %d", m.Sequence, m.Attempt)
	}
	if r.d.diskReads.PrefetchedBytes() != 0 || r.d.diskReads.InFlightCount() != 0 {
		t.Fatal("a chunk is kept")
	}
}

func TestDelivery_PullWithoutWaitGetsColdMessages(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publishToDisk(0, 5, 100)
	cl, s := r.subscribe(rigGroup, false, nil)
	req := cl.pull(s, func(p *protocol.Pull) { p.MinBytes = 1000 })
	r.turn()
	cl.wantResponse(req, errNoResponse)
	r.completeReads()
	cl.wantResponse(req, nil) // there is less, which it does not wait for
	cl.want(5)
	// The wait for the disk is bounded.
	cl.wantEmptyPullFromStuckDisk(r, cl, s)
}

// wantEmptyPullFromStuckDisk lets all leases expire, and checks that a PULL ends empty if the disk does not respond.
func (c *fakeClient) wantEmptyPullFromStuckDisk(r *rig, cl *fakeClient, s *Subscription) {
	r.commit()
	r.advanceTime(31 * time.Second)
	r.commit()
	r.advanceTime(2 * time.Second)
	req := cl.pull(s, nil)
	r.turn()
	cl.wantResponse(req, errNoResponse)
	r.advanceTime(6 * time.Second)
	cl.wantResponse(req, nil)
	cl.want(0)
}

func TestDelivery_FailedReadIsTriedAgain(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publishToDisk(0, 5, 100)
	for _, fault := range []error{wal.ErrNoMemory, errors.New("input/output error")} {
		r.store.err = fault
		cl, s := r.subscribe(rigGroup, true, nil)
		if r.completeReads() != 1 {
			t.Fatal("no read")
		}
		cl.want(0)
		r.store.err = nil
		r.advanceTime(2 * time.Second)
		r.completeReads()
		cl.want(5)
		s.EndedCode = protocol.CodeUnknownMember
		r.s.CloseSub(s, true)
	}
}

// An unreadable retry does not block other messages, because its sector may be bad permanently.
func TestDelivery_ARetryThatCannotBeReadLetsOthersPass(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publishToDisk(0, 5, wal.DefaultReadBytes) // each is read alone
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 3, 64<<20 })
	r.completeReads()
	ms := cl.want(3)
	r.commit()
	r.store.err = errors.New("input/output error")
	cl.nack(&ms[0], protocol.NackRetryNow)
	r.turn()
	r.commit()
	cl.credit(s, protocol.CreditAdd, 1, 1<<20)
	r.turn()
	if len(r.store.reads) != 1 || r.store.reads[0].From != 1 {
		t.Fatalf("reads %+v", r.store.reads)
	}
	r.complete(r.store.reads[0])
	r.store.reads, r.store.err = nil, nil
	r.turn()
	for _, want := range []uint64{4, 1} {
		r.advanceTime(noMemoryRetryDelay)
		r.completeReads()
		if m := cl.want(1)[0]; m.Sequence != want {
			t.Fatalf("message %d comes, want %d", m.Sequence, want)
		}
		r.advanceTime(2 * unreadableRetryDelay)
		cl.credit(s, protocol.CreditAdd, 1, 1<<20)
		r.turn()
	}
}

// A read fault is reported to a PULL that ends without messages, and to a streaming consumer once per fault.
func TestDelivery_ReadFaultIsReportedToConsumers(t *testing.T) {
	for _, fault := range []struct {
		err  error
		want string
	}{
		{&wal.CorruptionError{Path: "topics/1/0/1.mqs", Cause: errors.New("a secret")}, "partition 0 can't be read from sequence 1 on: its files are damaged"},
		{errors.New("a secret"), "partition 0 can't be read from sequence 1 on: disk read failed"},
	} {
		for _, stream := range []bool{false, true} {
			t.Run(fmt.Sprintf("%v/stream=%v", fault.err, stream), func(t *testing.T) {
				r := newRig(t, 2, func(o *Config) { o.TailCacheBytes = 1 })
				r.publishToDisk(0, 5, 100)
				r.store.err = fault.err
				cl, s := r.subscribe(rigGroup, stream, nil)
				told := func(err error) {
					t.Helper()
					if !errors.Is(err, protocol.CodeInternal) || !strings.Contains(err.Error(), fault.want) || strings.Contains(err.Error(), "secret") {
						t.Fatalf("it is told %v", err)
					}
				}
				pull := func(d time.Duration) uint64 {
					req := cl.pull(s, func(p *protocol.Pull) { p.WaitMs = uint16(d.Milliseconds()) })
					r.turn()
					return req
				}
				if stream {
					for range 3 { // the read is retried, but the fault is reported only once
						r.completeReads()
						r.advanceTime(2 * time.Second)
					}
					if len(cl.errs) != 1 || cl.errs[0].RequestOp != protocol.OpMsg {
						t.Fatalf("pushed errors: %+v", cl.errs)
					}
					told(cl.errs[0].Err())
				} else {
					req := pull(3 * time.Second)
					r.completeReads()
					cl.wantResponse(req, errNoResponse) // another partition may have something
					r.advanceTime(3 * time.Second)
					told(cl.response(req))
					req = pull(3 * time.Second)
					r.publish(1, make([]byte, 10))
					cl.wantResponse(req, nil)
					cl.want(1)
				}
				r.store.err = nil
				r.advanceTime(2 * time.Second)
				r.completeReads()
				if !stream {
					cl.wantResponse(pull(0), nil)
				}
				cl.want(5)
			})
		}
	}
}

func TestDelivery_AbandonedReadReleasesItsMemory(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publishToDisk(0, 5, 100)
	before := r.pool.InUse()
	_, s := r.subscribe(rigGroup, true, nil)
	if len(r.store.reads) != 1 {
		t.Fatal("no read")
	}
	s.EndedCode = protocol.CodeUnknownMember
	r.s.CloseSub(s, true)
	r.completeReads()
	if r.pool.InUse() != before || r.d.diskReads.PrefetchedBytes() != 0 || r.d.diskReads.InFlightCount() != 0 {
		t.Fatal("memory is kept")
	}
}

func TestDelivery_MessagesThatAreGoneAreSkippedAndCounted(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publishToDisk(0, 10, 100)
	r.store.oldest = 8
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.completeReads()
	cl.want(0) // the gap is committed first
	r.commit()
	r.completeReads()
	if ms := cl.want(3); ms[0].Sequence != 8 {
		t.Fatalf("the first message is %d", ms[0].Sequence)
	}
	g := GroupStats{ID: rigGroup, Parts: make([]GroupPartitionStats, 1)}
	r.s.FillGroupStats(&g)
	if g.Dropped != 7 || g.InFlight != 3 || g.Waiting != 0 || g.Parts[0].AckFloor != 7 {
		t.Fatalf("stats %+v", g)
	}
}

func TestDelivery_RestartBringsBackUnacknowledgedOnly(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		r := newRig(t, 1, nil)
		cl, _ := r.subscribe(rigGroup, true, nil)
		r.publish(0, values(10)...)
		ms := cl.want(10)
		r.commit()
		for i := range ms {
			switch {
			case i == 3:
				cl.nack(&ms[i], protocol.NackRetryNow)
			case i%2 == 0:
				cl.ack(&ms[i], 0)
			}
		}
		r.turn()
		r.round() // committed; nothing more happens before the end
		if snapshot {
			r.d.saveCursorCheckpoint(r.d.ledger)
			if len(r.store.snapshots) != 1 {
				t.Fatal("no checkpoint")
			}
		}
		cl.ack(&ms[1], 0)
		r.turn() // proposed, but never committed
		r.restart()
		next, _ := r.subscribe(rigGroup, true, nil)
		r.commit()
		r.completeReads()
		attempts := map[uint64]uint16{}
		for _, m := range next.take() {
			attempts[m.Sequence] = m.Attempt
			if m.DeliveryID>>40 != rigEpoch+1 {
				t.Fatalf("delivery id %x", m.DeliveryID)
			}
		}
		if want := map[uint64]uint16{2: 1, 4: 2, 6: 1, 8: 1, 10: 1}; fmt.Sprint(attempts) != fmt.Sprint(want) {
			t.Fatalf("snapshot=%v: after the restart %v were delivered, want %v", snapshot, attempts, want)
		}
		next.wantResponse(next.ack(&ms[1], 0), protocol.CodeStaleOwner)
	}
}

func TestDelivery_StartPolicies(t *testing.T) {
	r := newRig(t, 1, nil)
	r.publish(0, values(5)...)
	r.addGroup(2, protocol.StartLatest)
	r.addGroup(3, protocol.StartEarliest)
	latest, _ := r.subscribe(2, true, nil)
	earliest, _ := r.subscribe(3, true, nil)
	latest.want(0)
	earliest.want(5)
	r.publish(0, values(1)...)
	if m := latest.want(1)[0]; m.Sequence != 6 {
		t.Fatalf("sequence %d", m.Sequence)
	}
}

func TestDelivery_NothingIsDeliveredBeforeTheCursorIsCommitted(t *testing.T) {
	r := newRig(t, 1, nil)
	r.publish(0, values(1)...)
	r.apply(&metadata.GroupCreated{Group: 2, Topic: rigTopic, Name: "g2"})
	r.s.OnGroupCreated(2, rigTopic, protocol.StartEarliest)
	cl, _ := r.subscribe(2, true, nil)
	cl.want(0)
	r.commit()
	cl.want(1)
}

func TestDelivery_DeletedGroupAndTopicLeaveNothingBehind(t *testing.T) {
	r := newRig(t, 2, nil)
	cl, s := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(3)...)
	m := cl.want(3)[0]
	r.commit()
	req := cl.ack(&m, 0)
	s.EndedCode, s.EndedText = protocol.CodeUnknownTopic, "deleted"
	r.s.CloseSub(s, true)
	r.s.OnGroupDeleted(rigGroup)
	r.s.OnTopicDeleted(rigTopic)
	r.publishTopics(&metadata.TopicDeleted{Topic: rigTopic})
	r.turn()
	r.commit()
	cl.wantResponse(req, nil)
	if n := len(r.d.ledger.stateMachine.Cursors()); n != 0 {
		t.Fatalf("%d cursors are left", n)
	}
	r.publish(0, values(3)...) // a straggler
	if slices.ContainsFunc(r.d.parts, func(parts []*partition) bool { return parts != nil }) || len(r.s.groups) != 0 {
		t.Fatal("the topic is still known")
	}
	tailEnd := r.journal.number
	r.d.tailBudgetBytes = 0
	r.d.onRoundsWritten(tailEnd)
	if r.d.tail.Bytes() != 0 {
		t.Fatalf("%d bytes are kept", r.d.tail.Bytes())
	}
}

func TestDelivery_CursorsOfGroupsThatWereDeletedAreForgottenAtTheStart(t *testing.T) {
	r := newRig(t, 1, nil)
	if err := r.meta.Apply(3, 2, &metadata.GroupDeleted{Group: rigGroup}); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.turn()
	r.commit()
	if n := len(r.d.ledger.stateMachine.Cursors()); n != 0 {
		t.Fatalf("%d cursors are left", n)
	}
}

func TestDelivery_QuarantinedMetadataLeavesTheCursorsAlone(t *testing.T) {
	r := newRig(t, 1, nil)
	r.meta = metadata.NewState()
	committed := r.journal.committed
	r.start()
	r.s.state.MetadataQuarantined = true
	for i := range committed {
		if err := r.s.ReplayLedgerRecord(0, &committed[i]); err != nil {
			t.Fatal(err)
		}
	}
	r.s.FinishRecovery()
	r.turn()
	if len(r.journal.proposals) != 0 || len(r.d.ledger.stateMachine.Cursors()) != 1 {
		t.Fatal("the cursors were touched")
	}
}

func TestDelivery_DamagedLedgerRecordsAreErrors(t *testing.T) {
	r := newRig(t, 1, nil)
	if err := r.s.ReplayLedgerRecord(0, &wal.Record{Sequence: 1000, Value: []byte{9}}); err == nil {
		t.Fatal("a damaged record is accepted")
	}
	if err := r.s.LoadCursorCheckpoint(0, 5, []byte{9}); err == nil {
		t.Fatal("a damaged checkpoint is accepted")
	}
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(2)...)
	ms := cl.want(2)
	r.commit()
	req := cl.ack(&ms[0], 0)
	r.turn()
	r.journal.proposals[0].Value = []byte{9}
	r.round()
	cl.wantResponse(req, protocol.CodeInternal)
	r.turn()
	cl.wantResponse(cl.ack(&ms[1], 0), protocol.CodeInternal)
	if !strings.Contains(r.trouble, "ledger") {
		t.Errorf("operators are told %q", r.trouble)
	}
}

func TestDelivery_DrainedPartitionDeliversNothingNewButTakesAcks(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	r.s.BeginRevocation(rigGroup, 0, 0, 99) // somebody else's
	r.publish(0, values(1)...)
	cl.want(1)
	r.s.BeginRevocation(rigGroup, 0, 0, 100)
	r.publish(0, values(1)...)
	cl.want(0)
	r.commit()
	req := cl.ack(&m, 0)
	r.turn()
	r.commit()
	cl.wantResponse(req, nil)
	r.s.RevokePartition(rigGroup, 0, 0, 100, true)
	next, _ := r.subscribe(rigGroup, true, nil)
	if ms := next.want(2); ms[0].Sequence != 2 || ms[0].Attempt != 1 {
		t.Fatalf("the next owner got %+v", ms[0])
	}
}

// A member that gives up a partition does not renew the messages that it has not started. They must not fail, however
// short the lease is.
func TestDelivery_LeasesDoNotExpireWhileAPartitionIsRevoked(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.DefaultLease = 3 * time.Second })
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(2)...)
	cl.want(2)
	r.commit()
	r.advanceTime(2 * time.Second)
	r.s.BeginRevocation(rigGroup, 0, 0, 100)
	r.advanceTime(drainTime - time.Second)
	r.s.RevokePartition(rigGroup, 0, 0, 100, true)
	next, _ := r.subscribe(rigGroup, true, nil)
	for _, m := range next.want(2) {
		if m.Attempt != 1 {
			t.Errorf("message %d comes as attempt %d", m.Sequence, m.Attempt)
		}
	}
	r.commit()
	r.s.BeginRevocation(rigGroup, 0, 0, 200)
	r.advanceTime(drainTime + time.Second) // it was never confirmed
	if len(r.journal.proposals) != 1 {
		t.Errorf("%d records are proposed, want one with the failures", len(r.journal.proposals))
	}
}

func TestDelivery_PartitionsAndConsumersTakeTurns(t *testing.T) {
	r := newRig(t, 2, nil)
	r.addGroup(2, protocol.StartEarliest)
	for range 20 {
		r.publish(0, make([]byte, 10_000))
		r.publish(1, make([]byte, 10_000))
	}
	cl, _ := r.subscribe(rigGroup, true, nil)
	seen := map[uint16]int{}
	for _, m := range cl.want(40)[:20] {
		seen[m.Partition]++
	}
	if seen[0] < 7 || seen[1] < 7 {
		t.Fatalf("of the first 20 messages partition 0 has %d and 1 has %d", seen[0], seen[1])
	}
	// No consumer gets more than its turn before the other one.
	budget := consumerTurnBytes
	_, s := r.subscribe(2, false, nil)
	s.PushesWithoutPull = true
	why, _ := r.d.sendAvailable(s.consumer, nil, &budget)
	if why != stopNothingToSend && why != stopTurnEnded {
		t.Fatalf("stopped by %d", why)
	}
	if sent := consumerTurnBytes - budget; sent > consumerTurnBytes+11_000 {
		t.Fatalf("%d bytes in one turn", sent)
	}
	r.d.pushBufferedFrames(s.consumer)
}

func TestDelivery_LargePullGoesOnOverManyTurns(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, false, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes })
	for range 300 {
		r.publish(0, make([]byte, 10_000))
	}
	req := cl.pull(s, func(p *protocol.Pull) { p.MaxBytes = 2_000_000 })
	r.d.readClock()
	if next := r.d.tick(r.now); next != r.now {
		t.Fatalf("after one turn the next one is at %v", next)
	}
	if n := len(cl.msgs); n < 20 || n > 60 {
		t.Fatalf("%d messages in the first turn", n)
	}
	r.turn()
	cl.wantResponse(req, nil)
	cl.want(200)
}

func TestDelivery_PullOfAConnectionThatDoesNotReadIsAnsweredInTime(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, false, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes })
	cl.stuck = true
	for range 300 {
		r.publish(0, make([]byte, 10_000))
	}
	req := cl.pull(s, func(p *protocol.Pull) { p.WaitMs = 500 })
	r.turn()
	cl.wantResponse(req, errNoResponse)
	if cl.outstanding > port.OutboundPause+100_000 {
		t.Fatalf("%d bytes are outstanding", cl.outstanding)
	}
	r.advanceTime(time.Second)
	cl.wantResponse(req, nil)
	some := len(cl.take())
	req = cl.pull(s, func(p *protocol.Pull) { p.WaitMs = 500 })
	r.turn()
	cl.wantResponse(req, errNoResponse)
	for cl.response(req) != nil {
		cl.unstick()
	}
	cl.want(300 - some)
}

func TestDelivery_GroupsHaveTheirOwnMaximumOfAttempts(t *testing.T) {
	r := newRig(t, 1, nil)
	r.apply(&metadata.GroupCreated{Group: 2, Topic: rigTopic, Name: "other", Settings: metadata.GroupSettings{MaxAttempts: 1}})
	r.s.OnGroupCreated(2, rigTopic, protocol.StartEarliest)
	r.turn()
	r.commit()
	cl, _ := r.subscribe(2, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	cl.nack(&m, protocol.NackRetryNow)
	r.turn()
	r.commit()
	cl.want(0)
	r.wantDeadLetters("1 nack x1")
}

func TestDelivery_StatsAddUp(t *testing.T) {
	r := newRig(t, 2, nil)
	cl, _ := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages = 6 })
	r.publish(0, values(5)...)
	r.publish(1, values(5)...)
	ms := cl.want(6)
	r.commit()
	for i := range 3 {
		cl.ack(&ms[i], 0)
	}
	cl.nack(&ms[3], protocol.NackRetryLater)
	r.wallMs += 40
	r.turn()
	r.commit()
	g := GroupStats{ID: rigGroup, Parts: make([]GroupPartitionStats, 2)}
	r.s.FillGroupStats(&g)
	if g.Acknowledged != 3 || g.InFlight != 2 || g.Waiting != 5 || g.Acknowledged+g.Dropped+g.InFlight+g.Waiting != 10 {
		t.Fatalf("group %+v", g)
	}
	ts := TopicStats{ID: rigTopic, Parts: make([]PartitionStats, 2)}
	r.s.FillTopicStats(&ts)
	if ts.Produced != 10 || ts.ProducedBytes != 70 || ts.Delivered != 3 || ts.Parts[0].LastSeq != 5 || ts.Parts[1].Depth == 0 {
		t.Fatalf("topic %+v", ts)
	}
	r.restart()
	g, ts = GroupStats{ID: rigGroup}, TopicStats{ID: rigTopic, Parts: make([]PartitionStats, 2)}
	r.s.FillGroupStats(&g)
	r.s.FillTopicStats(&ts)
	if g.Acknowledged != 3 || g.Published != 10 || ts.Delivered != 0 || g.Waiting != 7 || g.InFlight != 0 {
		t.Fatalf("after a restart: group %+v, topic %+v", g, ts)
	}
	next, s := r.subscribe(rigGroup, true, nil)
	r.commit()
	r.completeReads()
	m := next.take()[0]
	next.ack(&m, 0)
	r.turn()
	r.commit()
	s.EndedCode = protocol.CodeUnknownMember
	r.s.CloseSub(s, true)
	r.s.OnGroupDeleted(rigGroup)
	ts = TopicStats{ID: rigTopic, Parts: make([]PartitionStats, 2)}
	r.s.FillTopicStats(&ts)
	if ts.Delivered != 1 {
		t.Fatalf("after its group was deleted: topic %+v", ts)
	}
}

func TestDelivery_LatencyIsSampledOverAMinute(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	r.commit()
	cl.ack(&m, 0)
	r.wallMs += 40
	r.turn()
	r.commit()
	if q := r.s.PublishToAckLatency(); q.Count == 0 || q.P50Ms < 39 || q.P50Ms > 42 {
		t.Fatalf("latency %+v", q)
	}
	r.advanceTime(2 * time.Minute)
	if q := r.s.PublishToAckLatency(); q.Count != 0 {
		t.Fatalf("latency after two minutes %+v", q)
	}
}

func TestDelivery_DeliverAndAckDoNotAllocate(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 << 20 })
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes })
	const n = 500
	cl.counting = true
	rd := r.s.groups[rigGroup].readerSets[0].readers[0]
	run := wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic}, Records: make([]wal.Record, n)}
	for i := range run.Records {
		run.Records[i].Value = make([]byte, 100)
	}
	ack := protocol.Ack{SubscriptionID: s.ID, TopicID: rigTopic, OwnershipEpoch: rd.ownershipEpoch}
	credit := (&protocol.Credit{SubscriptionID: s.ID, Mode: protocol.CreditSet, Count: 65535, Bytes: maxCreditBytes}).AppendFrame(nil)[protocol.HeaderSize:]
	frame := ack.AppendFrame(nil)
	req := port.Request{Client: cl}
	sequence := uint64(0)
	// A round of n messages, their delivery, n ACKs, and the round with the ACKs' record.
	cycle := func() {
		for i := range run.Records {
			sequence++
			run.Records[i].Sequence = wal.Sequence(sequence)
		}
		r.d.onRoundsWritten(r.round(run).Number - 1)
		r.turn()
		r.round()
		for i := range uint64(n) {
			req.Req, req.Op = i, protocol.OpAck
			ack.Sequence, ack.DeliveryID = sequence-n+1+i, uint64(rigEpoch)<<40|(r.d.deliveryIDIssuer.lastIssuedID-n+1+i)
			frame = ack.AppendFrame(frame[:0])
			r.d.handleRequest(&req, frame[protocol.HeaderSize:])
		}
		req.Op = protocol.OpCredit
		r.d.handleRequest(&req, credit)
		r.turn()
		r.round()
		r.now += time.Millisecond
		r.turn()
	}
	for range 50 {
		cycle()
	}
	allocs := testing.AllocsPerRun(100, cycle)
	if f := uint64(rd.cur.Floor()); f != sequence || r.d.deliveryIDIssuer.lastIssuedID != sequence {
		t.Fatalf("floor %d and %d deliveries of %d", f, r.d.deliveryIDIssuer.lastIssuedID, sequence)
	}
	if allocs > n/10 { // the fake journal allocates its rounds and records
		t.Fatalf("%v allocations for %d deliveries and ACKs", allocs, n)
	}
}

func TestDelivery_GroupStartsWhenItsStartIsCommitted(t *testing.T) {
	r := newRig(t, 2, nil)
	r.apply(&metadata.GroupCreated{Group: 9, Topic: rigTopic, Policy: protocol.StartLatest, Name: "g9"})
	r.s.OnGroupCreated(9, rigTopic, protocol.StartLatest)
	r.turn()
	if r.s.GroupStartCommitted(9) {
		t.Fatal("started before the record is committed")
	}
	r.commit()
	if !r.s.GroupStartCommitted(9) {
		t.Fatal("not started")
	}
}

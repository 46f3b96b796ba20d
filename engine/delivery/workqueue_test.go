package delivery

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const jobsGroup = 2

func newJobsRig(t *testing.T, partitions uint16, settings metadata.GroupSettings) *rig {
	r := newRig(t, partitions, nil)
	r.apply(&metadata.GroupCreated{Group: jobsGroup, Topic: rigTopic, Name: "jobs", Settings: settings})
	r.s.OnGroupCreated(jobsGroup, rigTopic, protocol.StartEarliest)
	r.turn()
	r.commit()
	return r
}

type worker struct {
	*fakeClient
	sub *Subscription
}

// workers adds members to the work queue, all before the next turn.
func (r *rig) workers(n int, credit uint16) (all []worker) {
	for range n {
		r.lastClientID++
		w := worker{fakeClient: &fakeClient{rig: r, id: r.lastClientID, responses: map[uint64][]byte{}}}
		w.sub = &Subscription{Client: w.fakeClient, ID: 1, Group: jobsGroup, Topic: rigTopic, Member: r.lastClientID, PushesWithoutPull: true}
		r.s.OpenSub(w.sub)
		w.credit(w.sub, protocol.CreditSet, credit, 1000)
		all = append(all, w)
	}
	r.turn()
	return all
}

func TestShared_MembersTakeTurns(t *testing.T) {
	r := newJobsRig(t, 3, metadata.GroupSettings{Shared: true})
	workers := r.workers(4, 100)
	for i := range 8 {
		r.publish(uint16(i%3), nil)
		workers[i%4].want(1)
	}
	r.publish(0, make([][]byte, 80)...)
	for i, w := range workers {
		if n := len(w.take()); n < 10 || n > 30 {
			t.Errorf("member %d got %d of a burst of 80", i, n)
		}
	}
}

func TestShared_AMemberThatGoesReleasesOnlyItsOwnLeases(t *testing.T) {
	for graceful, attempt := range map[bool]uint16{true: 1, false: 2} {
		r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
		r.publishN(0, 2, 1)
		w := r.workers(3, 1)
		gone, kept := w[0].want(1)[0], w[1].want(1)[0]
		stolen := w[2].ack(&kept, 0)
		w[2].wantResponse(stolen, protocol.CodeUnknownDelivery)
		w[1].wantResponse(w[1].ack(&kept, protocol.AckFlagCumulative), protocol.CodeUnknownDelivery)

		r.s.CloseSub(w[0].sub, graceful)
		r.turn()
		r.commit()
		r.advanceTime(2 * time.Second)
		if m := w[2].want(1)[0]; m.Sequence != gone.Sequence || m.Attempt != attempt {
			t.Errorf("graceful %t: sequence %d, attempt %d", graceful, m.Sequence, m.Attempt)
		}
		req := w[1].ack(&kept, 0)
		r.turn()
		r.commit()
		w[1].wantResponse(req, nil)
	}
}

func TestShared_ALargeMessageWaitsForAnIdleMember(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	w := r.workers(1, 4)[0]
	r.publishN(0, 1, 10)
	w.want(1)
	r.publishN(0, 1, 5000)
	r.publishN(1, 1, 10)
	w.want(0)
	w.credit(w.sub, protocol.CreditAdd, 1, 10)
	r.turn()
	if m := w.want(1)[0]; len(m.Value) != 5000 {
		t.Errorf("a message of %d bytes passed the large one", len(m.Value))
	}
	w.credit(w.sub, protocol.CreditAdd, 1, 5000)
	r.turn()
	w.want(1)
}

func TestShared_DeliveryAllocatesNothing(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
	r.publish(0, make([][]byte, 2000)...)
	w := r.workers(2, 500)[0]
	w.counting = true
	payload := (&protocol.Credit{SubscriptionID: 1, Mode: protocol.CreditAdd, Count: 1}).AppendFrame(nil)
	before := w.pushes
	request := port.Request{Client: w.fakeClient, Op: protocol.OpCredit}
	allocs := testing.AllocsPerRun(200, func() {
		r.d.handleRequest(&request, payload[protocol.HeaderSize:])
		r.d.serveConsumers()
	})
	if allocs != 0 || w.pushes-before != 201 {
		t.Errorf("%v allocations for each of %d deliveries", allocs, w.pushes-before)
	}
}

// publishTags commits one compressed batch with a message for each tag; "" is none.
func (r *rig) publishTags(tags ...string) {
	var b batch.Builder
	for _, tag := range tags {
		m := batch.Message{Value: make([]byte, 100)}
		if tag != "" {
			m.Headers = batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.TagHeader, []byte(tag))
		}
		b.Add(&m)
	}
	rec := wal.Record{Sequence: r.s.ensurePartition(rigTopic, 0).Last + 1, Flags: wal.FlagBatch, LeaderEpoch: r.epoch, Value: b.Finish(nil, batch.Snappy)}
	r.round(wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic}, Records: []wal.Record{rec}})
	r.turn()
}

func TestFilter_DeliversExactlyTheMatchingMessages(t *testing.T) {
	for _, ordered := range []bool{false, true} {
		r := newJobsRig(t, 1, metadata.GroupSettings{Tags: []string{"a", "b"}, Ordered: ordered})
		r.publishN(0, 2, 1)
		r.publishTags("a", "c", "", "b", "b", "ab")
		r.publishTags("c", "a", "c") // the same tags under other numbers
		r.publishTags("", "")
		c, _ := r.subscribe(jobsGroup, true, nil)
		var got []uint64
		for range 10 {
			for _, m := range c.take() {
				got = append(got, m.Sequence)
				c.ack(&m, 0)
			}
			r.advanceTime(maxLedgerWait)
			r.commit()
		}
		s := r.s.groups.reader(jobsGroup, 0, 0).cur.Stats()
		if !slices.Equal(got, []uint64{3, 6, 7, 10}) || s.Skipped != 9 || s.Dropped != 0 || s.Floor != 13 {
			t.Errorf("ordered %t: got %v, %+v", ordered, got, s)
		}
	}
}

func TestPause_StopsDeliveriesButNotAcknowledgements(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
	pause := func(paused bool) {
		r.apply(&metadata.GroupChanged{Group: jobsGroup, Settings: metadata.GroupSettings{Shared: true, Paused: paused}})
		r.s.OnGroupConfigured(jobsGroup)
		r.turn()
	}
	w := r.workers(1, 10)[0]
	r.publishN(0, 1, 1)
	m := w.want(1)[0]
	pause(true)
	r.publishN(0, 2, 1)
	req := w.ack(&m, 0)
	r.turn()
	r.commit()
	w.wantResponse(req, nil)
	w.want(0)
	pause(false)
	w.want(2)
}

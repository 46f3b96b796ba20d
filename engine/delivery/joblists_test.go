package delivery

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// decodeResult decodes the OK response to a request of the application.
func (r *onceRig) decodeResult(req uint64, result interface{ Decode([]byte) error }) {
	r.t.Helper()
	r.app.wantResponse(req, nil)
	var ok protocol.OKFrame
	if err := errors.Join(ok.Decode(r.app.responses[req][protocol.HeaderSize:]), result.Decode(ok.Result)); err != nil {
		r.t.Fatal(err)
	}
}

func (r *onceRig) askDelayed(m protocol.Delayed) (req uint64) {
	if m.Group == nil {
		m.Group = []byte("jobs")
	}
	m.TopicID, m.Limit = rigTopic, cmp.Or(m.Limit, protocol.MaxListedDelayed)
	return r.ask(&m)
}

// listDelayed returns the result of a DELAYED, and how many disk reads it has taken.
func (r *onceRig) listDelayed(m protocol.Delayed) (result protocol.DelayedResult, reads int) {
	r.t.Helper()
	req := r.askDelayed(m)
	for range 4 * maxDelayedListReads {
		r.turn()
		reads += r.completeReads()
	}
	r.decodeResult(req, &result)
	return result, reads
}

func (r *onceRig) wantDelayed(m protocol.Delayed, next uint64, want ...uint64) {
	r.t.Helper()
	result, _ := r.listDelayed(m)
	var got []uint64
	for _, m := range result.List {
		got = append(got, m.Sequence)
	}
	if !slices.Equal(got, want) || result.Next != next {
		r.t.Fatalf("the list is %v and continues at %d; want %v and %d", got, result.Next, want, next)
	}
}

func TestDelayedList_HasOnlyWhatTheGroupStillWaitsFor(t *testing.T) {
	for name, withWorker := range map[string]bool{"unread": false, "in the window and in spans": true} {
		t.Run(name, func(t *testing.T) {
			r := newOnceRig(t, plainQueue)
			r.d.delayScheduler.limits = tinyDelayLimits
			if withWorker {
				r.workers(1, 16)
			}
			for i, delay := range []time.Duration{0, time.Second, time.Hour, time.Hour, time.Hour, time.Hour, time.Hour} {
				r.publishOnce(fmt.Sprint("id-", i+1), delay, storedAs(uint64(i+1)))
			}
			r.pass(time.Minute)
			r.cancel("id-6", 0, nil)
			r.wantDelayed(protocol.Delayed{}, 0, 3, 4, 5, 7)
			r.wantDelayed(protocol.Delayed{Limit: 3}, 7, 3, 4, 5)
			r.wantDelayed(protocol.Delayed{From: 7, Limit: 1}, 0, 7)
			r.wantDelayed(protocol.Delayed{From: math.MaxUint64}, 0)
			r.wantDelayed(protocol.Delayed{Match: []byte("id-4")}, 0, 4)
			r.wantDelayed(protocol.Delayed{Match: []byte("k")}, 0, 3, 4, 5, 7)
			r.restart()
			r.wantDelayed(protocol.Delayed{}, 0, 3, 4, 5, 7)
			r.reconfigure(metadata.GroupSettings{Shared: true, Tags: []string{"other"}})
			r.wantDelayed(protocol.Delayed{}, 0)
		})
	}
}

func TestDelayedList_LeavesOutWhatCameBeforeTheGroupsStart(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishDelayed(0, "before", time.Hour)
	r.apply(&metadata.GroupDeleted{Group: jobsGroup})
	r.s.OnGroupDeleted(jobsGroup)
	r.app.wantResponse(r.askDelayed(protocol.Delayed{}), protocol.CodeUnknownGroup)
	r.apply(&metadata.GroupCreated{Group: jobsGroup + 1, Topic: rigTopic, Name: "jobs", Policy: protocol.StartLatest})
	r.s.OnGroupCreated(jobsGroup+1, rigTopic, protocol.StartLatest)
	r.pass(0)
	r.publishDelayed(0, "after", time.Hour)
	result, _ := r.listDelayed(protocol.Delayed{ValueBytes: 3})
	if len(result.List) != 1 || string(result.List[0].Value) != "aft" || result.List[0].ValueSize != 5 ||
		result.List[0].DueMs != r.wallMs+3_600_000 {
		t.Errorf("the list is %+v", result.List)
	}
}

func TestDelayedList_ARequestReadsABoundedAmount(t *testing.T) {
	const jobCount, valueBytes = 200, 64 << 10
	r := newOnceRig(t, plainQueue)
	for range jobCount {
		r.publishDelayed(0, strings.Repeat("v", valueBytes), time.Hour)
	}
	r.restart() // the messages are now only on disk
	r.completeReads()
	result, reads := r.listDelayed(protocol.Delayed{Match: []byte("absent")})
	if reads == 0 || result.Next <= 1 || result.Next > 1+maxDelayedListReads*wal.DefaultReadBytes/valueBytes {
		t.Errorf("a search has made %d reads, and continues at %d", reads, result.Next)
	}
	listed := 0
	for result.Next = 1; result.Next != 0; listed += len(result.List) {
		result, _ = r.listDelayed(protocol.Delayed{From: result.Next, ValueBytes: valueBytes})
		if len(result.List) > protocol.MaxDelayedResultBytes/valueBytes {
			t.Fatalf("a response has %d messages", len(result.List))
		}
	}
	if listed != jobCount {
		t.Errorf("the pages have %d messages, want %d", listed, jobCount)
	}
}

func TestDelayedList_BoundsItsRequestsAndEndsWithItsGroup(t *testing.T) {
	r := newOnceRig(t, plainQueue)
	r.publishDelayed(0, "job", time.Hour)
	r.restart()
	var requests []uint64
	for range maxConcurrentDelayedLists {
		requests = append(requests, r.askDelayed(protocol.Delayed{}))
	}
	r.app.wantResponse(r.askDelayed(protocol.Delayed{}), protocol.CodeBackpressure)
	r.s.OnGroupDeleted(jobsGroup)
	for _, req := range requests {
		r.pass(0)
		r.app.wantResponse(req, protocol.CodeUnknownGroup)
	}
	if n := r.d.jobLister.activeListCount; n != 0 {
		t.Errorf("%d lists are still active", n)
	}
}

func TestCancelledList_HasOnlyCommittedCancellations(t *testing.T) {
	const last = 3 * jobs.SequencesPerMarkRow
	r := newOnceRig(t, plainQueue)
	r.publish(0, make([][]byte, last)...)
	for _, seq := range []uint64{2, 3, last} {
		r.cancel("", seq, nil)
	}
	r.askCancel("", 500)
	for from, want := range map[uint64][]uint64{0: {2, 3, last}, 3: {3, last}, last + 1: nil, math.MaxUint64: nil} {
		var got protocol.CancelledResult
		r.decodeResult(r.ask(&protocol.Cancelled{TopicID: rigTopic, From: from}), &got)
		if !slices.Equal(got.Sequences, want) || got.Next != max(from, last+1) {
			t.Errorf("from %d: got %+v, want %v", from, got, want)
		}
	}
}

func TestDelayedList_IncludesTheTimerStore(t *testing.T) {
	r := newTimerRig(t)
	for _, delay := range []time.Duration{time.Hour, 0, time.Hour} {
		r.publish(delay)
	}
	r.settle()
	r.runRetention(false)
	r.settle()
	if p := r.d.ensurePartition(rigTopic, 0); p.First <= 3 {
		t.Fatalf("the segments begin at %d", p.First)
	}
	r.publish(time.Hour)
	lister := &onceRig{rig: r.rig, app: &fakeClient{rig: r.rig, id: 1000, responses: map[uint64][]byte{}}}
	lister.wantDelayed(protocol.Delayed{Group: []byte("g")}, 0, 1, 3, 4)
}

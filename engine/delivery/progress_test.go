package delivery

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// members adds n members to a work queue, or an owner to a partitioned one if n is 0.
func (r *rig) members(n int, credit uint16) []worker {
	if n > 0 {
		return r.workers(n, credit)
	}
	c, sub := r.subscribe(jobsGroup, true, func(s *Subscription) { s.WindowMessages = uint32(credit) })
	return []worker{{c, sub}}
}

// crashedRig has jobs suspects that are due in about a second, and members as for rig.members.
func crashedRig(t *testing.T, members, jobs int) (*rig, []worker) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: members > 0, MaxAttempts: 2, Lease: time.Hour})
	dead := r.members(min(members, 1), 100)[0]
	r.publishN(0, jobs, 1)
	dead.want(jobs)
	r.s.CloseSub(dead.sub, false)
	r.turn()
	r.commit()
	return r, r.members(members, 16)
}

// runJobs publishes a job every period, and has the workers take that long for each, until they have got n suspects.
// It returns the longest wait of a new job.
func (r *rig) runJobs(workers []worker, period, takes time.Duration, n int) (longest time.Duration) {
	const step = 50 * time.Millisecond
	type job struct {
		protocol.Msg
		ends time.Duration
	}
	running, waiting := make([][]job, len(workers)), map[uint64]time.Duration{}
	for now := time.Duration(0); n > 0; now += step {
		if now > 5*time.Minute {
			r.t.Fatalf("%d suspects are never delivered", n)
		}
		if now%period == 0 {
			r.publishN(0, 1, 1)
			waiting[uint64(len(r.store.records[0]))] = now
		}
		for i, w := range workers {
			for ; len(running[i]) > 0 && running[i][0].ends <= now; running[i] = running[i][1:] {
				w.finish(running[i][0].Msg)
			}
			r.completeReads()
			for _, m := range w.take() {
				running[i], n = append(running[i], job{m, now + takes}), n-int(m.Attempt-1)
				delete(waiting, m.Sequence)
			}
			if len(running[i]) > 1 && slices.ContainsFunc(running[i], func(j job) bool { return j.Attempt == 2 }) {
				r.t.Fatal("a suspect does not run alone")
			}
		}
		for _, since := range waiting {
			longest = max(longest, now-since)
		}
		r.advanceTime(step)
	}
	return longest
}

func TestProgress_NewJobsStartWhileSuspectsRun(t *testing.T) {
	for members, limit := range []time.Duration{1500 * time.Millisecond, 1500 * time.Millisecond, 0, 0} {
		r, workers := crashedRig(t, members, 96)
		began := r.now
		longest := r.runJobs(workers, 200*time.Millisecond, 500*time.Millisecond, 96)
		t.Logf("%d members: new jobs waited up to %v, and the suspects took %v", members, longest, r.now-began)
		if longest > limit {
			t.Errorf("the limit is %v", limit)
		}
	}
}

func TestProgress_SuspectsGetTheirTurnAmongLongJobs(t *testing.T) {
	for members := range 3 {
		r, workers := crashedRig(t, members, 3)
		r.runJobs(workers, time.Second, 10*time.Second, 3)
	}
}

func TestProgress_ALongJobDoesNotKeepItsMemberDrained(t *testing.T) {
	for members := range 2 {
		r, workers := crashedRig(t, members, 1)
		w := workers[0]
		r.publishN(0, 1, 1)
		long := w.wantAttempt(1)
		r.advanceTime(2 * time.Second)
		r.publishN(0, 1, 1)
		w.want(0)
		r.advanceTime(firstDrainTimeout)
		w.finish(w.wantAttempt(1), long)
		w.wantAttempt(2)
	}
}

func TestProgress_AnotherMemberTakesOverTheSuspects(t *testing.T) {
	for name, stop := range map[string]func(worker, protocol.Msg){
		"crashes": func(w worker, _ protocol.Msg) { w.rig.s.CloseSub(w.sub, false) },
		"pauses":  func(w worker, m protocol.Msg) { w.credit(w.sub, protocol.CreditSet, 0, 0); w.ack(&m, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			r, w := crashedRig(t, 2, 2)
			r.advanceTime(2 * time.Second)
			got := w[0].take()
			if len(got) == 0 {
				w[0], w[1] = w[1], w[0]
				got = w[0].want(1)
			}
			w[1].want(0)
			stop(w[0], got[0])
			r.turn()
			w[1].wantAttempt(2)
		})
	}
}

func TestProgress_AProxyGetsOtherMessagesBetweenSuspects(t *testing.T) {
	r := suspectsRig(t, 1, 10)
	r.advanceTime(2 * time.Second)
	r.publishN(0, 1, 1)
	w, _ := r.subscribeShared(func(s *Subscription) { s.IsProxy = true })
	if got := w.want(4); got[0].Attempt != 2 || got[1].Attempt != 1 {
		t.Errorf("got %+v", got)
	}
}

func TestProgress_MessagesPassOneThatNeedsAnIdleMember(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
	w := r.workers(1, 4)[0]
	r.publishN(0, 1, 10)
	long := w.wantAttempt(1)
	r.publishN(0, 1, 5000)
	r.publishN(0, 1, 10)
	r.advanceTime(firstDrainTimeout)
	w.finish(w.wantAttempt(1), long)
	if m := w.wantAttempt(1); m.Sequence != 2 {
		t.Errorf("got sequence %d, want the large message", m.Sequence)
	}
}

func TestProgress_ASuspectThatExceedsTheWindowIsReported(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{MaxAttempts: 2})
	_, sub := r.subscribe(jobsGroup, true, nil)
	r.publishN(0, 1, 5000)
	r.s.CloseSub(sub, false)
	r.turn()
	r.commit()
	r.advanceTime(2 * time.Second)
	c, sub := r.subscribe(jobsGroup, false, func(s *Subscription) { s.WindowBytes = 1000 })
	req := c.pull(sub, nil)
	r.turn()
	c.wantResponse(req, protocol.CodeMessageExceedsCredit)
	c.credit(sub, protocol.CreditSet, 1, 5000)
	c.pull(sub, nil)
	r.turn()
	worker{c, sub}.wantAttempt(2)
}

func (r *rig) publishKey(key string) {
	rec := wal.Record{
		Sequence: wal.Sequence(len(r.store.records[0]) + 1), TimestampMs: r.wallMs, LeaderEpoch: r.epoch,
		Key: []byte(key), Value: []byte("v"),
	}
	r.store.records[0] = append(r.store.records[0], rec)
	r.round(wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: rigTopic}, Records: []wal.Record{rec}})
	r.turn()
}

// settle lets time pass, and completes all reads and commits before and after.
func (r *rig) settle(d time.Duration) {
	for _, d := range []time.Duration{0, d, 0} {
		r.advanceTime(d)
		r.completeReads()
		r.commit()
	}
}

func (r *rig) reconfigure(settings metadata.GroupSettings) {
	r.apply(&metadata.GroupChanged{Group: jobsGroup, Settings: settings})
	r.s.OnGroupConfigured(jobsGroup)
}

func orderedWithRetries(shared bool) metadata.GroupSettings {
	return metadata.GroupSettings{
		Shared: shared, Ordered: true,
		Retry: metadata.RetryList, Delays: []time.Duration{10 * time.Second, 30 * time.Second},
	}
}

func TestProgress_AnExpiredMessageHoldsBackNothing(t *testing.T) {
	for members := range 2 {
		for _, event := range []string{"nothing", "restart", "age set later"} {
			t.Run(fmt.Sprint(members, " members, ", event), func(t *testing.T) {
				settings := orderedWithRetries(members > 0)
				r := newJobsRig(t, 1, settings)
				settings.MaxAge = 12 * time.Second
				if event != "age set later" {
					r.reconfigure(settings)
				}
				w := r.members(members, 16)[0]
				r.publishKey("a")
				w.nack(new(w.wantAttempt(1)), protocol.NackRetryLater)
				r.settle(5 * time.Second)
				for range 10 {
					r.publishKey("a")
				}
				r.settle(5100 * time.Millisecond)
				w.nack(new(w.wantAttempt(2)), protocol.NackRetryLater)
				switch r.settle(0); event {
				case "restart":
					r.restart()
					w = r.members(members, 16)[0]
				case "age set later":
					r.reconfigure(settings)
				}
				r.settle(1800 * time.Millisecond)
				w.want(0)
				r.settle(200 * time.Millisecond)
				for range 10 {
					r.completeReads()
					w.finish(w.wantAttempt(1))
				}
			})
		}
	}
}

func TestProgress_AMessageThatNewTagsExcludeHoldsBackNothing(t *testing.T) {
	settings := orderedWithRetries(false)
	r := newJobsRig(t, 1, settings)
	w := r.members(0, 16)[0]
	r.publishTags("old", "new")
	w.nack(new(w.wantAttempt(1)), protocol.NackRetryLater)
	r.settle(time.Second)
	settings.Tags = []string{"new"}
	r.reconfigure(settings)
	r.settle(0)
	w.wantAttempt(1)
}

func TestProgress_MoreAttemptsEndTheIsolation(t *testing.T) {
	r := suspectsRig(t, 1, 4)
	r.advanceTime(2 * time.Second)
	r.reconfigure(metadata.GroupSettings{Shared: true, MaxAttempts: 5})
	r.workers(1, 4)[0].want(4)
}

func TestProgress_FewerAttemptsKeepTheIsolation(t *testing.T) {
	r := suspectsRig(t, 1, 4)
	r.advanceTime(2 * time.Second)
	r.reconfigure(metadata.GroupSettings{Shared: true, MaxAttempts: 1})
	r.workers(1, 4)[0].want(1)
}

func TestOwn_DueRetriesAndReturnedMessagesComeInSequence(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{})
	w := r.members(0, 16)[0]
	r.publishN(0, 7, 1)
	for _, m := range w.want(7)[:3] {
		w.nack(&m, protocol.NackRetryLater)
	}
	r.s.CloseSub(w.sub, true)
	r.settle(5 * time.Second)
	for i, m := range r.members(0, 16)[0].want(7) {
		if m.Sequence != uint64(i+1) {
			t.Errorf("delivery %d has sequence %d", i+1, m.Sequence)
		}
	}
}

// BenchmarkShared_DeliverAck measures one job of a work queue: its delivery, ACK and credit.
func BenchmarkShared_DeliverAck(b *testing.B) {
	r := newRig(b, 1, nil)
	settings := metadata.GroupSettings{Shared: true}
	r.apply(&metadata.GroupCreated{Group: jobsGroup, Topic: rigTopic, Name: "jobs", Settings: settings})
	r.s.OnGroupCreated(jobsGroup, rigTopic, protocol.StartEarliest)
	r.turn()
	r.commit()
	workers := r.workers(16, 1)
	for i := 0; i < b.N; i += len(workers) {
		r.publish(0, make([][]byte, len(workers))...)
		for _, w := range workers {
			w.finish(w.take()...)
			clear(w.responses)
		}
		r.journal.committed = r.journal.committed[:0]
	}
}

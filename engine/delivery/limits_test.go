package delivery

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

func (r *rig) queueStats() GroupStats {
	g := GroupStats{ID: jobsGroup, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 2)}
	r.s.FillGroupStats(&g)
	return g
}

func TestLimits_ARateStartsEmptyIsSharedFairlyAndUsesNoAttempt(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true, MaxRatePerMinute: 600})
	r.publishN(0, 100, 1)
	r.publishN(1, 100, 1)
	workers := r.workers(2, 50)
	for i := range 200 {
		r.advanceTime(99 * time.Millisecond)
		workers[i%2].want(0)
		if g := r.queueStats(); g.LimitedBy != rateLimitName || g.Stall.Reason != "" {
			t.Fatalf("before job %d: limited by %q, stall %+v", i, g.LimitedBy, g.Stall)
		}
		r.advanceTime(time.Millisecond)
		m := workers[i%2].wantAttempt(1)
		if int(m.Partition) != i%2 {
			t.Fatalf("job %d is from partition %d", i, m.Partition)
		}
		workers[i%2].finish(m)
	}
	if g := r.queueStats(); g.LimitedBy != "" || g.Acknowledged != 200 {
		t.Errorf("at the end: %+v", g)
	}
}

func TestLimits_AnIdleQueueSavesATenthOfASecond(t *testing.T) {
	for perMinute, burst := range map[uint32]int{1: 1, 6000: 10, metadata.MaxRateLimit: 50} {
		r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxRatePerMinute: perMinute})
		w := r.workers(1, 100)[0]
		r.advanceTime(24 * time.Hour)
		r.publish(0, make([][]byte, 50)...)
		w.want(burst)
	}
}

func TestLimits_AReleasedJobUsesNoneOfTheRate(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxRatePerMinute: 60})
	w := r.workers(1, 100)[0]
	w.sub.WantsLeaseFrames = true
	release := func(job protocol.Msg) {
		m := protocol.Nack{
			SubscriptionID: job.SubscriptionID, TopicID: rigTopic, Sequence: job.Sequence, DeliveryID: job.DeliveryID,
			Flags: protocol.NackFlagRelease,
		}
		w.send(protocol.OpNack, m.AppendFrame(nil))
		r.settle(0)
	}
	r.publishN(0, 10, 1)
	r.advanceTime(time.Second)
	first := w.wantAttempt(1)
	release(first)
	second := w.wantAttempt(1)
	release(first) // that delivery has ended
	w.want(0)

	w.credit(w.sub, protocol.CreditSet, 0, 0)
	r.advanceTime(time.Second)
	release(second) // the bucket is full
	w.credit(w.sub, protocol.CreditSet, 100, 1<<20)
	r.settle(0)
	w.want(1)
}

func TestLimits_AChangeAppliesAtOnceAndCountsWhatIsRunning(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true})
	w := r.workers(1, 100)[0]
	r.publishN(0, 3, 1)
	running := w.want(3)
	r.reconfigure(metadata.GroupSettings{Shared: true, MaxInFlight: 2})
	r.publishN(0, 10, 1)
	w.finish(running[0])
	w.want(0)
	w.finish(running[1])
	w.want(1)
	r.queueStats()
	r.advanceTime(2 * stallThreshold)
	if g := r.queueStats(); g.LimitedBy != inFlightLimitName || g.Stall.Reason != "" {
		t.Errorf("limited by %q, stall %+v", g.LimitedBy, g.Stall)
	}
	r.reconfigure(metadata.GroupSettings{Shared: true, MaxRatePerMinute: 1})
	r.reconfigure(metadata.GroupSettings{Shared: true, MaxRatePerMinute: 60})
	r.advanceTime(time.Second)
	w.want(1)
	r.reconfigure(metadata.GroupSettings{Shared: true})
	r.turn()
	w.want(8)
}

func TestLimits_HoldAndLeakNoSlotWhenJobsFailExpireOrLoseTheirWorkers(t *testing.T) {
	const limit, jobs = 3, 60
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		r := newJobsRig(t, 2, metadata.GroupSettings{
			Shared: true, MaxInFlight: limit, MaxRatePerMinute: uint32(seed % 2 * 1200), Lease: 2 * time.Second,
			MaxAttempts: 1000, Retry: metadata.RetryList, Delays: []time.Duration{100 * time.Millisecond},
		})
		r.publishN(0, jobs/2, 1)
		r.publishN(1, jobs/2, 1)
		workers, most := r.workers(4, 1000), uint64(0)
		for step := 0; r.queueStats().Acknowledged < jobs; step++ {
			i := random.IntN(len(workers))
			switch w := workers[i]; random.IntN(8) {
			case 0:
				r.s.CloseSub(w.sub, random.IntN(2) == 0)
				workers[i] = r.workers(1, 1000)[0]
			case 1:
				w.take() // the leases expire
			case 2:
				for _, m := range w.take() {
					w.nack(&m, protocol.NackRetryLater)
				}
			default:
				w.finish(w.take()...)
			}
			r.settle(100 * time.Millisecond)
			most = max(most, r.queueStats().InFlight)
			if step == 5000 {
				t.Fatalf("seed %d is stuck: %+v", seed, r.queueStats())
			}
		}
		if left := r.s.groups[jobsGroup].workQueue.limiter.leaseCount.Load(); most != limit || left != 0 {
			t.Errorf("seed %d: up to %d jobs ran at once, and %d slots are still taken", seed, most, left)
		}
	}
}

func TestSilence_ASilentMemberGetsNoJobUntilItIsHeard(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, Lease: 2 * time.Minute})
	workers := r.workers(2, 2)
	silent, other := workers[0], workers[1]
	silent.sub.MaySkipHeartbeats = true
	r.reconfigure(metadata.GroupSettings{Shared: true, Lease: time.Hour})
	if got := defaultSilenceLimit + silent.sub.ExtraSilence(); got != maxSilenceLimit || other.sub.ExtraSilence() != 0 {
		t.Errorf("it may be silent for %v, and the other member for %v more", got, other.sub.ExtraSilence())
	}
	r.advanceTime(defaultSilenceLimit)
	r.publishN(0, 3, 1)
	r.passTime(time.Second)
	silent.want(0)
	other.want(2)
	silent.sub.RecordActivity(r.d.leaseNow)
	r.advanceTime(silencePollInterval)
	silent.wantAttempt(1)
}

package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// passTime lets time pass in the steps of a sweep.
func (r *rig) passTime(d time.Duration) {
	for range d / ageSweepRetryInterval {
		r.settle(ageSweepRetryInterval)
	}
}

// wantBacklog checks how many messages of the group jobs are due and skipped, and the first that retention must keep.
func (r *rig) wantBacklog(due, skipped uint64, needed wal.Sequence) {
	r.t.Helper()
	g := GroupStats{ID: jobsGroup, TopicID: rigTopic}
	r.s.FillGroupStats(&g)
	if from := r.s.OldestNeededByGroup(rigTopic, 0)[jobsGroup]; g.Due != due || g.Skipped != skipped || from != needed {
		r.t.Fatalf("%d due, %d skipped and needed from %d; want %d, %d and %d",
			g.Due, g.Skipped, from, due, skipped, needed)
	}
}

func TestAgeSweep_OldMessagesAreSkippedWithoutAConsumer(t *testing.T) {
	for name, settings := range map[string]metadata.GroupSettings{
		"plain": {}, "ordered": {Ordered: true}, "queue": {Shared: true}, "by key": {Shared: true, Ordered: true},
		"paused": {Paused: true},
	} {
		t.Run(name, func(t *testing.T) {
			settings.MaxAge = 5 * time.Second
			r := newJobsRig(t, 1, settings)
			r.publish(0, make([][]byte, 10_000)...)
			r.passTime(4 * time.Second)
			r.publishN(0, 2, 1)
			r.wantBacklog(10_002, 0, 1)
			r.restart() // so the messages are read from the disk
			r.passTime(4 * time.Second)
			r.wantBacklog(2, 10_000, 10_001)
			r.passTime(3 * time.Second)
			r.wantBacklog(0, 10_002, 10_003)
		})
	}
}

func TestAgeSweep_ADelayedMessageAgesFromItsDueTimeAndShieldsNoOthers(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxAge: 3 * time.Second})
	r.publishDelayed(0, "expires", 6*time.Second)
	r.publishDelayed(0, "survives", 10*time.Second)
	r.publishN(0, 3, 1)
	r.passTime(5 * time.Second)
	r.wantBacklog(0, 3, 6)
	r.passTime(6 * time.Second)
	r.wantBacklog(1, 4, 6)
	w := r.workers(1, 16)[0]
	r.settle(0)
	wantValues(t, w.take(), "survives")
}

func TestAgeSweep_SkipsWhatADepartedMemberLeftButNoRunningJob(t *testing.T) {
	settings := keyedForAnHour()
	r := newJobsRig(t, 1, settings)
	w := r.workers(2, 1)
	for _, key := range []string{"a", "b", "b", "b"} {
		r.publishKey(key)
	}
	running := w[0].want(1)[0]
	w[1].credit(w[1].sub, protocol.CreditAdd, 1, 100)
	w[1].nack(&w[1].want(1)[0], protocol.NackRetryLater)
	r.settle(0)
	r.s.CloseSub(w[1].sub, true)
	settings.MaxAge = 2 * time.Second
	r.reconfigure(settings)
	r.passTime(4 * time.Second)
	r.wantBacklog(1, 3, 1)
	req := w[0].ack(&running, 0)
	r.settle(0)
	w[0].wantResponse(req, nil)
	r.wantBacklog(0, 3, 5)
}

func TestMaxAge_ALeaderWithoutAQuorumHoldsBackWhatMayBeTooOld(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Shared: true, MaxAge: time.Second})
	r.publishN(0, 1, 1)
	lastConfirmed := r.wallMs
	r.opts.Clock.AgeReferenceFunc = func(time.Duration) uint64 { return lastConfirmed }
	r.freeze("no quorum")
	r.advanceTime(1500 * time.Millisecond)
	w := r.workers(1, 16)[0]
	w.want(0)
	r.opts.Clock.AgeReferenceFunc = nil
	r.freeze("")
	r.passTime(2 * ageInDoubtPollInterval)
	w.want(0)
	r.wantBacklog(0, 1, 2)
}

package delivery

import (
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

func (r *rig) wantStall(reason stat.StallReason, messages uint64) stat.Stall {
	r.t.Helper()
	g := GroupStats{ID: jobsGroup, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 2)}
	r.s.FillGroupStats(&g)
	if g.Stall.Reason != reason || g.Stall.Messages != messages {
		r.t.Fatalf("got %+v, want %q with %d messages", g.Stall, reason, messages)
	}
	return g.Stall
}

func TestStall_FollowsAGroupFromNoMembersToDone(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true, Retry: metadata.RetryRocketMQ})
	r.wantStall("", 0)
	r.publishN(1, 2, 1)
	r.wantStall("no_members", 2)

	w := r.workers(1, 1)[0]
	first := w.want(1)[0]
	r.wantStall("", 0)
	r.advanceTime(stallThreshold)
	r.wantStall("no_credit", 2)

	w.credit(w.sub, protocol.CreditSet, 10, 1000)
	r.turn()
	second := w.want(1)[0]
	r.wantStall("in_flight", 2)

	w.ack(&first, 0)
	w.nack(&second, protocol.NackRetryLater)
	r.turn()
	r.commit()
	r.wantStall("", 0)
	r.advanceTime(stallThreshold)
	s := r.wantStall("retries", 1)
	if s.Partition != 1 || s.Sequence != 2 || s.Failures != 1 || s.RetryInMs == 0 {
		t.Errorf("got %+v", s)
	}

	r.advanceTime(10 * time.Second)
	w.ack(&w.want(1)[0], 0)
	r.turn()
	r.commit()
	r.wantStall("", 0)
	r.advanceTime(stallThreshold)
	r.wantStall("", 0)
}

func TestStall_ABusyGroupIsMovingAlthoughItHasNoCredit(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	r.publishN(0, 20, 1)
	r.publishN(1, 20, 1)
	w := r.workers(1, 1)[0]
	for range 10 {
		r.advanceTime(2 * stallThreshold)
		w.ack(&w.want(1)[0], 0)
		w.credit(w.sub, protocol.CreditSet, 1, 1000)
		r.turn()
		r.commit()
		r.wantStall("", 0)
	}
}

func TestStall_APausedGroupCountsAllItsPartitions(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true, Paused: true})
	r.publishN(0, 2, 1)
	r.publishN(1, 3, 1)
	if s := r.wantStall("paused", 5); s.Partitions != 2 {
		t.Errorf("got %+v", s)
	}
}

// wantLastingStall is wantStall for a reason that shows only after stallThreshold.
func (r *rig) wantLastingStall(reason stat.StallReason, messages uint64) stat.Stall {
	r.t.Helper()
	r.wantStall("", 0)
	r.advanceTime(stallThreshold)
	return r.wantStall(reason, messages)
}

type withholdingHost struct{ *rig }

func (withholdingHost) Withholds(*metadata.Group) bool { return true }

func TestStall_AWithheldGroupIsUnconfirmed(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	r.s.cfg.Host = withholdingHost{r}
	r.s.OnGroupConfigured(jobsGroup)
	w := r.workers(1, 1)[0]
	r.publishN(0, 1, 1)
	w.want(0)
	r.wantStall("unconfirmed", 1)

	r.s.cfg.Host = r
	r.s.OnGroupConfigured(jobsGroup)
	r.turn()
	w.want(1)
	r.wantStall("", 0)
}

func TestStall_AGroupIsReadOnlyWithoutAQuorum(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	r.workers(1, 1)
	r.publishN(0, 2, 1)
	r.freeze("no quorum")
	r.wantStall("read_only", 2)
	r.freeze("")
	r.wantStall("", 0)
}

func TestStall_APartitionIsUnreadableUntilAReadSucceeds(t *testing.T) {
	for members := range 2 {
		r := newJobsRig(t, 2, metadata.GroupSettings{Shared: members > 0})
		r.publishN(1, 2, 1)
		r.restart()
		r.store.err = errors.New("input/output error")
		w := r.members(members, 16)[0]
		r.completeReads()
		if s := r.wantStall("unreadable", 2); s.Partition != 1 {
			t.Errorf("got %+v", s)
		}
		r.store.err = nil
		r.settle(2 * time.Second)
		w.finish(w.want(2)[0])
		r.wantStall("", 0)
	}
}

func TestStall_APartitionIsRebalancingUntilItHasANewOwner(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{})
	w := r.members(0, 1)[0]
	r.publishN(1, 2, 1)
	epoch := w.want(1)[0].OwnershipEpoch
	r.s.BeginRevocation(jobsGroup, rigMember, 1, epoch)
	r.wantLastingStall("rebalancing", 2)
	r.s.RevokePartition(jobsGroup, rigMember, 1, epoch, true)
	r.wantStall("rebalancing", 2)
	r.s.AssignPartition(w.sub, 1, epoch+1)
	r.wantStall("no_credit", 2)
}

func TestStall_ADelayCountsOnlyIfItHoldsBackOthers(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Ordered: true})
	r.members(0, 16)
	r.publishDelayed(0, "later", time.Minute)
	r.commit()
	r.wantLastingStall("", 0)
	r.publishN(0, 2, 1)
	if s := r.wantLastingStall("delayed", 2); s.Sequence != 1 {
		t.Errorf("got %+v", s)
	}
}

func TestStall_ADeadLetterThatCannotBeStored(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	r.journal.refuse = "the disk is full"
	w := r.workers(1, 16)[0]
	r.publishN(0, 1, 1)
	w.nack(new(w.wantAttempt(1)), protocol.NackReject)
	r.settle(0)
	r.wantLastingStall("dead_letters", 1)
}

func TestStall_TooManyOpenMessages(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	r.s.groups[jobsGroup].cursorOptions.MaxOpen = 2
	w := r.workers(1, 16)[0]
	r.publishN(0, 3, 1)
	w.want(2)
	r.wantLastingStall("open_limit", 3)
}

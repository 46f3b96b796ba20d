package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

func (r *rig) wantStall(reason stat.StallReason, messages uint64) stat.Stall {
	r.t.Helper()
	g := GroupStats{ID: jobsGroup, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 2)}
	if r.s.GroupStats(&g); g.Stall.Reason != reason || g.Stall.Messages != messages {
		r.t.Fatalf("got %+v, want %q with %d messages", g.Stall, reason, messages)
	}
	return g.Stall
}

func TestStall_FollowsAGroupFromNoMembersToDone(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true, Retry: metadata.RetryRocketMQ})
	r.wantStall("", 0)
	r.publishN(1, 2, 1)
	r.wantStall(stat.StallNoMembers, 2)

	w := r.workers(1, 1)[0]
	first := w.want(1)[0]
	r.wantStall("", 0)
	r.pass(stallAfter)
	r.wantStall(stat.StallNoCredit, 2)

	w.credit(w.sub, protocol.CreditSet, 10, 1000)
	r.turn()
	second := w.want(1)[0]
	r.wantStall(stat.StallInFlight, 2)

	w.ack(&first, 0)
	w.nack(&second, protocol.NackRetryLater)
	r.turn()
	r.commit()
	r.wantStall("", 0)
	r.pass(stallAfter)
	s := r.wantStall(stat.StallRetries, 1)
	if s.Partition != 1 || s.Sequence != 2 || s.Failures != 1 || s.RetryInMs == 0 {
		t.Errorf("got %+v", s)
	}

	r.pass(10 * time.Second)
	w.ack(&w.want(1)[0], 0)
	r.turn()
	r.commit()
	r.wantStall("", 0)
	r.pass(stallAfter)
	r.wantStall("", 0)
}

func TestStall_ABusyGroupIsMovingAlthoughItHasNoCredit(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{Shared: true})
	r.publishN(0, 20, 1)
	r.publishN(1, 20, 1)
	w := r.workers(1, 1)[0]
	for range 10 {
		r.pass(2 * stallAfter)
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
	if s := r.wantStall(stat.StallPaused, 5); s.Partitions != 2 {
		t.Errorf("got %+v", s)
	}
}

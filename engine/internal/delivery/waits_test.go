package delivery

import (
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestSampleWaits_NamesWhatHoldsAGroup(t *testing.T) {
	queue, ordered := metadata.GroupSettings{Shared: true}, metadata.GroupSettings{Ordered: true}
	for name, c := range map[string]struct {
		settings metadata.GroupSettings
		kind     waits.Kind // empty if nothing waits
		cause    func(*rig)
	}{
		"long jobs": {queue, "", func(r *rig) {
			r.workers(1, 16)
			r.publishN(0, 5, 1)
		}},
		"a backoff": {metadata.GroupSettings{Shared: true, Retry: metadata.RetryRocketMQ}, "", func(r *rig) {
			w := r.workers(1, 1)[0]
			r.publishN(0, 1, 1)
			w.nack(new(w.wantAttempt(1)), protocol.NackRetryLater)
			r.settle(0)
		}},
		"a delayed job from before a restart": {queue, "", func(r *rig) {
			r.publishDelayed(0, "later", time.Hour)
			r.commit()
			r.restart()
			r.settle(time.Second)
		}},
		"a delayed job that is due": {queue, waits.NoMembers, func(r *rig) {
			r.publishDelayed(0, "soon", time.Millisecond)
			r.commit()
		}},
		"an ordered partition": {ordered, waits.Order, func(r *rig) {
			r.members(0, 16)
			r.publishN(0, 2, 1)
		}},
		"unconfirmed settings": {queue, waits.Unconfirmed, func(r *rig) {
			r.s.cfg.Host = withholdingHost{r}
			r.s.OnGroupConfigured(jobsGroup)
			r.publishN(0, 1, 1)
		}},
		"no quorum": {queue, waits.Frozen, func(r *rig) {
			r.workers(1, 1)
			r.publishN(0, 2, 1)
			r.freeze("no quorum")
		}},
		"a slow read": {queue, waits.Backlog, func(r *rig) {
			r.publishN(0, 2, 1)
			r.restart()
			r.workers(1, 16)
		}},
		"a failed read": {queue, waits.Unreadable, func(r *rig) {
			r.publishN(0, 2, 1)
			r.restart()
			r.store.err = errors.New("input/output error")
			r.workers(1, 16)
			r.completeReads()
		}},
		"a revocation": {metadata.GroupSettings{}, waits.Rebalancing, func(r *rig) {
			w := r.members(0, 1)[0]
			r.publishN(1, 2, 1)
			r.s.BeginRevocation(jobsGroup, rigMember, 1, w.want(1)[0].OwnershipEpoch)
		}},
		"a dead letter on a full disk": {ordered, waits.DeadLetters, func(r *rig) {
			r.journal.refuse = "the disk is full"
			w := r.members(0, 16)[0]
			r.publishN(0, 2, 1)
			w.nack(new(w.wantAttempt(1)), protocol.NackReject)
			r.settle(0)
		}},
		"too many open messages": {queue, waits.OpenLimit, func(r *rig) {
			r.s.groups[jobsGroup].cursorOptions.MaxOpen = 2
			r.workers(1, 16)
			r.publishN(0, 3, 1)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newJobsRig(t, 2, c.settings)
			c.cause(r)
			r.advanceTime(100 * time.Millisecond)
			var got waits.Held
			for _, h := range r.s.SampleWaits().Held {
				if h.Group == r.s.groups[jobsGroup].name {
					got = h
				}
			}
			if got.Kind != c.kind {
				t.Errorf("got %+v, want %q", got, c.kind)
			}
		})
	}
}

package delivery

import (
	"math"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// transferredRig is a new leader with messages of the keys a, a and b. It returns a member that has rejoined and is
// still working on the first of them.
func transferredRig(t *testing.T, recorded bool) (*rig, worker, protocol.Msg) {
	settings := metadata.GroupSettings{Shared: true, Ordered: true}
	r := newJobsRig(t, 1, settings)
	for _, key := range []string{"a", "a", "b"} {
		r.publishKey(key)
	}
	w := r.workers(1, 1)[0]
	held := w.wantAttempt(1)
	if recorded {
		r.commit()
	}
	r.restart()
	var node Replica
	node.TakingOver.Store(true)
	group := metadata.Group{Settings: settings, Members: []metadata.Member{{ID: w.sub.Member}}}
	r.s.groups[jobsGroup].disconnectedMembers.startWaiting(&group, &node, r.d.monotonicNow)
	w.sub.ResumesLeases = true
	r.s.OpenSub(w.sub)
	return r, w, held
}

const resumeFlags = protocol.AckFlagProgress | protocol.AckFlagResume

func TestResume_TheKeyStaysHeldUnderAnyDeliveryID(t *testing.T) {
	for _, recorded := range []bool{true, false} {
		for _, id := range []uint64{0, 7, math.MaxUint64} {
			r, w, held := transferredRig(t, recorded)
			other := r.workers(1, 16)[0]
			r.settle(time.Second)
			other.want(0)

			held.DeliveryID = id
			w.wantResponse(w.ack(&held, resumeFlags), nil)
			w.credit(w.sub, protocol.CreditSet, 0, 0)
			r.settle(resumePollInterval)
			if m := other.wantAttempt(1); m.Sequence != 3 {
				t.Fatalf("got sequence %d, want the other key's", m.Sequence)
			}
			w.ack(&held, 0)
			r.settle(0)
			other.wantAttempt(1)

			r.restart()
			other = r.workers(1, 16)[0]
			r.settle(0)
			other.want(2)
		}
	}
}

func TestResume_RefusesMessagesThatDoNotExist(t *testing.T) {
	_, w, held := transferredRig(t, false)
	for _, held.Sequence = range []uint64{0, 4, math.MaxUint64} {
		w.wantResponse(w.ack(&held, resumeFlags), protocol.CodeUnknownDelivery)
	}
}

func TestResume_AMemberThatIsLateLosesItsLease(t *testing.T) {
	r, w, held := transferredRig(t, true)
	other := r.workers(1, 16)[0]
	r.settle(resumeWaitAfterTransfer - resumePollInterval)
	other.want(0)
	r.settle(resumePollInterval)
	other.want(2)
	w.wantResponse(w.ack(&held, resumeFlags), protocol.CodeUnknownDelivery)
}

// A restored backup reuses sequences, so a worker may hold another message with the sequence of a new one.
func TestResume_RefusesAMessageThatThisLeaderStored(t *testing.T) {
	r, w, held := transferredRig(t, true)
	r.publishKey("c")
	held.Sequence = 4
	resume, ack := w.ack(&held, resumeFlags), w.ack(&held, 0)
	w.credit(w.sub, protocol.CreditSet, 16, 1000)
	r.settle(resumePollInterval)
	w.want(3)
	w.wantResponse(resume, protocol.CodeUnknownDelivery)
	w.wantResponse(ack, protocol.CodeUnknownDelivery)
}

package delivery

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
)

func TestInvariants_FireOnABrokenLoop(t *testing.T) {
	// The client holds message 1, which is the partition's last.
	for name, breakIt := range map[string]func(*rig, *fakeClient){
		"delivery.only_committed_messages": func(r *rig, _ *fakeClient) {
			r.d.leaseMessages(r.d.parts.get(rigTopic, 0).readers[0], 2, 1, 1, 0)
		},
		"delivery.ack_ok_after_commit": func(r *rig, cl *fakeClient) {
			cl.ack(&cl.want(1)[0], 0)
			r.turn()
			r.d.ledger.pendingResponses.Push(pendingResponse{})
			r.d.ledger.unproposedResponseCount++
			r.d.ledger.proposedRecords.Back().responseCount++
			r.commit()
		},
		"delivery.responses_accounted_for": func(r *rig, _ *fakeClient) {
			r.d.ledger.pendingResponses.Push(pendingResponse{})
			r.d.respondWithoutRecord(r.d.ledger)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 1, nil)
			cl, _ := r.subscribe(rigGroup, true, nil)
			r.commit()
			r.publish(0, []byte("a"))
			r.commit()
			invarianttest.Want(t, name, func() { breakIt(r, cl) })
		})
	}
}

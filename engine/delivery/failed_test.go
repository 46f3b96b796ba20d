package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestDelivery_FailedJournalRefusesWaitersAndKeepsDelivering(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, s := r.subscribe(rigGroup, true, func(s *Subscription) { s.WindowMessages = 2 })
	r.publish(0, values(4)...)
	ms := cl.want(2)
	r.commit()
	ack, nack := cl.ack(&ms[0], 0), cl.nack(&ms[1], protocol.NackRetryNow)
	r.turn()
	proposed := len(r.journal.proposals)
	r.s.OnJournalsFailed(protocol.CodeReadOnlyDegraded, "the journal has failed")
	cl.wantResponse(ack, protocol.CodeReadOnlyDegraded)
	cl.wantResponse(nack, protocol.CodeReadOnlyDegraded)
	r.advanceTime(time.Hour) // every lease expires, but no failure can be committed
	if n := len(r.journal.proposals); n != proposed {
		t.Errorf("%d records were proposed to a failed journal", n-proposed)
	}
	cl.credit(s, protocol.CreditAdd, 2, 100)
	r.turn()
	if ms := cl.want(2); ms[0].Sequence != 3 || ms[1].Sequence != 4 {
		t.Errorf("delivered %d and %d", ms[0].Sequence, ms[1].Sequence)
	}
}

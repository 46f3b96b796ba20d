package delivery

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// freeze reports that nothing can be committed, or, with an empty text, that it can again.
func (r *rig) freeze(text string) {
	r.d.readClock()
	r.s.SetState(State{Epoch: r.epoch, FrozenReason: text})
	if text != "" {
		r.s.RefuseCommitWaiters(protocol.CodeReadOnlyDegraded, text)
	}
	r.step()
}

func TestFreeze_RefusesACKsThatWaitForACommit(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(4)...)
	ms := cl.want(4)
	r.commit()
	reqs := []uint64{cl.ack(&ms[0], 0), cl.nack(&ms[1], protocol.NackRetryNow)}
	r.turn()
	reqs = append(reqs, cl.ack(&ms[2], 0)) // for the next record
	r.freeze("no quorum")
	for _, req := range reqs {
		cl.wantResponse(req, protocol.CodeReadOnlyDegraded)
	}
	r.freeze("")
	last := cl.ack(&ms[3], 0)
	r.turn()
	cl.wantResponse(last, errNoResponse)
	r.commit() // a second response would fail the test
	cl.wantResponse(last, nil)
	if g := r.stats(); g.Acknowledged != 3 {
		t.Errorf("%d messages are acknowledged, want 3", g.Acknowledged)
	}
	again := cl.ack(&ms[0], 0)
	cl.wantResponse(again, protocol.CodeUnknownDelivery)
}

func TestFreeze_RefusesNACKsThatWaitForADeadLetter(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	r.commit()
	req := cl.nack(&m, protocol.NackReject)
	r.turn()
	r.round()
	r.turn()
	cl.wantResponse(req, errNoResponse)
	r.freeze("no quorum")
	cl.wantResponse(req, protocol.CodeReadOnlyDegraded)
	r.freeze("")
	r.commit()
	r.wantDeadLetters("1 rejected x1")
}

func TestFreeze_FailedReadsAreTriedAgain(t *testing.T) {
	r := newRig(t, 1, func(o *Config) { o.TailCacheBytes = 1 })
	r.publish(0, values(1)...)
	r.d.onRoundsWritten(r.journal.number)
	r.freeze("no quorum")
	cl, s := r.subscribe(rigGroup, false, nil)
	req := cl.pull(s, func(p *protocol.Pull) { p.WaitMs, p.MinBytes = 5000, 1 })
	r.step()
	r.store.err = wal.ErrNoMemory
	r.complete(r.store.reads[0])
	r.store.reads, r.store.err = nil, nil
	if due := r.step(); due != noMemoryRetryDelay {
		t.Errorf("the next turn is due in %v, want %v", due, noMemoryRetryDelay)
	}
	r.now += noMemoryRetryDelay
	r.step()
	if len(r.store.reads) != 1 {
		t.Fatalf("%d reads were started after the pause", len(r.store.reads))
	}
	r.complete(r.store.reads[0])
	r.step()
	cl.wantResponse(req, nil)
	cl.want(1)
}

// The response to a withdrawn event keeps its place in the order, and does not confirm an earlier ACK whose record is
// uncommitted.
func TestDelivery_WithdrawnEventsDoNotConfirmEarlierACKs(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publish(0, values(1)...)
	m := cl.want(1)[0]
	r.commit()
	req := cl.ack(&m, 0)
	r.turn()
	cl.req++
	r.d.ledger.respondAfterCommit(pendingResponse{client: cl, requestID: cl.req, op: protocol.OpAck})
	r.turn()
	cl.wantResponse(req, errNoResponse)
	r.commit()
	cl.wantResponse(req, nil)
	cl.wantResponse(cl.req, nil)
}

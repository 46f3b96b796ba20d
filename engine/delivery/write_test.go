package delivery

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// writeJournal is a fakeJournal that takes writes. It accepts or refuses them when the test says so.
type writeJournal struct {
	*fakeJournal
	queued []*port.Write
}

func newWriteRig(t testing.TB) (*rig, *writeJournal) {
	j := new(writeJournal)
	r := newRig(t, 1, func(c *Config) { j.fakeJournal, c.Journals = c.Journals.(*fakeJournal), j })
	return r, j
}

func (j *writeJournal) ProposeWrite(_ int, w *port.Write) bool {
	j.queued = append(j.queued, w)
	return true
}

// accept proposes the ledger records of the queued writes.
func (j *writeJournal) accept() {
	for _, w := range j.queued {
		j.proposals = append(j.proposals, wal.Record{ProducerSeq: w.ProposalID(), Value: slices.Clone(w.Changes.Bytes())})
	}
	j.queued = nil
}

func (j *writeJournal) refuseFirst(r *port.Refusal) {
	j.queued[0].Refuse(r)
	j.queued = j.queued[1:]
}

func TestWrite_EndsOnceAndSurvivesARestart(t *testing.T) {
	r, j := newWriteRig(t)
	var events []string
	put := func(key string) error {
		w := &port.Write{OnStalled: func(protocol.ErrorCode, string) { events = append(events, key+" stalled") }}
		w.Done = func(refusal *port.Refusal) {
			if _, stored := r.d.Table(3).Get([]byte(key)); stored != (refusal == nil) {
				t.Errorf("%s: stored is %t, refusal is %v", key, stored, refusal)
			}
			events = append(events, key+" done")
		}
		w.Changes.Put(3, []byte(key), []byte("v"))
		return r.d.ProposeTableWrite(w)
	}
	if err := errors.Join(put("refused"), put("kept")); err != nil {
		t.Fatal(err)
	}
	r.s.SetState(State{FrozenReason: "no quorum"})
	r.s.RefuseCommitWaiters(protocol.CodeReadOnlyDegraded, "no quorum")
	if err := put("frozen"); !errors.Is(err, protocol.CodeReadOnlyDegraded) {
		t.Errorf("a write without a quorum: error %v", err)
	}
	r.s.SetState(State{})
	j.refuseFirst(port.NewRefusal(protocol.CodeStorageHighWatermark, ""))
	j.accept()
	r.commit() // the round overtakes the refusal
	if want := []string{"refused stalled", "kept stalled", "kept done", "refused done"}; !slices.Equal(events, want) {
		t.Errorf("events %q, want %q", events, want)
	}
	for _, checkpoint := range []bool{false, true} {
		if checkpoint {
			r.d.saveCursorCheckpoint(r.d.ledger)
		}
		r.restart()
		if _, ok := r.d.Table(3).Get([]byte("kept")); !ok || r.d.Table(3).Len() != 1 {
			t.Errorf("after a restart (checkpoint: %t) the table has %d rows", checkpoint, r.d.Table(3).Len())
		}
	}
}

package txn_test

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/txn"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

var (
	txGroup    = []byte("checkout")
	txSchedule = protocol.TxSchedule{CheckAfterMs: 1000, CheckIntervalMs: 2000, MaxChecks: 2, TimeoutMs: 60_000}
)

func (c *conn) end(id protocol.TxID, decision protocol.TxDecision) uint64 {
	return c.ask(&protocol.TxEnd{TopicID: rigTopic, ID: id, Decision: decision, Group: txGroup})
}

func (c *conn) listen() {
	c.wantAnswer(c.ask(&protocol.TxListen{TopicID: rigTopic, Group: txGroup}), nil)
}

func txPrepare(n uint32, values ...[]byte) *protocol.TxPrepare {
	var b batch.Builder
	for _, v := range values {
		b.Add(&batch.Message{Value: v})
	}
	m := &protocol.TxPrepare{TopicID: rigTopic, Schedule: txSchedule, Group: txGroup, Batch: b.Finish(nil, batch.None)}
	binary.BigEndian.PutUint32(m.Token[:], n)
	return m
}

func (x *rig) prepare(n uint32) (id protocol.TxID) {
	req := x.ask(txPrepare(n, []byte("value")))
	x.settle()
	x.result(req, &id)
	return id
}

func (x *rig) wantMessages(n int) {
	x.t.Helper()
	if len(x.j.messages) != n {
		x.t.Fatalf("%d messages were appended, want %d", len(x.j.messages), n)
	}
}

func TestTx_TheFirstDecisionWinsWhileItIsInFlight(t *testing.T) {
	x := newRig(t)
	id := x.prepare(1)
	if again := x.prepare(1); again != id {
		t.Fatalf("a repeated prepare got %v, the first %v", again, id)
	}
	x.wantMessages(0)
	commit := x.end(id, protocol.TxCommit)
	x.turn()
	rollback, repeated := x.end(id, protocol.TxRollback), x.end(id, protocol.TxCommit)
	x.turn()
	x.wantAnswer(rollback, errNoAnswer)
	x.settle()
	x.wantAnswer(rollback, protocol.CodeTxCommitted)
	x.crash()
	for _, req := range []uint64{commit, repeated, x.end(id, protocol.TxCommit)} {
		var r protocol.TxEndResult
		x.result(req, &r)
		if r.Sequence != 1 {
			t.Errorf("request %d: sequence %d, want 1", req, r.Sequence)
		}
	}
	if again := x.prepare(1); again != id {
		t.Fatalf("a prepare after the commit got %v, the first %v", again, id)
	}
	x.wantMessages(1)
	other := &protocol.TxEnd{TopicID: rigTopic, ID: id, Decision: protocol.TxCommit, Group: []byte("other")}
	x.wantAnswer(x.ask(other), protocol.CodeTxUnknown)
}

func TestTx_ARefusedCommitLeavesItPendingAndSparesTheOthers(t *testing.T) {
	x := newRig(t)
	first, second := x.prepare(1), x.prepare(2)
	spared, refused := x.end(first, protocol.TxCommit), x.end(second, protocol.TxCommit)
	x.turn()
	x.j.refuseFirst(&port.Refusal{Code: protocol.CodeInternal, Text: "quarantined", MessageIndex: 1})
	x.settle()
	x.wantAnswer(spared, nil)
	x.wantAnswer(refused, protocol.CodeInternal)
	rollback := x.end(second, protocol.TxRollback)
	x.turn()
	if !x.j.queued[0].AllowOnFullDisk {
		t.Error("a rollback would be refused on a full disk")
	}
	x.settle()
	x.wantAnswer(rollback, nil)
	x.wantAnswer(x.end(second, protocol.TxCommit), protocol.CodeTxRolledBack)
	x.wantMessages(1)
}

func TestTx_LimitsRefuseAndOutcomesAreForgotten(t *testing.T) {
	x := newRig(t)
	first := x.prepare(0)
	x.end(first, protocol.TxCommit)
	x.settle()
	fill := func(from, n uint32, value []byte) (ids []protocol.TxID) {
		req := x.req
		for i := range n {
			x.ask(txPrepare(from+i, value))
		}
		x.settle()
		for ids = make([]protocol.TxID, 0, n); req < x.req && x.answer(req+1) == nil; req++ {
			ids = ids[:len(ids)+1]
			x.result(req+1, &ids[len(ids)-1])
		}
		x.wantAnswer(x.req, protocol.CodeTxLimit)
		return ids
	}
	empty := func(ids []protocol.TxID) {
		for _, id := range ids {
			x.end(id, protocol.TxRollback)
		}
		x.settle()
		clear(x.answers)
	}
	large := fill(1, 70, make([]byte, protocol.MaxTxBatchLen-1024))
	if len(large) != 64 {
		t.Fatalf("%d messages of almost 1 MiB are pending, want 64", len(large))
	}
	empty(large)
	for round := range uint32(2) {
		ids := fill((round+1)<<20, txn.MaxPending+1, []byte{})
		if stats := x.txns.Stats(); len(ids) != txn.MaxPending || stats.Pending != txn.MaxPending {
			t.Fatalf("%d were prepared and %d are pending, want %d", len(ids), stats.Pending, txn.MaxPending)
		}
		empty(ids)
	}
	if n := x.s.Loops()[0].Table(txn.OutcomeTable).Len(); n != txn.KeptOutcomes || x.txns.OpenBytes() != 0 {
		t.Fatalf("%d outcomes are kept and %d bytes pending", n, x.txns.OpenBytes())
	}
	// A very late copy of the first prepare must not let a late copy of its commit publish the message again.
	if x.prepare(0) == first {
		t.Error("an id was issued twice")
	}
	x.wantAnswer(x.end(first, protocol.TxCommit), protocol.CodeTxUnknown)
	x.wantMessages(1)
}

func TestTx_BadPreparesAreRefused(t *testing.T) {
	x := newRig(t)
	for want, spoil := range map[protocol.ErrorCode]func(*protocol.TxPrepare){
		protocol.CodeUnknownTopic:     func(m *protocol.TxPrepare) { m.Incarnation = 5 },
		protocol.CodeUnknownPartition: func(m *protocol.TxPrepare) { m.Partition = 1 },
		protocol.CodeMalformedPayload: func(m *protocol.TxPrepare) { m.Group = []byte("$dlq") },
		protocol.CodeBadBatch:         func(m *protocol.TxPrepare) { m.Batch = txPrepare(1, nil, nil).Batch },
		protocol.CodeBatchTooLarge: func(m *protocol.TxPrepare) {
			m.Batch = txPrepare(1, make([]byte, protocol.MaxTxBatchLen)).Batch
		},
	} {
		m := txPrepare(1, []byte("value"))
		spoil(m)
		x.wantAnswer(x.ask(m), want)
	}
	if x.writeOnce() {
		t.Error("something was written")
	}
}

func TestTx_ChecksWaitForAProducerAndGoToEachInTurn(t *testing.T) {
	x := newRig(t)
	id := x.prepare(1)
	x.pass(30 * time.Second)
	gone, hung, live := x.connect(), x.connect(), x.connect()
	for _, c := range []*conn{gone, hung, live} {
		c.listen()
	}
	x.txns.RemoveProducer(gone)
	x.turn()
	x.pass(2 * time.Second)
	if len(gone.checks) != 0 || len(hung.checks) != 1 || len(live.checks) != 1 || live.checks[0].ID != id {
		t.Fatalf("the producers got %+v, %+v and %+v", gone.checks, hung.checks, live.checks)
	}
	x.pass(2 * time.Second)
	x.settle()
	x.wantAnswer(x.end(id, protocol.TxCommit), protocol.CodeTxDeadLettered)
	x.wantLetter(id, 2)
}

func (x *rig) wantLetter(id protocol.TxID, checks uint16) {
	x.t.Helper()
	x.wantMessages(1)
	m := x.j.messages[0]
	letter := txn.OnlyMessage(m.Record.Value)
	var e deadletter.Envelope
	value, err := e.Decode(letter.Value)
	if err != nil || string(value) != "value" || e.Reason != deadletter.ReasonUndecided || e.Attempts != checks ||
		x.meta.Topic(m.Topic).Name != "$dlq.checkout" || string(letter.Headers.Get(txn.IDHeader)) != id.String() {
		x.t.Fatalf("topic %d got %q in %+v with headers %q: %v", m.Topic, value, e, letter.Headers, err)
	}
	if stats := x.txns.Stats(); stats.Pending != 0 {
		x.t.Fatalf("%d are still pending", stats.Pending)
	}
}

func TestTx_OneDeadLetterWhereverTheBrokerDies(t *testing.T) {
	for writes := range 4 {
		x := newRig(t)
		id := x.prepare(1)
		x.pass(time.Minute)
		for range writes {
			x.writeOnce()
		}
		x.crash()
		if writes == 0 && x.writeOnce() {
			t.Error("after a restart, the producers got no time for a check")
		}
		x.pass(3 * time.Second)
		x.settle()
		x.wantLetter(id, 0)
		x.wantAnswer(x.end(id, protocol.TxRollback), protocol.CodeTxDeadLettered)
	}
}

func TestTx_StaysDecidableWithoutADeadLetterTopic(t *testing.T) {
	x := newRig(t)
	id := x.prepare(1)
	x.noTopics = protocol.CodeQuotaExceeded
	x.pass(time.Minute)
	x.settle()
	commit := x.end(id, protocol.TxCommit)
	x.settle()
	x.wantAnswer(commit, nil)
}

func TestTx_DeletingTheTopicRollsBack(t *testing.T) {
	x := newRig(t)
	x.prepare(1)
	x.apply(&metadata.TopicDeleted{Topic: rigTopic})
	x.paused(func() { x.s.OnTopicDeleted(rigTopic) })
	x.settle()
	if stats := x.txns.Stats(); stats.Pending != 0 || stats.RolledBack != 1 {
		t.Errorf("stats %+v", stats)
	}
	x.wantMessages(0)
}

func TestTx_WaitersAreAnsweredWhenTheQuorumIsLost(t *testing.T) {
	x := newRig(t)
	id := x.prepare(1)
	inFlight := x.end(id, protocol.TxCommit)
	x.turn()
	queued := x.ask(txPrepare(2, nil))
	x.paused(func() { x.s.RefuseCommitWaiters(protocol.CodeReadOnlyDegraded, "no quorum") })
	x.wantAnswer(inFlight, protocol.CodeReadOnlyDegraded)
	x.wantAnswer(queued, protocol.CodeReadOnlyDegraded)
	x.settle() // the quorum is back, and the commit counts after all
	x.wantAnswer(x.end(id, protocol.TxRollback), protocol.CodeTxCommitted)
}

func TestTx_ListPagesThroughAll(t *testing.T) {
	const n = 2*protocol.MaxTxListLen + 100
	x := newRig(t)
	for i := range uint32(n) {
		x.ask(txPrepare(i, nil))
	}
	x.settle()
	request, seen := protocol.TxList{TopicID: protocol.AllTopics}, 0
	for more := true; more; {
		var page protocol.TxListResult
		x.result(x.ask(&request), &page)
		for _, e := range page.Entries {
			if e.ID.Compare(request.After) <= 0 {
				t.Fatalf("%v follows %v", e.ID, request.After)
			}
			request.After = e.ID
		}
		seen, more = seen+len(page.Entries), len(page.Entries) == protocol.MaxTxListLen
	}
	var other protocol.TxListResult
	x.result(x.ask(&protocol.TxList{TopicID: rigTopic, Group: []byte("other")}), &other)
	if seen != n || len(other.Entries) != 0 {
		t.Errorf("listed %d of %d, and %d of another group", seen, n, len(other.Entries))
	}
}

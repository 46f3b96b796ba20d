package txn_test

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/txn"
	"github.com/mortarmq/mortarmq/protocol"
)

// prepareMany prepares the transactions numbered first to first+n-1.
func (x *rig) prepareMany(first, n uint32) {
	for i := range n {
		x.ask(txPrepare(first+i, []byte("value")))
	}
	x.settle()
}

func (c *conn) listenAndAnswer() {
	c.wantAnswer(c.ask(&protocol.TxListen{TopicID: rigTopic, Group: txGroup, Answers: true}), nil)
}

// The backlog takes 25 s, and two checks allow 4 s.
func TestTx_ChecksThatWaitInAProducersQueueDoNotCount(t *testing.T) {
	const n = 200
	for _, answers := range []bool{false, true} {
		x := newRig(t)
		x.prepareMany(0, n)
		if answers {
			x.listenAndAnswer()
		} else {
			x.listen()
		}
		x.pass(time.Second)
		for running := range slices.Chunk(slices.Clone(x.checks), txn.AssumedCheckers) {
			x.pass(time.Second)
			for _, check := range running {
				x.end(check.ID, protocol.TxCommit)
			}
			x.settle()
		}
		if s := x.txns.Stats(); s.Committed != n || s.DeadLettered != 0 {
			t.Errorf("answers %t: %+v", answers, s)
		}
	}
}

func TestTx_OnlyAnUndecidedOrSilentProducerUsesUpChecks(t *testing.T) {
	x := newRig(t)
	id := x.prepare(1)
	for range 5 {
		short := x.connect()
		short.listenAndAnswer()
		x.pass(2 * time.Second)
		if len(short.checks) != 1 || short.checks[0].Checks != 1 {
			t.Fatalf("after producers that left without answering: %+v", short.checks)
		}
		x.txns.RemoveProducer(short)
	}
	x.listenAndAnswer()
	for range txSchedule.MaxChecks {
		x.pass(2 * time.Second)
		x.wantAnswer(x.end(id, protocol.TxUndecided), nil)
	}
	x.pass(2 * time.Second)
	x.settle()
	x.wantLetter(id, 2)

	x = newRig(t)
	m := txPrepare(1, []byte("value"))
	m.Schedule.TimeoutMs = protocol.MaxTxWaitMs
	req := x.ask(m)
	x.settle()
	x.result(req, &id)
	x.wantAnswer(x.end(id, protocol.TxUndecided), protocol.CodeMalformedPayload)
	x.conn = x.connect()
	x.listenAndAnswer()
	for range 3 {
		x.pass(txn.MaxSilence)
	}
	x.settle()
	x.wantLetter(id, 2)
}

func TestTx_ListingFollowsChangesBetweenPagesWithoutSortingAgain(t *testing.T) {
	const n = 2*protocol.MaxTxListLen + 10
	x := newRig(t)
	x.prepareMany(0, n)
	query := protocol.TxList{TopicID: protocol.AllTopics}
	var listed []protocol.TxID
	for page := 0; ; page++ {
		var result protocol.TxListResult
		x.result(x.ask(&query), &result)
		for _, e := range result.Entries {
			listed, query.After = append(listed, e.ID), e.ID
		}
		if len(result.Entries) < protocol.MaxTxListLen {
			break
		}
		x.end(x.txns.IndexEntry(n-1-page), protocol.TxRollback)
		x.prepareMany(uint32(n+3*page), 3)
		if x.txns.IndexSorted() < n {
			t.Fatalf("only %d entries of the index are still in order", x.txns.IndexSorted())
		}
	}
	if len(listed) != n+2*(3-1) || !slices.IsSortedFunc(listed, protocol.TxID.Compare) {
		t.Errorf("listed %d of %d transactions, or out of order", len(listed), n+2*(3-1))
	}
}

func TestTx_ACheckThatWaitsOutlastsATimeoutThatPassedDuringAnOutage(t *testing.T) {
	x := newRig(t)
	id := x.prepare(1)
	x.pass(59 * time.Second)
	x.crash()
	x.listenAndAnswer()
	for range 10 {
		x.pass(time.Second)
		x.settle()
	}
	commit := x.end(id, protocol.TxCommit)
	x.settle()
	x.wantAnswer(commit, nil)
}

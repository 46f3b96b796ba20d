package waits

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestRefusals_CountOnlyPublishesThatTheBrokersStateRefuses(t *testing.T) {
	for _, c := range []struct {
		op   protocol.Op
		code protocol.ErrorCode
		text string
		want Kind
	}{
		{protocol.OpPub, protocol.CodeStorageHighWatermark, "", DiskFull},
		{protocol.OpPubBatch, protocol.CodeReadOnlyDegraded, FencedText, Fenced},
		{protocol.OpPubBatch, protocol.CodeReadOnlyDegraded, "", ReadOnly},
		{protocol.OpPubOnce, protocol.CodeBackpressure, ImportingText, Importing},
		{protocol.OpPubOnce, protocol.CodeBackpressure, "", Backpressure},
		{protocol.OpTxPrepare, protocol.CodeTxLimit, "", TransactionLimit},
		{protocol.OpPub, protocol.CodeUnknownTopic, "", ""},
		{protocol.OpPub, protocol.CodeStaleLeaderEpoch, "", ""},
		{protocol.OpBackup, protocol.CodeBackpressure, "", ""},
	} {
		var r Refusals
		frame := protocol.AppendErr(nil, c.code, c.op, c.text)
		if n := testing.AllocsPerRun(1, func() { r.NoteResponse(frame) }); n > 0 {
			t.Errorf("%v to %v: %v allocations", c.code, c.op, n)
		}
		for _, got := range r.Counts() {
			if (got.Count > 0) != (got.Kind == c.want) {
				t.Errorf("%v to %v: %s has the count %d", c.code, c.op, got.Kind, got.Count)
			}
		}
	}
}

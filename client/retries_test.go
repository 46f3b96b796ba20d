package client

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestRetries_ReportsAnUnwrittenDeadLetterInsteadOfAskingAgain(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("jobs", 1)
	decided := false
	b.mu.Lock()
	b.onFrame = func(_ *fakeConn, op protocol.Op, _ []byte) (reply []byte, handled, hangUp bool) {
		if op != protocol.OpRetries {
			return nil, false, false
		}
		if decided {
			return new(protocol.RetriesResult).AppendOK(nil), true, false
		}
		decided = true
		return protocol.AppendErr(nil, protocol.CodeDLQUnavailable, op, ""), true, false
	}
	b.mu.Unlock()
	request := protocol.Retries{Action: protocol.RetriesDeadLetter, Flags: protocol.RetriesAllMessages}
	r, err := dialFake(t, b).Retries(testContext(t), "jobs", "workers", request)
	if !errors.Is(err, protocol.CodeDLQUnavailable) {
		t.Errorf("got %+v and %v, want DLQ_UNAVAILABLE", r, err)
	}
}

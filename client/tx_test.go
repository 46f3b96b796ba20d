package client

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func openTxProducer(t *testing.T, b *fakeBroker, opts TxProducerOptions) (*TxProducer, error) {
	c, err := Dial(t.Context(), b.addr(), WithLogger(nil), WithBackoff(time.Millisecond, 10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c.NewTxProducer(t.Context(), "orders", "checkout", opts)
}

func mustTxProducer(t *testing.T, b *fakeBroker, opts TxProducerOptions) *TxProducer {
	p, err := openTxProducer(t, b, opts)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestTxProducer_RetriesWithTheSameToken(t *testing.T) {
	t.Parallel()
	b := newTxBroker(t)
	p := mustTxProducer(t, b, TxProducerOptions{})
	b.inspect(func() {
		b.tx.refusals = []protocol.ErrorCode{protocol.CodeBackpressure, protocol.CodeStaleLeaderEpoch, protocol.CodeReadOnlyDegraded}
	})
	h, err := p.Prepare(t.Context(), Record{Value: []byte("v")})
	if err != nil {
		t.Fatal(err)
	}
	b.inspect(func() {
		if sent := b.tx.prepares; len(sent) != 4 || sent[0].Token != h.ID.Token() || sent[3].Token != h.ID.Token() {
			t.Errorf("the broker got %+v", sent)
		}
		b.tx.refusals = []protocol.ErrorCode{ErrTxRolledBack}
	})
	if _, err := p.Commit(t.Context(), h); !errors.Is(err, ErrTxRolledBack) {
		t.Errorf("a final refusal: error %v", err)
	}
	p.Close()
	if err := p.Rollback(t.Context(), h); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: error %v", err)
	}
}

func TestTxProducer_DeliverAtBecomesADelay(t *testing.T) {
	t.Parallel()
	b := newTxBroker(t)
	p := mustTxProducer(t, b, TxProducerOptions{})
	at := time.Now().Add(time.Hour)
	if _, err := p.Prepare(t.Context(), Record{DeliverAt: at}); err != nil {
		t.Fatal(err)
	}
	b.inspect(func() {
		if delay := time.Duration(b.tx.prepares[0].DelayMs) * time.Millisecond; delay < time.Until(at) || delay > time.Hour {
			t.Errorf("a message that is due in an hour has a delay of %v", delay)
		}
	})
	if _, err := p.Prepare(t.Context(), Record{DeliverAt: at, Delay: time.Second}); !errors.Is(err, ErrDelay) {
		t.Errorf("both Delay and DeliverAt: error %v", err)
	}
}

func TestTxProducer_RefusesBeforeSending(t *testing.T) {
	t.Parallel()
	b := newTxBroker(t)
	p := mustTxProducer(t, b, TxProducerOptions{})
	for want, m := range map[error]Record{
		ErrTxTooLarge:        {Value: make([]byte, protocol.MaxTxBatchLen)},
		ErrKeyTooLarge:       {Key: make([]byte, 256)},
		ErrDelay:             {Delay: -time.Nanosecond},
		ErrInvalidProperties: {Value: []byte("v"), Properties: Properties{NullValue: true}},
	} {
		if _, err := p.Prepare(t.Context(), m); !errors.Is(err, want) {
			t.Errorf("error %v, want %v", err, want)
		}
	}
	if _, err := p.Commit(t.Context(), TxHandle{Topic: "other", Group: "checkout"}); err == nil {
		t.Error("a handle of another topic was committed")
	}
	if _, err := openTxProducer(t, b, TxProducerOptions{CheckAfter: time.Millisecond}); err == nil || !strings.Contains(err.Error(), "CheckAfter") {
		t.Errorf("a bad option: error %v", err)
	}
	b.inspect(func() { b.Features &^= protocol.FeatureTransactions })
	if _, err := openTxProducer(t, b, TxProducerOptions{}); !errors.Is(err, protocol.CodeFeatureNotEnabled) {
		t.Errorf("before finalizing: error %v", err)
	}
}

func TestTxProducer_OnlyAClearAnswerDecides(t *testing.T) {
	t.Parallel()
	b := newTxBroker(t)
	p, handles := mustTxProducer(t, b, TxProducerOptions{}), map[string]TxHandle{}
	for _, id := range []string{"error", "panic", "undecided", "commit", "rollback"} {
		h, err := p.Prepare(t.Context(), Record{Properties: Properties{ID: id}})
		if err != nil {
			t.Fatal(err)
		}
		handles[id] = h
	}
	var asked sync.WaitGroup
	asked.Add(len(handles))
	checker := mustTxProducer(t, b, TxProducerOptions{Check: func(_ context.Context, check TxCheck) (TxDecision, error) {
		defer asked.Done()
		switch id := check.Properties.ID; {
		case check.Handle != handles[id]:
			t.Errorf("asked about %v, want %v", check.Handle, handles[id])
		case id == "error":
			return TxCommit, errors.New("the database is down")
		case id == "panic":
			panic("bug")
		case id == "commit":
			return TxCommit, nil
		case id == "rollback":
			return TxRollback, nil
		}
		return TxUndecided, nil
	}})
	asked.Wait()
	q := checker.sessions.sessions()[0].checks
	await.Equal(t, "no check is pending", 0, func() int {
		q.mu.Lock()
		defer q.mu.Unlock()
		return len(q.activeIDs)
	})
	eventually(t, b, "every check has its answer", func() bool { return len(b.tx.outcomes) == len(handles) })
	checker.Close()
	b.inspect(func() {
		if want := (map[protocol.TxID]TxDecision{
			handles["commit"].ID: TxCommit, handles["rollback"].ID: TxRollback,
			handles["error"].ID: TxUndecided, handles["panic"].ID: TxUndecided, handles["undecided"].ID: TxUndecided,
		}); !maps.Equal(b.tx.outcomes, want) {
			t.Errorf("decisions %v, want %v", b.tx.outcomes, want)
		}
	})
}

func FuzzParseTxHandle(f *testing.F) {
	f.Add(TxHandle{"a:b.ü", 7, "check-out", protocol.NewTxID(1, 2, protocol.TxToken{3})}.String())
	f.Add("a#0#g#00#")
	f.Fuzz(func(t *testing.T, s string) {
		// Invariant: a handle that parses survives printing.
		h, err := ParseTxHandle(s)
		if again, _ := ParseTxHandle(h.String()); err == nil && again != h {
			t.Fatalf("%v became %v", h, again)
		}
	})
}

// noMemoryLimit is for a gateway that receives nothing.
type noMemoryLimit struct{ MemoryLimit }

func TestTxProducer_AGatewayReportsOnlyTheRefusalOfAFirstAttempt(t *testing.T) {
	t.Parallel()
	b := newTxBroker(t)
	c := dialFake(t, b, WithGateway(noMemoryLimit{}))
	p, err := c.NewTxProducer(t.Context(), "orders", "checkout", TxProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	prepare := func(refusals ...protocol.ErrorCode) error {
		b.inspect(func() { b.tx.refusals = refusals })
		_, err := p.Prepare(t.Context(), Record{})
		return err
	}
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return nil, op == protocol.OpTxPrepare && b.seen[op] == 1, true
	})
	const quota = protocol.CodeQuotaExceeded
	if err := prepare(quota); err != nil {
		t.Errorf("after a lost response: %v", err)
	}
	if err := prepare(protocol.CodeReadOnlyDegraded, quota); err != nil {
		t.Errorf("after a lost quorum: %v", err)
	}
	if err := prepare(quota); !errors.Is(err, quota) {
		t.Errorf("on the first attempt: %v", err)
	}
}

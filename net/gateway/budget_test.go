package gateway

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/budget"
)

func TestBudget_AUserWaitsInOrderAndDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, results := newBudget(nil, budget.Spec{Max: 100}, "test", 0), make(chan error, 4)
		wait := func(user string, n int, timeout time.Duration) {
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				results <- b.Wait(ctx, user, n)
			}()
			synctest.Wait()
		}
		expect := func(want int) {
			t.Helper()
			synctest.Wait()
			if used, _ := b.Stats(); used != want {
				t.Fatalf("%d bytes are in use, want %d", used, want)
			}
		}
		b.Add("ann", 40)
		wait("ann", 90, time.Second)
		wait("ann", 1, time.Hour)
		wait("ann", 30, time.Hour)
		expect(40)
		if err := b.Take("bob", 10); err != nil {
			t.Fatal(err)
		}
		if err := <-results; !errors.As(err, new(*LimitError)) {
			t.Fatalf("the first waiter got %v", err)
		}
		expect(51)
		b.Add("ann", -40)
		expect(41)
	})
}

func TestAccount_ReceiptsAreLimitedAcrossSessions(t *testing.T) {
	m := NewMemory(nil, budget.Fixed)
	one, two, held := newAccount(m, "ann"), newAccount(m, "ann"), 0
	for one.Hold(1) == 1 {
		held++
	}
	if err := two.Ready(t.Context()); held != 65536 || !errors.As(err, new(*LimitError)) {
		t.Errorf("after %d receipts another session gets %v", held, err)
	}
	one.close()
	one.Unhold(1)
	if used, _ := m.Receipts.Stats(); used != 0 || two.Ready(t.Context()) != nil {
		t.Errorf("a closed session is charged %d bytes", used)
	}
}

// The crowd and the quiet client are one user, as all clients of a broker without an auth file are.
func TestMemory_AQuietCallPassesACrowdOfItsUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(budget.NewPool(32<<20, nil), budget.Priority)
		quiet := newAccount(m, "ann")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, b := range []*Budget{m.Requests, m.Deliveries, m.Responses} {
			for range 10 {
				go func() { _ = b.Wait(ctx, "ann", 40<<20) }()
			}
			synctest.Wait()
			if u := b.share.Usage(); u.Used != 40<<20 || u.Waiting != 9 || u.Holder != `user "ann"` || !u.Full() {
				t.Fatalf("want one call that exceeds the pool, and nine that wait: %+v", u)
			}
		}
		began := time.Now()
		err := errors.Join(m.Requests.Wait(ctx, "ann", 10_000), quiet.Ready(ctx), quiet.Wait(ctx, 10_000),
			m.Responses.Wait(ctx, "ann", 10_000), m.Sessions.Take("ann", sessionBytes))
		if err != nil || time.Since(began) != 0 {
			t.Errorf("after %v the quiet client got %v", time.Since(began), err)
		}
		brief, end := context.WithTimeout(ctx, time.Second)
		defer end()
		for m.Responses.Wait(brief, "ann", smallBytes) == nil {
		}
		if used, _ := m.Responses.Stats(); used > 42<<20 {
			t.Errorf("small calls have filled the budget to %d bytes", used)
		}
	})
}

func TestAccount_ARefusedResponseWaitsItsTurnBeforeTheNextReceive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large = 20 << 20
		m := NewMemory(budget.NewPool(32<<20, nil), budget.Priority)
		first, refused, greedy := newAccount(m, "ann"), newAccount(m, "ann"), newAccount(m, "ann")
		if first.takeFirstResponse(large) != nil || refused.takeFirstResponse(large) == nil {
			t.Fatal("want exactly one response to fit")
		}
		ready := make(chan error)
		go func() { ready <- refused.Ready(t.Context()) }()
		synctest.Wait()
		m.Responses.Add("ann", -large)
		if greedy.takeFirstResponse(large) == nil || <-ready != nil || refused.takeFirstResponse(large) != nil {
			t.Fatal("the session that waited was not served first")
		}
		m.Responses.Add("ann", -large)
		if err := greedy.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * maxPrepaidTime)
		if used, _ := m.Responses.Stats(); used != 0 {
			t.Errorf("a session without messages holds %d bytes", used)
		}
	})
}

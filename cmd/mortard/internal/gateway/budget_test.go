package gateway

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestBudget_AUserWaitsInOrderAndDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, results := &Budget{Limit: 100}, make(chan error, 4)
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
	one, two, held := &Account{user: "ann"}, &Account{user: "ann"}, 0
	for one.Hold(1) == 1 {
		held++
	}
	if err := two.Ready(t.Context()); held != 65536 || !errors.As(err, new(*LimitError)) {
		t.Errorf("after %d receipts another session gets %v", held, err)
	}
	one.close()
	one.Unhold(1)
	if used, _ := Memory.Receipts.Stats(); used != 0 || two.Ready(t.Context()) != nil {
		t.Errorf("a closed session is charged %d bytes", used)
	}
}

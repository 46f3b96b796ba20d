package budget

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
)

var firstSeed = flag.Uint64("first", 0, "the first seed of the random runs")

type name string

func (n name) String() string { return string(n) }

var testLimits = Limits{Shared: 8000, Reserve: 100, Small: 10}

// client is an account with the channel for its requests.
type client struct {
	*Account
	wake chan struct{}
}

func open(b *Budget, owner string) client { return client{b.Open(name(owner)), make(chan struct{}, 1)} }

func (c client) ask(n int64) { c.Request(n, c.wake) }

func (c client) mustTake(t *testing.T, n int64) {
	t.Helper()
	if !c.TryTake(n) {
		t.Fatalf("%v could not take %d bytes: %+v", c.owner, n, c.budget.Usage())
	}
}

func TestAllowance_ShrinksAsTheBudgetFills(t *testing.T) {
	b := New(nil, "test", Elastic, testLimits)
	for _, want := range []int64{1000, 875, 765} {
		c := open(b, "stalled")
		if got := c.Allowance(); got != want {
			t.Fatalf("got %d, want %d", got, want)
		}
		c.mustTake(t, want)
	}
	open(b, "large").ask(8000)
	if got := open(b, "late").Allowance(); got != testLimits.Small {
		t.Errorf("behind a waiting account the allowance is %d, want only the small size", got)
	}
}

func TestReserve_ServesASmallAccountWhileOthersWait(t *testing.T) {
	b := New(nil, "test", Elastic, testLimits)
	hog, waiter, quiet := open(b, "hog"), open(b, "waiter"), open(b, "quiet")
	hog.mustTake(t, 10)
	hog.mustTake(t, 7990)
	waiter.ask(11)
	for range 10 { // the hog has left the reserve
		open(b, "quiet").mustTake(t, 10)
	}
	want := Usage{Name: "test", Used: 8100, Limit: 8100, Waiting: 1, Waits: 1, Holder: "hog", Held: 8000}
	if got := b.Usage(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if quiet.TryTake(1) {
		t.Error("the reserve has grown beyond its limit")
	}
}

func TestRequest_IsNotOvertaken(t *testing.T) {
	b := New(nil, "test", Elastic, testLimits)
	hog, first, second := open(b, "hog"), open(b, "first"), open(b, "second")
	hog.mustTake(t, 8000)
	first.ask(5000)
	second.ask(100)
	first.ask(20) // keeps the earlier request
	hog.Release(4000)
	if hog.TryTake(100) || second.Collect() != 0 {
		t.Fatal("a later request has overtaken the first")
	}
	hog.Release(1100)
	if len(first.wake) != 1 || first.Collect() != 5000 || second.Collect() != 100 || b.Contended() {
		t.Errorf("the requests were not granted: %+v", b.Usage())
	}
}

func TestRequest_BeyondTheLimitIsGrantedAlone(t *testing.T) {
	b := New(nil, "test", Elastic, testLimits)
	other, huge := open(b, "other"), open(b, "huge")
	other.mustTake(t, 11)
	huge.ask(20_000)
	if huge.Collect() != 0 {
		t.Fatal("it was granted beside another account")
	}
	other.Release(11)
	if huge.Collect() != 20_000 || other.TryTake(11) {
		t.Errorf("it does not have the shared part alone: %+v", b.Usage())
	}
	other.mustTake(t, 10)
}

func TestTake_LeavesNothingBehindWhenCancelled(t *testing.T) {
	b := New(nil, "test", Elastic, testLimits)
	hog := open(b, "hog")
	hog.Overdraw(9000)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := open(b, "late").Take(ctx, 100); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	hog.Release(9000)
	if u := b.Usage(); u.Used != 0 || u.Waiting != 0 || u.Holder != "" {
		t.Errorf("got %+v", u)
	}
}

// Clients ask for any mix of sizes, also while they hold memory, and release it in any order. The budget must stay
// within its limits, and a request must be granted before each other client has been served twice.
func TestBudget_RandomClientsNeverDeadlockOrStarve(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+300; seed++ {
		if err := runRandomClients(rand.New(rand.NewPCG(seed, 0))); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func runRandomClients(r *rand.Rand) error {
	b := New(nil, "test", Elastic, Limits{Shared: 100 + r.Int64N(8000), Reserve: r.Int64N(60), Small: 10})
	sizes := []int64{10, 10, 200, 3000, 12_000}
	type state struct {
		client
		pieces []int64 // what it holds
		// passedBy counts the large grants to each other client since this one began to wait for a large one.
		passedBy map[int]int
	}
	clients := make([]state, 2+r.IntN(30))
	for i := range clients {
		clients[i].client = open(b, fmt.Sprint(i))
	}
	for step := range 1000 {
		i := r.IntN(len(clients))
		c, n := &clients[i], 1+r.Int64N(sizes[r.IntN(len(sizes))])
		switch action := r.IntN(20); {
		case action == 0:
			c.Withdraw()
			c.passedBy = nil
		case action < 10 && len(c.pieces) > 0:
			c.Release(c.pieces[0])
			c.pieces = c.pieces[1:]
		case c.request.bytes > 0:
		case action < 14:
			if c.TryTake(n) {
				c.pieces = append(c.pieces, n)
			}
		default:
			c.ask(n)
			if c.request.queue == &b.largeWaiters {
				c.passedBy = map[int]int{}
			}
		}

		var held, sharing, largest int64
		for k := range clients {
			c := &clients[k]
			if c.request.queue == nil {
				c.passedBy = nil
			}
			held += c.held
			if !c.inReserve && c.held > 0 {
				sharing, largest = sharing+1, max(largest, c.held)
			}
		}
		for k := range clients {
			granted := clients[k].Collect()
			if granted == 0 {
				continue
			}
			clients[k].pieces = append(clients[k].pieces, granted)
			for w := range clients {
				if passed := clients[w].passedBy; passed != nil && !clients[k].inReserve {
					passed[k]++
					if passed[k] > 1 {
						return fmt.Errorf("step %d: client %d was served twice while %d waited", step, k, w)
					}
				}
			}
		}
		switch {
		case held != b.share.Used()+b.reserveUsed || b.reserveUsed > b.limits.Reserve:
			return fmt.Errorf("step %d: the accounts hold %d: %+v", step, held, b.Usage())
		case b.share.Used() > b.limits.Shared && sharing > 1:
			return fmt.Errorf("step %d: %d accounts exceed the limit together, one with %d", step, sharing, largest)
		}
	}

	// Each pass releases everything, so it must grant at least one request.
	for range len(clients) + 1 {
		for i := range clients {
			c := &clients[i]
			for _, n := range append(c.pieces, c.Collect()) {
				c.Release(n)
			}
			c.pieces = nil
		}
	}
	if u := b.Usage(); u.Used != 0 || u.Waiting != 0 || len(b.holders) != 0 {
		return fmt.Errorf("after all was released: %+v", u)
	}
	return nil
}

package handshake

import (
	"math/rand/v2"
	"strings"
	"testing"
)

// serve queues the named waiters behind a held place, and returns the order in which they get it. The first letter of a
// name is its port, and a trailing + marks a handshake that has begun.
func serve(names string) string {
	g := NewGate(1)
	g.NewQueue().enter(new(waiter))
	queues := map[byte]*Queue{}
	var order []string
	for name := range strings.FieldsSeq(names) {
		if queues[name[0]] == nil {
			queues[name[0]] = g.NewQueue()
		}
		queues[name[0]].enter(&waiter{begun: strings.HasSuffix(name, "+"), wake: func() { order = append(order, name) }})
	}
	for g.Stats().Computing > 0 {
		g.release()
	}
	return strings.Join(order, " ")
}

func TestGate_Order(t *testing.T) {
	for _, c := range []struct{ name, arrivals, want string }{
		{"newest first, and every fourth turn the oldest", "a1 a2 a3 a4 a5 a6 a7 a8 a9", "a9 a8 a7 a1 a6 a5 a4 a2 a3"},
		{"begun handshakes first, in order", "a1 a2+ a3 a4+", "a2+ a4+ a3 a1"},
		{"ports take turns", "a1+ a2+ a3+ a4+ b1 c1 c2", "a1+ b1 c2 a2+ c1 a3+ a4+"},
	} {
		if got := serve(c.arrivals); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// A handshake takes one tick, and a client retries at once after 100. It gets in only if it is served with 10 ticks to
// spare for its round trips. In order of arrival, nobody after the first 90 would.
func TestGate_ACrowdOfImpatientClientsGetsIn(t *testing.T) {
	const clients, timeout, roundTrips = 2000, 100, 10
	g := NewGate(1)
	q := g.NewQueue()
	q.enter(new(waiter))
	now, in := 0, 0
	due := map[int][]*waiter{}
	connect := func() {
		deadline, w := now+timeout, new(waiter)
		w.wake = func() {
			if now+roundTrips <= deadline {
				in++
				w.begun = true // marks it as connected
			}
		}
		due[deadline] = append(due[deadline], w)
		q.enter(w)
	}
	for ; in < clients && now < 2*clients; now++ {
		for range min(clients/timeout, max(clients-now*clients/timeout, 0)) {
			connect()
		}
		for _, w := range due[now] {
			if !w.begun {
				q.leave(w, 0)
				connect()
			}
		}
		if g.Stats().Waiting > 0 {
			g.release()
		}
	}
	if in < clients {
		t.Errorf("%d of %d clients got in within %d ticks", in, clients, now)
	}
}

func TestGate_NeverExceedsOrLosesPlaces(t *testing.T) {
	const places = 3
	rng := rand.New(rand.NewPCG(1, 2))
	g := NewGate(places)
	queues := []*Queue{g.NewQueue(), g.NewQueue(), g.NewQueue()}
	type request struct {
		q *Queue
		w *waiter
	}
	var waiting []request
	holders, woken := 0, 0
	for step := range 20_000 {
		switch action := rng.IntN(7); {
		case action < 2:
			r := request{queues[rng.IntN(len(queues))], &waiter{begun: rng.IntN(2) == 0, wake: func() { woken++ }}}
			if r.q.enter(r.w) {
				holders++
			} else {
				waiting = append(waiting, r)
			}
		case action < 4 && len(waiting) > 0:
			i := rng.IntN(len(waiting))
			if r := waiting[i]; r.q.leave(r.w, 0) {
				holders, woken = holders+1, woken-1
			}
			waiting = append(waiting[:i], waiting[i+1:]...)
		case action < 6 && holders > 0:
			holders--
			g.release()
		}
		s := g.Stats()
		idle := s.Waiting > 0 && s.Computing < places
		if s.Computing != holders+woken || s.Computing > places || s.Waiting != len(waiting)-woken || idle {
			t.Fatalf("step %d: %+v with %d holders and %d waiters, of which %d were woken",
				step, s, holders, len(waiting), woken)
		}
	}
}

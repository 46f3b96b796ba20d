package container

import (
	"math/rand/v2"
	"testing"
)

type item struct{ key, place int }

func (a *item) Before(b *item) bool { return a.key < b.key }
func (a *item) Moved(place int)     { a.place = place }

func TestHeap_KeepsOrderAndPlaces(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var h Heap[*item]
	for range 2000 {
		switch op, i := rng.IntN(4), rng.IntN(max(len(h), 1)); {
		case len(h) == 0 || op < 2:
			h.Push(&item{key: rng.IntN(50)})
		case op == 2:
			if want := h[i]; h.Remove(i) != want || want.place != 0 {
				t.Fatalf("Remove(%d) did not take out %+v", i, want)
			}
		default:
			h[i].key = rng.IntN(50)
			h.Fix(i)
		}
		for i, v := range h {
			if v.place != i+1 || v.Before(h[(i-1)/2]) {
				t.Fatalf("element %d is %+v under %+v", i, v, h[(i-1)/2])
			}
		}
	}
}

func TestDeque_MatchesASlice(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var q Deque[int]
	var model []int
	for step := range 8000 {
		growing := step/1000%2 == 0
		got, want := 0, 0
		switch op := rng.IntN(10); {
		case len(model) == 0 || op < 2 || (growing && op < 7):
			q.Push(step)
			model = append(model, step)
		case op == 9:
			got, want, model = q.PopBack(), model[len(model)-1], model[:len(model)-1]
		default:
			got, want, model = q.Pop(), model[0], model[1:]
		}
		if got != want || q.Len() != len(model) || (len(model) > 0 && *q.At(len(model) / 2) != model[len(model)/2]) {
			t.Fatalf("step %d: took %d, want %d; length %d, want %d", step, got, want, q.Len(), len(model))
		}
	}
}

func TestDeque_PushFrontKeepsOrderAndTakeKeepsCapacity(t *testing.T) {
	var q Deque[int]
	cycle := func() {
		for i := range 500 {
			q.PushFront(499 - i) // wraps around position 0 and grows the ring
			q.Push(500 + i)
		}
		for want := range 1000 {
			if got := q.Take(); got != want {
				t.Fatalf("took %d, want %d", got, want)
			}
		}
	}
	if n := testing.AllocsPerRun(3, cycle); n != 0 || q.Len() != 0 {
		t.Errorf("%v allocations per cycle, %d elements left", n, q.Len())
	}
}

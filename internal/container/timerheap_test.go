package container

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestTimerHeap_PopsEarliestFirst(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	var a TimerHeap[time.Duration]
	if _, ok := a.PopDue(1 << 40); ok || a.NextDeadline() != 0 {
		t.Fatal("something is due in an empty timer heap")
	}
	for now := time.Duration(1); now < 2000; now++ {
		for range rnd.IntN(3) {
			at := now + time.Duration(rnd.IntN(50))
			a.Add(at, at)
		}
		for at, ok := a.PopDue(now); ok; at, ok = a.PopDue(now) {
			if at != now {
				t.Fatalf("at %d what is due at %d comes", now, at)
			}
		}
		if next := a.NextDeadline(); next != 0 && next <= now {
			t.Fatalf("at %d the next thing is due at %d", now, next)
		}
	}
}

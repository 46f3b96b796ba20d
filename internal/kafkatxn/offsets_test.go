package kafkatxn

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func (r *rig) stager(id, value string) Caller {
	r.Helper()
	c := r.producer(id)
	c.Begins = true
	r.expect(OK, r.stage(c, "k", value))
	return c
}

func (r *rig) expectOffset(want string) {
	r.Helper()
	if got := string(r.offsets["k"]); got != want {
		r.Fatalf("the offset is %q, want %q", got, want)
	}
}

// The model stamps each request with its time, and keeps the effective change that has the latest stamp.
func TestOffsets_TheLaterRequestStands(t *testing.T) {
	type change struct {
		at    int
		value string
	}
	r, random := newRig(t), rand.New(rand.NewPCG(1, 2))
	callers := []Caller{r.producer("a"), r.producer("b"), r.producer("c")}
	staged := map[string]change{}
	var want change
	for at := 1; at < 20_000; at++ {
		c, next := &callers[random.IntN(3)], change{at, strings.Repeat("x", 1+random.IntN(5))}
		switch n := random.IntN(10); {
		case n < 4:
			c.Begins, staged[c.ID] = true, next
			r.expect(OK, r.stage(*c, "k", next.value))
		case n < 8:
			commit := n < 7 && staged[c.ID].at > 0
			r.expect(OK, r.endV2(c, commit))
			if commit && staged[c.ID].at > want.at {
				want = staged[c.ID]
			}
			delete(staged, c.ID)
		case n < 9:
			rows := []Row{{"k", []byte(next.value)}}
			if want = next; random.IntN(3) == 0 {
				rows[0].Value, want.value = nil, ""
			}
			r.m.Supersede(rows, nil)
			r.settle()
			put(r.offsets, rows)
		default:
			r.failover()
		}
		r.expectOffset(want.value)
	}
}

func TestOffsets_VersionOneRowsAreOrderedByTheirTransactions(t *testing.T) {
	r := newRig(t)
	b := r.stager("b", "5")
	r.advance(time.Second)
	a := r.stager("a", "9")
	r.failover()
	r.expect(OK, r.end(a, true))
	r.expect(OK, r.end(b, true))
	r.expectOffset("9")
}

func TestOffsets_ChangesOfOneKeyTakeTurns(t *testing.T) {
	r := newRig(t)
	a, b := r.stager("a", "5"), r.stager("b", "7")
	r.start(r.add(a, 0))
	woken := false
	r.m.WhenIdle("b", func() { woken = true })
	if id, code := r.m.Supersede([]Row{{Key: "k"}}, nil), *r.start(r.end(b, true)); id != "a" || code != Busy || woken {
		t.Fatalf("Supersede waits for %q, End returns %d, woken: %v", id, code, woken)
	}
	r.settle()
	if !woken {
		t.Fatal("not woken")
	}
	r.start(r.end(b, true))
	r.step(errRefused)
	r.expect(OK, r.end(a, true))
	r.expectOffset("5")
}

func TestSupersede_StaysWithinTheLimit(t *testing.T) {
	r := newRig(t)
	c, long := r.stager("a", "5"), strings.Repeat("9", 100)
	r.expect(OK, r.stage(c, "large", strings.Repeat("x", MaxStagedBytes-50)))
	r.m.Supersede([]Row{{"k", []byte(long)}}, nil)
	r.settle()
	if r.m.stagedIndex.totalBytes > MaxStagedBytes {
		t.Errorf("%d bytes are staged", r.m.stagedIndex.totalBytes)
	}
	r.expect(OK, r.end(c, true))
	r.expectOffset(long)
}

package kafkatxn

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func bothOutcomes(t *testing.T, test func(r *rig, commit bool)) {
	for _, commit := range []bool{true, false} {
		t.Run(fmt.Sprint("commit=", commit), func(t *testing.T) { test(newRig(t), commit) })
	}
}

func TestEnd_RespondsOnceEveryRangeIsClosed(t *testing.T) {
	bothOutcomes(t, func(r *rig, commit bool) {
		c := r.producer("a")
		r.begin(c)
		result := r.start(r.end(c, commit))
		r.expectState("a", Ongoing)
		r.step(nil)
		r.expectState("a", map[bool]State{true: PrepareCommit, false: PrepareAbort}[commit])
		if *result != pending || len(r.ranges) != 1 {
			r.Fatalf("after the decision: result %d, open ranges %v", *result, r.ranges)
		}
		r.step(nil)
		if *result != OK {
			r.Fatalf("result %d", *result)
		}
		r.expectEnded(commit)
		r.expectState("a", map[bool]State{true: CompleteCommit, false: CompleteAbort}[commit])
	})
}

func TestEnd_OnlyTheLastOutcomeCanBeRepeated(t *testing.T) {
	bothOutcomes(t, func(r *rig, commit bool) {
		c := r.producer("a")
		r.expect(InvalidState, r.end(c, commit))
		r.begin(c)
		r.expect(OK, r.end(c, commit))
		r.failover()
		writes := r.writes
		r.expect(OK, r.end(c, commit))
		r.expect(InvalidState, r.end(c, !commit))
		if r.writes != writes {
			r.Error("a repeat was written")
		}
		r.expect(InvalidState, r.end(r.producer("a"), commit))
	})
}

func TestEnd_ReportsTheOffsetsThatItMoves(t *testing.T) {
	r := newRig(t)
	c := r.producer("a")
	r.expect(OK, r.addOffsets(c))
	r.expect(OK, r.stage(c, "b", "1"))
	r.expect(OK, func(done func(Code)) {
		r.m.Stage(c, []Row{{"b", []byte("2")}, {"a", []byte("3")}, {"b", []byte("4")}}, done)
	})
	var results []error
	end := func(done func(Code)) {
		r.m.End(c, true, func(rows []Row) func(error) {
			if want := []Row{{"a", []byte("3")}, {"b", []byte("4")}}; !reflect.DeepEqual(rows, want) {
				t.Errorf("moving %q, want %q", rows, want)
			}
			return func(err error) { results = append(results, err) }
		}, done)
	}
	refused := r.start(end)
	r.step(errRefused)
	if *refused != Unavailable || len(r.m.Unstable("")) != 2 {
		t.Fatalf("after a refusal: result %d, unstable %v", *refused, r.m.Unstable(""))
	}
	r.expect(OK, end)
	r.expect(OK, end)
	if !slices.Equal(results, []error{errRefused, nil}) || string(r.offsets["b"]) != "4" {
		t.Errorf("results %v, offsets %q", results, r.offsets)
	}
}

func TestFailover_AtEveryStepOfEnd(t *testing.T) {
	for steps := range 3 {
		bothOutcomes(t, func(r *rig, commit bool) {
			c := r.producer("a")
			r.begin(c)
			r.start(r.end(c, commit))
			for range steps {
				r.step(nil)
			}
			r.failover()
			if steps == 1 && *r.start(r.end(c, commit)) != Busy {
				r.Fatal("a request was served before the ranges were closed")
			}
			r.settle()
			if steps == 0 {
				r.expectState("a", Ongoing)
			} else {
				r.expectEnded(commit)
			}
			r.expect(OK, r.end(c, commit))
			r.expectEnded(commit)
		})
	}
}

func TestFailover_KeepsATransactionThatHasOnlyRangesOrOnlyOffsets(t *testing.T) {
	r := newRig(t)
	a, b := r.producer("a"), r.producer("b")
	r.expect(OK, r.add(a, 1))
	r.expect(OK, r.addOffsets(b))
	r.expect(OK, r.stage(b, "offset", "1"))
	before := r.m.Writers()
	r.failover()
	if after := r.m.Writers(); !reflect.DeepEqual(after, before) || after[partitions(1)[0]][0].First != 101 {
		t.Errorf("the writers were %v, and are %v", before, after)
	}
	if !r.m.Unstable("off")["offset"] || len(r.m.Unstable("other")) > 0 {
		t.Errorf("unstable: %v", r.m.Unstable(""))
	}
	r.expect(OK, r.end(a, true))
	r.expect(OK, r.end(b, true))
	if len(r.closed) != 1 || len(r.offsets) != 1 {
		t.Errorf("closed %v, offsets %q", r.closed, r.offsets)
	}
}

func TestInit_FencesInTheWriteThatAborts(t *testing.T) {
	for _, epoch := range []int16{0, fencingEpoch - 1} {
		r := newRig(t)
		old := r.producer("a")
		r.setEpoch(&old, epoch)
		r.begin(old)
		result := r.start(r.init(&Caller{ID: "a", Producer: NoProducer}))
		r.step(nil)
		if *result != pending {
			t.Fatalf("Init returned %d with a range open", *result)
		}
		r.failover()
		r.settle()
		r.expectEnded(false)
		want := Fenced
		if epoch > 0 {
			want = UnknownProducer
		}
		for _, request := range []func(func(Code)){
			r.add(old, 2), r.addOffsets(old), r.stage(old, "k", "v"), r.end(old, true), r.end(old, false),
		} {
			r.expect(want, request)
		}
		r.expect(Fenced, r.init(&old))
	}
}

func TestInit_NumbersEpochsAndThenChangesTheProducerID(t *testing.T) {
	r := newRig(t)
	first, second := r.producer("a"), r.producer("a")
	if first.Producer != (Producer{1, 0}) || second.Producer != (Producer{1, 1}) {
		t.Fatalf("got %v and %v", first.Producer, second.Producer)
	}
	r.setEpoch(&second, fencingEpoch-2)
	if p := r.producer("a").Producer; p != (Producer{1, fencingEpoch - 1}) {
		t.Fatalf("got %v", p)
	}
	if p := r.producer("a").Producer; p != (Producer{r.nextID, 0}) {
		t.Fatalf("got %v after the last epoch", p)
	}
}

func TestInit_ARetryGetsTheSameProducerUntilAnotherStarts(t *testing.T) {
	for _, epoch := range []int16{3, fencingEpoch - 1} {
		r := newRig(t)
		c := r.producer("a")
		r.setEpoch(&c, epoch)
		first, retry, late := c, c, c
		r.expect(OK, r.init(&first))
		r.failover()
		r.expect(OK, r.init(&retry))
		if retry != first || first == c {
			t.Fatalf("%v became %v, and %v in the retry", c.Producer, first.Producer, retry.Producer)
		}
		r.producer("a")
		r.expect(Fenced, r.init(&late))
		r.expect(Fenced, r.init(&first))
	}
}

func TestInit_RefusesBadRequests(t *testing.T) {
	for name, c := range map[string]struct {
		id       string
		producer Producer
		timeout  time.Duration
		want     Code
	}{
		"no id":           {"", NoProducer, timeout, InvalidRequest},
		"longest id":      {strings.Repeat("x", MaxIDBytes), NoProducer, timeout, OK},
		"long id":         {strings.Repeat("x", MaxIDBytes+1), NoProducer, timeout, InvalidRequest},
		"no epoch":        {"a", Producer{5, -1}, timeout, InvalidRequest},
		"only an epoch":   {"a", Producer{-1, 5}, timeout, InvalidRequest},
		"expired id":      {"a", Producer{5, 5}, timeout, OK},
		"no timeout":      {"a", NoProducer, 0, InvalidTimeout},
		"longest timeout": {"a", NoProducer, MaxTimeout, OK},
		"long timeout":    {"a", NoProducer, MaxTimeout + time.Millisecond, InvalidTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.expect(c.want, func(done func(Code)) {
				caller := Caller{ID: c.id, Producer: c.producer}
				r.m.Init(caller, c.timeout, 1, func(_ Producer, code Code) { done(code) })
			})
			if stored := len(r.table) > 0; stored != (c.want == OK) {
				t.Errorf("the table is %q", r.table)
			}
		})
	}
}

func TestOwner_IsTheFirstUser(t *testing.T) {
	r := newRig(t)
	r.producer("a") // before authentication was turned on
	ann := Caller{ID: "a", Producer: NoProducer, User: "ann"}
	r.expect(OK, r.init(&ann))
	r.begin(ann)
	r.failover()
	bob := Caller{ID: "a", Producer: ann.Producer, User: "bob"}
	for _, request := range []func(func(Code)){r.init(&bob), r.add(bob, 2), r.stage(bob, "k", "v"), r.end(bob, true)} {
		r.expect(NotOwner, request)
	}
	r.expect(OK, r.init(&Caller{ID: "a", Producer: NoProducer, User: "root", Admin: true}))
	r.expectEnded(false)
	ann.Producer, bob.Producer = NoProducer, NoProducer
	r.expect(NotOwner, r.init(&bob))
	r.expect(OK, r.init(&ann))
}

func TestRequests_TakeTurns(t *testing.T) {
	r := newRig(t)
	a, b := r.producer("a"), r.producer("b")
	r.start(r.add(a, 0))
	for _, request := range []func(func(Code)){r.init(&a), r.add(a, 1), r.addOffsets(a), r.end(a, true)} {
		if code := *r.start(request); code != Busy {
			t.Errorf("a concurrent request got %d", code)
		}
	}
	if r.m.Holds(a) != OK || r.m.MayAppend(a, partitions(0)[0]) != Busy || *r.start(r.add(b, 0)) != pending {
		t.Error("only requests that depend on the change must wait")
	}
	woken := 0
	r.m.WhenIdle("a", func() { woken++ })
	if woken != 0 {
		t.Error("woken while busy")
	}
	r.settle()
	r.m.WhenIdle("a", func() { woken++ })
	if woken != 2 {
		t.Errorf("woken %d times, want 2", woken)
	}
}

func TestAddPartitions_WritesOnlyWhatIsNew(t *testing.T) {
	r := newRig(t)
	c := r.producer("a")
	r.expect(OK, r.add(c))
	r.expectState("a", Empty)
	r.expect(OK, r.add(c, 1, 0, 1))
	writes := r.writes
	r.expect(OK, r.add(c, 0))
	r.expect(OK, r.addOffsets(c))
	if _, got, _ := r.m.Describe("a"); r.writes != writes || !slices.Equal(got, partitions(0, 1)) {
		t.Errorf("%d more writes, partitions %v", r.writes-writes, got)
	}
	if r.m.MayAppend(c, partitions(1)[0]) != OK || r.m.MayAppend(c, partitions(2)[0]) != InvalidState {
		t.Error("MayAppend disagrees")
	}
	r.expect(OK, r.end(c, true))
	if code := r.m.MayAppend(c, partitions(1)[0]); code != InvalidState {
		t.Errorf("MayAppend after the commit: %d", code)
	}
}

func TestAddPartitions_APartialFailureStillTimesOut(t *testing.T) {
	for refusal, want := range map[error]Code{
		errRefused: Unavailable, protocol.CodeUnknownTopic: UnknownTopic, protocol.CodeTxLimit: OverLimit,
	} {
		r := newRig(t)
		c := r.producer("a")
		r.start(r.add(c, 1))
		r.step(refusal)
		r.expectState("a", Empty)
		result := r.start(r.add(c, 0, 1))
		r.step(fmt.Errorf("wrapped: %w", refusal))
		if *result != want {
			t.Errorf("%v gave %d, want %d", refusal, *result, want)
		}
		r.advance(timeout)
		r.settle()
		if len(r.ranges) > 0 || len(r.closed) != 1 {
			t.Errorf("open %v, closed %v", r.ranges, r.closed)
		}
	}
}

func TestStage_IsUnstableBeforeItIsStored(t *testing.T) {
	r := newRig(t)
	a, b := r.producer("a"), r.producer("b")
	r.expect(InvalidState, r.stage(a, "k", "1"))
	r.expect(OK, r.addOffsets(a))
	r.expect(OK, r.addOffsets(b))
	r.start(r.stage(a, "k", "1"))
	if !r.m.Unstable("")["k"] {
		t.Error("stable during the write")
	}
	r.step(errRefused)
	if r.m.Unstable("")["k"] {
		t.Error("unstable after a refusal")
	}
	r.expect(OK, r.stage(a, "k", "1"))
	r.expect(OK, r.stage(b, "k", "2"))
	r.expect(OK, r.end(a, true))
	if !r.m.Unstable("")["k"] {
		t.Error("stable while a second transaction has it")
	}
	r.expect(OK, r.end(b, false))
	if r.m.Unstable("")["k"] || string(r.offsets["k"]) != "1" {
		t.Errorf("unstable %v, offsets %q", r.m.Unstable(""), r.offsets)
	}
}

func TestTimeout_AbortsAndFences(t *testing.T) {
	for _, epoch := range []int16{0, fencingEpoch - 1} {
		r := newRig(t)
		c := r.producer("a")
		r.setEpoch(&c, epoch)
		r.advance(10 * timeout)
		r.expect(OK, r.add(c, 0))
		r.advance(timeout - 1)
		r.begin(c) // does not extend it
		if ids := r.advance(1); !slices.Equal(ids, []string{"a"}) {
			t.Fatalf("timed out: %v", ids)
		}
		r.step(errRefused)
		r.advance(retryDelay - 1)
		if len(r.queue) > 0 {
			t.Fatal("a refused write was repeated at once")
		}
		r.advance(1)
		r.settle()
		r.expectEnded(false)
		r.expect(Fenced, r.end(c, true))
		r.expect(OK, r.end(c, false))
		r.expect(Fenced, r.add(c, 0))
		if got := r.m.Totals(); got != (Totals{Aborted: 1, TimedOut: 1}) {
			t.Errorf("totals: %+v", got)
		}
		// No other producer has started, so this one may ask for the new epoch.
		r.expect(OK, r.init(&c))
		r.expect(OK, r.add(c, 0))
	}
}

func TestTimeout_YieldsToACommitInProgress(t *testing.T) {
	r := newRig(t)
	c := r.producer("a")
	r.begin(c)
	r.start(r.end(c, true))
	r.advance(2 * timeout)
	r.settle()
	r.advance(0)
	r.expectEnded(true)
	r.expect(OK, r.add(c, 0))
}

func TestTimeout_OnANewLeader(t *testing.T) {
	for name, c := range map[string]struct{ elapsed, left time.Duration }{
		"the rest":         {20 * time.Second, 40 * time.Second},
		"a long outage":    {time.Hour, failoverGrace},
		"an earlier clock": {-time.Hour, timeout},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.begin(r.producer("a"))
			r.wallOffset += c.elapsed
			r.failover()
			if early, due := r.advance(c.left-1), r.advance(1); len(early) != 0 || len(due) != 1 {
				t.Errorf("timed out early: %v, in time: %v", early, due)
			}
		})
	}
}

func TestAbort_EndsTheWholeTransaction(t *testing.T) {
	r := newRig(t)
	c := r.producer("a")
	abort := func(done func(Code)) { r.m.Abort(c, done) }
	r.expect(InvalidState, abort)
	r.begin(c)
	r.expect(OK, abort)
	r.expectEnded(false)
	r.expect(Fenced, r.end(c, true))
}

func TestIDs_ExpireButNotInALeadersFirstHour(t *testing.T) {
	r := newRig(t)
	old := r.producer("old")
	r.advance(2 * time.Hour)
	r.producer("young")
	r.now += IDRetention - 2*time.Hour
	r.failover()
	r.advance(idExpiryGrace - 1)
	if len(r.queue) > 0 {
		t.Fatal("an id expires during the grace period")
	}
	r.advance(1)
	r.step(errRefused)
	r.expectState("old", Empty)
	r.advance(retryDelay)
	r.settle()
	if len(r.table) != 1 || r.m.IDs() != 1 {
		t.Fatalf("the table is %q", r.table)
	}
	r.expect(UnknownProducer, r.add(old, 0))
	r.advance(time.Hour)
	r.settle()
	if _, ok := r.m.Deadline(); ok || len(r.table) > 0 {
		t.Errorf("the table is %q", r.table)
	}
}

func TestLimits_IDsEvictTheOldestWithoutATransaction(t *testing.T) {
	r := newRig(t)
	r.m.maxIDs = 3
	callers := map[string]Caller{}
	for _, id := range []string{"a", "b", "c"} {
		callers[id] = r.producer(id)
		r.advance(time.Second)
	}
	r.expect(OK, r.add(callers["a"], 0))
	d := Caller{ID: "d", Producer: NoProducer}
	r.start(r.init(&d))
	r.step(errRefused)
	if r.m.IDs() != 3 || r.m.Holds(callers["b"]) != OK {
		t.Fatalf("after a refusal: %v", r.m.List(nil))
	}
	r.expect(OK, r.init(&d))
	if len(r.table) != 3 || r.table["b"] != nil || r.m.Holds(callers["b"]) != UnknownProducer {
		t.Fatalf("after an eviction: %v", r.m.List(nil))
	}
	r.expect(OK, r.add(callers["c"], 0))
	r.expect(OK, r.add(d, 0))
	r.expect(OverLimit, r.init(&Caller{ID: "e", Producer: NoProducer}))
}

func TestLimits_PartitionsOfATransaction(t *testing.T) {
	r := newRig(t)
	c := r.producer("a")
	all := make([]uint16, MaxPartitions)
	for i := range all {
		all[i] = uint16(i)
	}
	r.expect(OK, r.add(c, all...))
	r.expect(OverLimit, r.add(c, MaxPartitions))
	r.expect(OK, r.add(c, 0))
	r.expect(OK, r.end(c, true))
}

func TestLimits_StagedOffsets(t *testing.T) {
	r := newRig(t)
	largest := strings.Repeat("x", MaxStagedBytes-stagedBytes([]stagedOffset{{Row: Row{Key: "k"}}}))
	var c Caller
	for i := range MaxTotalStagedBytes / MaxStagedBytes {
		c = r.producer(fmt.Sprint(i))
		r.expect(OK, r.addOffsets(c))
		r.expect(OffsetsTooLarge, r.stage(c, "k", largest+"x"))
		r.expect(OK, r.stage(c, "k", largest))
	}
	r.failover()
	r.expect(OK, r.stage(c, "k", largest))
	late := r.producer("late")
	r.expect(OK, r.addOffsets(late))
	r.expect(OffsetsTooLarge, r.stage(late, "k", "v"))
	r.expect(OK, r.end(c, true))
	r.expect(OK, r.stage(late, "k", "v"))
}

func TestRestored_FencesEveryEpochAndKeepsACommit(t *testing.T) {
	r := newRig(t)
	a, b := r.producer("a"), r.producer("b")
	r.begin(a)
	r.expect(OK, r.add(b, 0))
	r.expect(OK, r.end(b, true))
	for id, want := range map[string]*Txn{"a": nil, "b": {b.Producer.ID, 0, 1}} {
		fenced, committed, err := FenceRestoredID(r.table[id])
		if err != nil || !reflect.DeepEqual(committed, want) {
			t.Fatalf("%s: committed %v, want %v: %v", id, committed, want, err)
		}
		r.table[id] = fenced
	}
	r.failover()
	r.settle()
	if len(r.ranges) > 0 || len(r.m.Unstable("")) > 0 {
		t.Fatalf("open %v, unstable %v", r.ranges, r.m.Unstable(""))
	}
	for _, epoch := range []int16{0, 1, 2, fencingEpoch} {
		b.Producer.Epoch = epoch
		r.expect(Fenced, r.end(b, true))
		r.expect(Fenced, r.add(b, 0))
		r.expect(Fenced, r.init(&b))
	}
	if next := r.producer("b").Producer; next.ID == b.Producer.ID || next.Epoch != 0 {
		t.Errorf("the next producer is %v", next)
	}
}

package kafkatxn

import "testing"

// withV2 runs a test for both outcomes, in a producer's first epoch and in its last.
func withV2(t *testing.T, test func(r *rig, c Caller, commit bool)) {
	for _, epoch := range []int16{0, fencingEpoch - 1} {
		bothOutcomes(t, func(r *rig, commit bool) {
			c := r.producer("a")
			r.setEpoch(&c, epoch)
			r.begin(c)
			test(r, c, commit)
		})
	}
}

func TestEndV2_IsRepeatedAfterAFailoverAtEveryStep(t *testing.T) {
	for steps := range 3 {
		withV2(t, func(r *rig, old Caller, commit bool) {
			r.start(r.endV2(new(old), commit))
			for range steps {
				r.step(nil)
			}
			r.failover()
			if steps == 1 && *r.start(r.endV2(new(old), commit)) != Busy {
				r.Fatal("a repeat was served before the ranges were closed")
			}
			r.settle()
			first, second := old, old
			r.expect(OK, r.endV2(&first, commit))
			r.expect(OK, r.endV2(&second, commit))
			r.expect(OK, r.end(old, commit))
			r.expect(InvalidState, r.endV2(&old, !commit))
			r.expectEnded(commit)
			fresh := first.Producer.ID != old.Producer.ID
			if first != second || first.Producer.Epoch != (old.Producer.Epoch+1)%fencingEpoch ||
				fresh != (first.Producer.Epoch == 0) {
				r.Errorf("%v became %v, and %v in the repeat", old.Producer, first.Producer, second.Producer)
			}
		})
	}
}

func TestEndV2_TakesOneWriteAndCannotEndTheNextTransaction(t *testing.T) {
	withV2(t, func(r *rig, old Caller, commit bool) {
		c, writes := old, r.writes
		r.expect(OK, r.endV2(&c, commit))
		if r.writes != writes+1 {
			r.Errorf("%d writes", r.writes-writes)
		}
		r.expect(OK, r.add(c, 1))
		for range 2 {
			r.expect(Fenced, r.endV2(&old, commit))
			r.expect(Fenced, r.end(old, commit))
			r.expectState("a", Ongoing)
			r.failover()
		}
	})
}

func TestEndV2_AfterATimeoutTheProducerAbortsAndContinues(t *testing.T) {
	withV2(t, func(r *rig, old Caller, commit bool) {
		r.advance(timeout)
		r.settle()
		c := old
		r.expect(InvalidState, r.endV2(&c, true))
		r.expect(OK, r.endV2(&c, false))
		r.expect(OK, r.endV2(&old, false))
		if old != c {
			r.Errorf("got %v, and %v in the repeat", c.Producer, old.Producer)
		}
		r.expectEnded(false)
		r.begin(c)
		r.expect(OK, r.endV2(&c, commit))
	})
}

func TestEndV2_WithoutATransactionOnlyAborts(t *testing.T) {
	withV2(t, func(r *rig, c Caller, commit bool) {
		r.expect(OK, r.endV2(&c, commit))
		r.expect(InvalidState, r.endV2(&c, true))
		r.expect(OK, r.endV2(new(c), false))
		r.expect(Fenced, r.add(c, 0))
		r.producer("a")
		r.expect(Fenced, r.endV2(&c, false))
		r.expect(Fenced, r.init(&c))
	})
}

func TestEndV2_InitRecoversALostResponse(t *testing.T) {
	withV2(t, func(r *rig, c Caller, commit bool) {
		lost := c
		r.expect(OK, r.endV2(&lost, commit))
		r.expect(OK, r.init(&c))
		if c != lost {
			r.Errorf("got %v, want %v", c.Producer, lost.Producer)
		}
		r.expectEnded(commit)
	})
}

func TestEndV2_ARestoreKeepsTheOutcomeAndFences(t *testing.T) {
	withV2(t, func(r *rig, old Caller, commit bool) {
		c := old
		r.expect(OK, r.endV2(&c, commit))
		fenced, committed, err := FenceRestoredID(r.table["a"])
		if err != nil || (committed != nil) != commit || (commit && !r.closed[rangeKey{*committed, partitions(1)[0]}]) {
			r.Fatalf("committed %v, of %v: %v", committed, r.closed, err)
		}
		r.table["a"] = fenced
		r.failover()
		r.expect(Fenced, r.endV2(&c, false))
		r.expect(Fenced, r.init(&old))
	})
}

func TestEnd_AnEarlierEpochIsNotToldOfALaterOutcome(t *testing.T) {
	withV2(t, func(r *rig, old Caller, commit bool) {
		c := old
		r.expect(OK, r.endV2(&c, !commit))
		r.begin(c)
		r.expect(OK, r.end(c, commit))
		want := Fenced
		if c.Producer.ID != old.Producer.ID {
			want = UnknownProducer
		}
		r.expect(want, r.end(old, commit))
		r.expect(want, r.endV2(&old, commit))
	})
}

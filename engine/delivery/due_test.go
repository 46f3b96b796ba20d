package delivery

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func wantDue(t *testing.T, stats func(*GroupStats), want uint64) {
	t.Helper()
	g := GroupStats{ID: rigGroup, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 1)}
	stats(&g)
	if g.Due != want {
		t.Errorf("want %d due: %+v", want, g)
	}
}

func TestDue_FollowsDelaysWithoutAConsumer(t *testing.T) {
	r := newRig(t, 1, nil)
	r.publishDelayed(0, "next week", 7*24*time.Hour)
	r.publish(0, values(3)...)
	r.publishDelayed(0, "soon", time.Second)
	wantDue(t, r.s.FillGroupStats, 3)
	r.advanceTime(2 * time.Second)
	wantDue(t, r.s.FillGroupStats, 4)
}

func TestDue_LeavesOutWhatWasAcknowledgedAfterADelayedMessage(t *testing.T) {
	r := newRig(t, 1, nil)
	cl, _ := r.subscribe(rigGroup, true, nil)
	r.publishDelayed(0, "later", time.Minute)
	r.publish(0, values(20)...)
	ms := cl.want(20)
	wantDue(t, r.s.FillGroupStats, 20)
	cl.ack(&ms[19], protocol.AckFlagCumulative)
	r.turn()
	r.commit()
	wantDue(t, r.s.FillGroupStats, 0)

	follower := New(r.opts)
	for i := range r.journal.committed {
		if err := follower.ReplayLedgerRecord(0, &r.journal.committed[i]); err != nil {
			t.Fatal(err)
		}
	}
	r.restart() // the consumer is gone
	for want := range uint64(2) {
		follower.loops[0].wallMs = r.wallMs
		wantDue(t, r.s.FillGroupStats, want)
		wantDue(t, follower.FillFollowerGroupStats, want)
		r.advanceTime(61 * time.Second)
	}
}

func TestDelayIndex_StaysBoundedAndNeverHidesADueMessage(t *testing.T) {
	const total, earliest, spread = 20_000, 1000, 86_400_000
	rng := rand.New(rand.NewPCG(1, 2))
	var x delaySummary
	due := make([]uint64, total)
	for seq := 1; seq < total; seq += 1 + rng.IntN(3) {
		due[seq] = earliest + rng.Uint64N(spread)
		x.add(wal.Sequence(seq), due[seq], 0)
		if len(x) > maxDelayBuckets {
			t.Fatalf("%d spans", len(x))
		}
	}
	exact := func(from int, now uint64) (n uint64) {
		for _, at := range due[from:] {
			if at > now {
				n++
			}
		}
		return n
	}
	if got, want := x.countNotDue(1, 0), exact(1, 0); got != want {
		t.Errorf("before anything is due: %d, want %d", got, want)
	}
	for range 200 {
		from, now := rng.IntN(total), rng.Uint64N(spread)>>rng.IntN(20)
		if got, most := x.countNotDue(wal.Sequence(from), now), exact(from, now); got > most {
			t.Fatalf("from %d at %d: %d count as not due, but only %d are", from, now, got, most)
		}
	}
}

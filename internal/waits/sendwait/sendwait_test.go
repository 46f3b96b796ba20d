package sendwait

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

var reader = Consumer{User: "ann", Client: "reader", Setting: "max=100"}

func onlyCount(t *testing.T, table *Table) SendCount {
	t.Helper()
	counts := table.Counts()
	if len(counts) != 1 {
		t.Fatalf("got %d subjects, want 1: %+v", len(counts), counts)
	}
	return counts[0]
}

func TestResponse_TimesEachMessageFromItsArrival(t *testing.T) {
	for _, gap := range []time.Duration{50 * ms, 100 * time.Microsecond} {
		synctest.Test(t, func(t *testing.T) {
			var table Table
			var r Response
			table.Watch(time.Minute)
			count := uint64(2 * time.Second / gap)
			for range count {
				r.Add("orders", 1, time.Now())
				time.Sleep(gap)
			}
			r.Blame(Batching)
			time.Sleep(ms)
			r.Blame(Connection)
			r.Record(&table, reader)
			c := onlyCount(t, &table)
			median, longest := c.Ended.Quantile(0.5), c.Longest()
			if c.Kind != "batching" || c.Setting != reader.Setting || c.Ended.Count() != count ||
				median < 850*ms || median > 1150*ms || longest < 2000*ms || longest > 2500*ms {
				t.Errorf("every %v: %d of %v, with a median of %v and up to %v", gap, c.Ended.Count(), c.Subject,
					median, longest)
			}
		})
	}
}

func TestResponse_IsRecordedUnderItsLongestReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for reason := range Reasons {
			var table Table
			var r Response
			table.Watch(time.Minute)
			r.Add("orders", 3, time.Now())
			time.Sleep(ms)
			r.Blame(Batching)
			time.Sleep(50 * ms)
			r.Blame(reason)
			r.RecordUnsent(&table, reader)
			c := onlyCount(t, &table)
			if c.Kind != reason.Kind() || (c.Setting != "") != (reason == Batching) || c.UnsentCount != 3 ||
				c.UnsentUs != 51_000 || c.Ended.Count() != 0 {
				t.Errorf("%s: got %+v", reason.Kind(), c)
			}
		}
	})
}

func TestResponse_LeavesOutBacklogsRetriesAndQuickWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		table.Watch(time.Minute)
		r, now := table.NewResponse(), time.Now()
		r.AddIfFresh("orders", 1, now.Add(-time.Minute), now)
		r.AddIfFresh("orders", 2, now, now)
		if !r.IsEmpty() {
			t.Error("an old message or a retry is timed")
		}
		r.AddIfFresh("orders", 1, now, now)
		time.Sleep(minWait / 2)
		r.Blame(Connection)
		r.Record(&table, reader)
		if r.IsEmpty() || len(table.Counts()) > 0 {
			t.Errorf("a quick write left %+v", table.Counts())
		}
	})
}

func TestResponse_AllocatesNothingAndIsBounded(t *testing.T) {
	var r Response
	if n := testing.AllocsPerRun(100, func() {
		r.Add("orders", 1, time.Now())
		r.Blame(Connection)
		r.Record(nil, reader)
		r.Reset()
	}); n > 0 {
		t.Errorf("a response allocates %v times", n)
	}
	for i := range 2 * maxArrivals {
		r.Add(fmt.Sprint(i), 1, time.Now())
	}
	if len(r.arrivals) != maxArrivals {
		t.Errorf("the response has %d arrivals", len(r.arrivals))
	}
}

func TestTable_RecordsOnlyDuringAWatchAndKeepsLongWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		table.Add(reader, Batching, "before", time.Hour, 1)
		table.Watch(time.Second)
		table.Watch(time.Minute)
		time.Sleep(time.Minute)
		for i := range 2 * maxSubjects {
			table.Add(reader, Batching, fmt.Sprint(i), 2*ms, 1)
		}
		table.Add(reader, Batching, "slow", time.Second, 1)
		slow := 0
		for _, c := range table.Counts() {
			if c.Longest() >= time.Second {
				slow++
			}
		}
		if n := len(table.Counts()); n != maxSubjects || slow != 1 {
			t.Errorf("the table has %d subjects, of which %d are slow", n, slow)
		}
		time.Sleep(2 * keepFor)
		if table.Active() || table.NewResponse() != nil {
			t.Error("the table is still active")
		}
	})
}

func BenchmarkResponse_WhileNobodyMeasures(b *testing.B) {
	var r Response
	for b.Loop() {
		r.Add("orders", 1, time.Now())
		r.Reset()
	}
}

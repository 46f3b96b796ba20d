package monitor

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// broker has topics t0, t1, ... of one partition. Each of the first busy ones gets its number plus 1 messages a second.
// Its group g acknowledges half of them, and has 7 due.
type broker struct {
	topics, busy    int
	began           time.Time
	calls, mostKept int
}

func (b *broker) stats(_ context.Context, q coord.Query) (*coord.Stats, error) {
	s := new(coord.Stats)
	for i := range b.topics {
		name, last := fmt.Sprint("t", i), uint64(0)
		if i < b.busy {
			last = uint64(int64(i+1) * time.Since(b.began).Milliseconds() / 1000)
		}
		if q.Topics && q.Filter.Keep(name, "") {
			s.Topics = append(s.Topics, coord.TopicStats{Name: name, Parts: []coord.PartitionStats{{LastSeq: last}}})
		}
		if q.Groups && i < b.busy && q.Filter.Keep(name, "g") {
			g := coord.GroupStats{Topic: name, Name: "g", Acknowledged: last / 2, Due: 7}
			g.Parts = make([]coord.GroupPartitionStats, 1)
			s.Groups = append(s.Groups, g)
		}
	}
	b.calls, b.mostKept = b.calls+1, max(b.mostKept, len(s.Topics)+len(s.Groups))
	return s, nil
}

// run lets a Monitor watch b for a while, with nobody asking.
func run(t *testing.T, b *broker, d time.Duration) *Monitor {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	b.began = time.Now()
	m := New(b.stats)
	m.Run(ctx)
	return m
}

func near(got, want float64) bool { return got >= want*0.95 && got <= want*1.05 }

func TestHistory_IsKeptForAQuarterHourAndFiltered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := run(t, &broker{topics: 120, busy: 100}, time.Hour)
		points := m.Points(Selection{}, time.Time{})
		if n := len(points); n < 175 || n > 181 || time.Since(points[0].Time) > span+5*time.Second {
			t.Fatalf("%d points, the first of them %v old", n, time.Since(points[0].Time))
		}
		if got := m.Points(Selection{}, points[len(points)-3].Time); len(got) != 2 {
			t.Errorf("%d points after the third last", len(got))
		}
		onlyTopic := func(topic, group string) bool { return topic == "t99" && group == "" }
		for name, c := range map[string]struct {
			Selection
			want Figures
		}{
			"everything":     {Selection{}, Figures{5050, 2525, 700}},
			"a topic":        {Selection{Name: Name{Topic: "t99"}}, Figures{100, 50, 7}},
			"another group":  {Selection{Name: Name{Topic: "t99", Group: "h"}}, Figures{100, 0, 0}},
			"an idle topic":  {Selection{Name: Name{Topic: "t110"}}, Figures{}},
			"what is hidden": {Selection{Visible: onlyTopic}, Figures{100, 0, 0}},
		} {
			got, ok := m.Latest(c.Selection)
			if !ok || !near(got.Published, c.want.Published) || !near(got.Acknowledged, c.want.Acknowledged) || got.Due != c.want.Due {
				t.Errorf("%s: got %+v, %v, want %+v", name, got, ok, c.want)
			}
		}
	})
}

func TestMonitor_ManyTopicsAreCollectedSeldomAndInSlices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &broker{topics: 10_000, busy: 600}
		m := run(t, b, time.Minute)
		if n := len(m.Points(Selection{}, time.Time{})); n != 2 || b.mostKept > slicePartitions*11/10 {
			t.Errorf("%d points in a minute; the largest slice had %d partitions", n, b.mostKept)
		}
		if _, ok := m.Latest(Selection{Name: Name{Topic: "t599", Group: "g"}}); !ok {
			t.Error("the busiest topic has no history")
		}
		if f, ok := m.Latest(Selection{Name: Name{Topic: "t0"}}); ok {
			t.Errorf("a topic beyond the limit is reported as %+v", f)
		}
		if f, ok := m.Latest(Selection{}); !ok || f.Due != 600*7 {
			t.Errorf("the totals are %+v, %v", f, ok)
		}

		c, err := m.Census(t.Context())
		if err != nil || len(c.Topics) != 10_000 || len(c.Groups) != 600 {
			t.Fatalf("%d topics, %d groups, %v", len(c.Topics), len(c.Groups), err)
		}
		calls := b.calls
		time.Sleep(4 * time.Second)
		if again, _ := m.Census(t.Context()); again != c || b.calls != calls {
			t.Error("a second request did not share the census")
		}
	})
}

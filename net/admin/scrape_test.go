package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// scrapedSource applies a query's filter, as the coordinator does.
type scrapedSource struct {
	fakeSource
	topics []coord.TopicStats
	groups []coord.GroupStats
	kafka  []stat.KafkaGroup
	// during, if set, is called by each scrape.
	during func()
}

func (s *scrapedSource) Snapshot(_ context.Context, q coord.Query) (*Snapshot, error) {
	if s.during != nil {
		s.during()
	}
	stats := new(coord.Stats)
	for _, t := range s.topics {
		if q.Filter == nil || q.Filter.Keep(t.Name, "") {
			stats.Topics = append(stats.Topics, t)
		}
	}
	for _, g := range s.groups {
		if q.Filter == nil || q.Filter.Keep(g.Topic, g.Name) {
			stats.Groups = append(stats.Groups, g)
		}
	}
	return &Snapshot{Coord: stats, Kafka: s.kafka}, nil
}

func newScrapedSource() *scrapedSource {
	s := new(scrapedSource)
	for i, name := range []string{"audit", "orders.eu", "orders.us"} {
		n := uint64(1) << i
		s.topics = append(s.topics, coord.TopicStats{
			ID: uint16(n), Name: name, State: "active", DLQ: n, Parts: []coord.PartitionStats{{LastSeq: 9, Depth: n}},
		})
		s.groups = append(s.groups, coord.GroupStats{
			Name: "g", Topic: name, TopicID: uint16(n), Lag: n, Due: n, Stall: &stat.Stall{Reason: "stuck_key"},
		})
		s.kafka = append(s.kafka, stat.KafkaGroup{
			Group: "k." + name, State: "stable", Members: make([]stat.KafkaMember, n),
			Topics: []stat.KafkaTopic{{Topic: name, Partitions: []stat.KafkaPartition{{Lag: n, Member: "m"}}}},
		})
	}
	return s
}

// wantScrape requires whole lines, and the absence of each text that begins with "no ".
func wantScrape(t *testing.T, s *Server, query string, want ...string) {
	t.Helper()
	status, body := serve(s, "/metrics?"+query)
	if status != http.StatusOK {
		t.Fatalf("%s: %d %s", query, status, body)
	}
	for _, line := range append(want, "mortarmq_healthy 1", "# TYPE go_goroutines gauge") {
		if text, absent := strings.CutPrefix(line, "no "); absent && strings.Contains(body, text) {
			t.Errorf("%s has %s", query, text)
		} else if !absent && !strings.Contains(body, "\n"+line+"\n") {
			t.Errorf("%s lacks %s", query, line)
		}
	}
}

func TestScrape_SelectsTopicsOrTotals(t *testing.T) {
	s := New(Options{Source: newScrapedSource(), Metrics: true})
	wantScrape(t, s, "unknown=1", `mortarmq_group_due{group="g",topic="audit"} 1`, "no \nmortarmq_group_due ")
	wantScrape(t, s, "scope=totals", "no topic=", "no group=", "no partition=", "no mortarmq_partition_last_seq",
		"mortarmq_topic_messages_dlq_total 7", "mortarmq_group_due 7", "mortarmq_group_lag 4",
		"mortarmq_partition_depth 4", "mortarmq_kafka_group_lag 7", "mortarmq_kafka_group_members 7",
		`mortarmq_group_stalled{reason="stuck_key"} 3`, `mortarmq_groups_stalled{reason="stuck_key"} 3`)
	wantScrape(t, s, "topic=orders.*&topic=absent", "no audit", "no \nmortarmq_group_due ",
		`mortarmq_group_due{group="g",topic="orders.eu"} 2`, `mortarmq_kafka_group_members{group="k.orders.us"} 4`)
	wantScrape(t, s, "scope=totals&topic=orders.eu", "no audit", "no orders.us",
		`mortarmq_topic_messages_dlq_total{topic="orders.eu"} 2`, "mortarmq_topic_messages_dlq_total 5",
		`mortarmq_kafka_group_members{group="k.orders.eu"} 2`, "mortarmq_kafka_group_members 5")
}

func TestScrape_TheTotalOfACounterNeverFalls(t *testing.T) {
	source := newScrapedSource()
	s := New(Options{Source: source, Metrics: true})
	want := func(n int) {
		t.Helper()
		wantScrape(t, s, "scope=totals", fmt.Sprint("mortarmq_topic_messages_dlq_total ", n))
	}
	want(7)
	source.topics = source.topics[:2] // one with 4 is deleted
	want(7)
	source.topics[0].DLQ += 10
	wantScrape(t, s, "scope=totals&topic=audit", "mortarmq_topic_messages_dlq_total 2")
	want(17)
	source.topics[0].DLQ = 3 // it restarted from 0
	want(20)
	source.topics = append(source.topics, coord.TopicStats{ID: 9, Name: "audit", State: "deleting", DLQ: 11})
	want(20)
	for i := range maxTotals {
		wantScrape(t, s, fmt.Sprint("scope=totals&topic=t", i))
	}
	want(5) // forgotten, as after a restart
}

func TestScrape_RefusesBadParameters(t *testing.T) {
	s := New(Options{Source: newScrapedSource(), Metrics: true})
	var many strings.Builder
	for i := range maxScrapePatterns + 1 {
		fmt.Fprintf(&many, "topic=t%d&", i)
	}
	for query, about := range map[string]string{
		"scope=total": "scope=totals", "scope=": "scope=totals", "topic=": "topic is", "topic=a+b": "topic is",
		"topic=%zz": "malformed", "topic=" + strings.Repeat("t", 256): "topic is", many.String(): "the limit is 100",
	} {
		status, body := serve(s, "/metrics?"+query)
		if status != http.StatusBadRequest || !strings.Contains(body, about) {
			t.Errorf("%.40s: %d %.200s", query, status, body)
		}
	}
}

func TestScrape_LimitsConcurrentRequests(t *testing.T) {
	source, entered, release := newScrapedSource(), make(chan struct{}), make(chan struct{})
	source.during = func() {
		entered <- struct{}{}
		<-release
	}
	s := New(Options{Source: source, Metrics: true})
	var scrapes sync.WaitGroup
	for range maxScrapes {
		scrapes.Go(func() { serve(s, "/metrics") })
		<-entered
	}
	if status, body := serve(s, "/metrics?scope=totals"); status != http.StatusServiceUnavailable {
		t.Errorf("%d %.200s", status, body)
	}
	close(release)
	scrapes.Wait()
	source.during = nil
	wantScrape(t, s, "")
}

func TestScrape_LeavesOutALagThatIsUnknown(t *testing.T) {
	source := newScrapedSource()
	source.kafka[0].Topics[0].Unreachable = []stat.Unreachable{{ReplicaGroup: "g2"}}
	s := New(Options{Source: source, Metrics: true})
	wantScrape(t, s, "", `no mortarmq_kafka_group_lag{group="k.audit"`,
		`mortarmq_kafka_group_lag{group="k.orders.eu",topic="orders.eu"} 2`)
	wantScrape(t, s, "scope=totals", "no mortarmq_kafka_group_lag", "mortarmq_kafka_group_members 7")
	wantScrape(t, s, "scope=totals&topic=audit", "no mortarmq_kafka_group_lag{", "mortarmq_kafka_group_lag 6")
	if listed := withKafkaGroups(nil, source.kafka); len(listed[0].Unreachable) != 1 {
		t.Errorf("/groups has %+v", listed[0])
	}
}

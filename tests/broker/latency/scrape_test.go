package latency

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestScrape_HasATopicsHistogramsOnlyOnRequest(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Config: site.Config{"shards": 1}})
	c := site.Dial(t, f.Addrs())
	publish(t, c, "orders.eu", 100, 20*time.Millisecond)
	publish(t, c, "payroll", 100, 20*time.Millisecond)
	consume(t, c, "orders.eu")
	scrape := func(query string) string {
		var text strings.Builder
		harness.Check(t, f.Broker().Fetch("/metrics"+query, &text))
		return text.String()
	}
	for _, name := range []string{"publish", "delivery"} {
		await.True(t, "the topic has a histogram of "+name+" latency", func() bool {
			m := site.Metrics(scrape("?scope=totals&latency=orders.*"))
			return m.Sum("mortarmq_topic_"+name+"_latency_seconds_count", `topic="orders.eu"`) > 0
		})
	}
	ofTopic := regexp.MustCompile(`latency.*topic="(.*?)"`)
	for query, unwanted := range map[string]string{"": "orders.eu", "?topic=*": "orders.eu", "?latency=o*": "payroll"} {
		for _, m := range ofTopic.FindAllStringSubmatch(scrape(query), -1) {
			if m[1] == unwanted {
				t.Fatalf("/metrics%s has %s", query, m[0])
			}
		}
	}

	var got, want []string
	bound := regexp.MustCompile(`mortarmq_publish_latency_seconds_bucket\{shard="0",le="(.*)"`)
	for _, m := range bound.FindAllStringSubmatch(scrape(""), -1) {
		got = append(got, m[1])
	}
	for i := range 20 {
		want = append(want, strconv.FormatFloat(float64(int64(25_000)<<i)/1e9, 'g', -1, 64))
	}
	if !slices.Equal(got, append(want, "+Inf")) {
		t.Errorf("the released buckets have changed to %v", got)
	}
}

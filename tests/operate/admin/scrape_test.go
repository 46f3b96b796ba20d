package admin

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startWithTopics starts a broker whose topics have four partitions, two consumer groups and one message each.
func startWithTopics(t *testing.T, topics int) *harness.Daemon {
	f := site.Start(t, site.Options{})
	c := site.Dial(t, f.Addrs())
	creating, ctx := errgroup.WithContext(site.Context(t))
	creating.SetLimit(32)
	for i := range topics {
		creating.Go(func() error {
			topic := fmt.Sprint("t", i)
			if _, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 4}); err != nil {
				return err
			}
			for _, group := range []string{"a", "b"} {
				if _, err := c.DeclareGroup(ctx, topic, group, client.GroupOptions{}); err != nil {
					return err
				}
			}
			p, err := c.NewProducer(ctx, topic, client.ProducerOptions{})
			if err != nil {
				return err
			}
			if _, err := p.Send(ctx, client.Record{Value: []byte("v")}); err != nil {
				return err
			}
			return p.Close(ctx)
		})
	}
	harness.Check(t, creating.Wait())
	return f.Broker()
}

func scrape(t *testing.T, d *harness.Daemon, query string) string {
	var text strings.Builder
	harness.Check(t, d.Fetch("/metrics?"+query, &text))
	return text.String()
}

func TestScrape_TotalsAddUpTheTopics(t *testing.T) {
	t.Parallel()
	d := startWithTopics(t, 3)
	for _, c := range []struct {
		query       string
		topics, due int
	}{{"", 3, 6}, {"scope=totals", 0, 6}, {"topic=t1", 1, 2}, {"scope=totals&topic=t1", 1, 6}} {
		text := scrape(t, d, c.query)
		topics := strings.Count(text, "\nmortarmq_topic_messages_produced_total{")
		if due := site.Metrics(text).Sum("mortarmq_group_due"); topics != c.topics || int(due) != c.due {
			t.Errorf("%+v: got %d topics and %v due", c, topics, due)
		}
	}
}

func TestSoakScrape_TotalsTakeUnderAQuarterOfTheCPUTime(t *testing.T) {
	testsize.Soak(t)
	t.Attr("report", "true")
	// A garbage collection costs more than a scrape of totals, and counts toward whichever scrape it overlaps.
	const rounds = 25
	d := startWithTopics(t, 5000)
	cpu := func() time.Duration {
		usage, err := d.Usage()
		harness.Check(t, err)
		return usage.CPU()
	}
	sample := regexp.MustCompile(`(?m)^\w`)
	spent := map[string]time.Duration{}
	for range rounds {
		for _, query := range []string{"", "scope=totals"} {
			before := cpu()
			text := scrape(t, d, query)
			took := cpu() - before
			spent[query] += took
			t.Logf("/metrics?%s: %d series, %v of CPU time", query, len(sample.FindAllStringIndex(text, -1)), took)
		}
	}
	full, totals := spent[""]/rounds, spent["scope=totals"]/rounds
	t.Logf("on average, a full scrape takes %v and one of totals %v", full, totals)
	if totals >= full/4 {
		t.Error("totals take a quarter of the CPU time or more")
	}
}

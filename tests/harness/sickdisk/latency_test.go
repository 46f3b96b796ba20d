package sickdisk

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestBroker_ShowsAStallingDiskInMetricsLogAndTrace(t *testing.T) {
	t.Parallel()
	d, ctx := newDisk(t), site.Context(t)
	f := site.Prepare(t, site.Options{Mortard: mortard, Config: site.Config{"stall_trace": true, "shards": 1}})
	must(t, os.Symlink(d.Dir(), f.Nodes[0].DataDir))
	t.Cleanup(func() { must(t, d.Heal()) })
	c := site.Dial(t, f.Start().Addrs())
	_, err := c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	must(t, err)
	p, err := c.NewProducer(ctx, "t", client.ProducerOptions{DeliveryTimeout: await.Limit})
	must(t, err)

	// On a busy machine, an earlier slow commit may suppress the records of the first stalls.
	record := regexp.MustCompile(`level=WARN .*event=shard.slow_commit shard=0 stage=flush .* publishes=1 `)
	await.Until(t, "a stall is reported", func() error {
		must(t, d.Slow(300*time.Millisecond))
		_, err := p.Send(ctx, client.Record{Value: []byte("v")})
		must(t, err)
		must(t, d.Heal())
		m := f.Metrics(0)
		for what, shown := range map[string]bool{
			"publish histogram": m.Above("mortarmq_publish_latency_seconds", "0.2048") > 0,
			"stage histogram":   m.Above("mortarmq_publish_stage_seconds", "0.2048", `stage="flush"`) > 0,
			"flush histogram":   m.Above("mortarmq_journal_flush_seconds", "0.2048") > 0,
			"counter":           m.Sum("mortarmq_slow_commits_total", `stage="flush"`) > 0,
			"log":               record.MatchString(f.Broker().Log()),
		} {
			if !shown {
				return fmt.Errorf("the %s does not show it", what)
			}
		}
		return nil
	})
	var trace strings.Builder
	must(t, f.Broker().Fetch("/debug/stall-trace", &trace))
	if !strings.HasPrefix(trace.String(), "go 1.") || !strings.Contains(trace.String(), "engine/shard") {
		t.Errorf("not an execution trace of the broker: %.40q", &trace)
	}
}

package kafka

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

var (
	timeLagBase   = flag.String("timelag.base", "", "a mortard without time lags, whose p99 TestSoakTimeLag compares with")
	timeLagGroups = flag.Int("timelag.groups", 10_000, "the number of lagging groups in TestSoakTimeLag")
)

// prepareLaggingGroups returns a stopped broker whose groups are half native and half Kafka's. Each needs its own read.
func prepareLaggingGroups(t *testing.T, mortard string) *site.Fixture {
	const workers, messageBytes = 50, 17 << 10
	f := site.Start(t, site.Options{
		Mortard: mortard, Kafka: true, Config: site.Config{"shards": 1, "journal_file_bytes": nil},
	})
	f.AwaitFeatures()
	ctx, c, admin := site.Context(t), site.Dial(t, f.Addrs()), kadm.NewClient(newClient(t, f.KafkaAddrs()))
	defer c.Close()
	defer admin.Close()
	for _, topic := range []string{"backlog", "quiet"} {
		_, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 1})
		check(t, err)
	}
	p, err := c.NewProducer(ctx, "backlog", client.ProducerOptions{})
	check(t, err)
	for range *timeLagGroups / 2 {
		// Waiting for each message keeps them in separate batches.
		_, err := p.Send(ctx, client.Record{Value: make([]byte, messageBytes)})
		check(t, err)
	}
	addPair := func(offset int) error {
		name, offsets := fmt.Sprint("group-", offset), kadm.Offsets{}
		if _, err := c.DeclareGroup(ctx, "backlog", name, client.GroupOptions{}); err != nil {
			return err
		}
		position := client.AtSequence(uint64(offset + 1))
		if _, err := c.ResetGroup(ctx, "backlog", name, position, client.ResetOptions{}); err != nil {
			return err
		}
		offsets.AddOffset("backlog", 0, int64(offset), -1)
		return admin.CommitAllOffsets(ctx, name, offsets)
	}
	var running sync.WaitGroup
	for w := range workers {
		running.Go(func() {
			for offset := w; offset < *timeLagGroups/2 && !t.Failed(); offset += workers {
				if err := addPair(offset); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	f.Stop(0)
	return f
}

// countTimeLags returns how many lagging groups have a time lag. Asking also starts the searches for Kafka groups.
func countTimeLags(f *site.Fixture) (n int) {
	for line := range strings.Lines(string(f.Metrics(0))) {
		if strings.Contains(line, `group_lag_seconds{group="group-`) && !strings.HasSuffix(line, " 0\n") {
			n++
		}
	}
	return n
}

// quietP99 starts the broker, and returns the p99 from publish to delivery while it reads the groups' messages.
func quietP99(t *testing.T, f *site.Fixture) time.Duration {
	const messages, gap = 2500, 2 * time.Millisecond
	f.Launch(0)
	f.AwaitHealthy()
	ctx, cancel := context.WithCancel(site.Context(t))
	c := site.Dial(t, f.Addrs())
	defer c.Close()
	defer cancel()
	p, err := c.NewProducer(ctx, "quiet", client.ProducerOptions{})
	check(t, err)
	k, err := c.NewConsumer(ctx, "quiet", fmt.Sprint("reader-", time.Now().UnixNano()),
		client.ConsumerOptions{Start: client.StartLatest})
	check(t, err)
	arrivals := make(chan time.Time, messages)
	go k.Run(ctx, func(context.Context, *client.Message) error {
		arrivals <- time.Now()
		return nil
	})
	countTimeLags(f)
	var sent []time.Time
	for range messages {
		time.Sleep(gap)
		sent = append(sent, time.Now())
		p.SendAsync(ctx, client.Record{Value: []byte("quiet")})
	}
	await.True(t, "every message has arrived", func() bool { return len(arrivals) == messages })
	var latencies []time.Duration
	for _, at := range sent {
		latencies = append(latencies, (<-arrivals).Sub(at))
	}
	slices.Sort(latencies)
	return latencies[messages*99/100]
}

// compareWithBase lets the base and this build take turns on the same data.
func compareWithBase(t *testing.T) {
	const rounds = 3
	f := prepareLaggingGroups(t, *timeLagBase)
	measure := func(mortard string) time.Duration {
		f.Nodes[0].Binary = mortard
		defer f.Stop(0)
		return quietP99(t, f)
	}
	var got, base []time.Duration
	for range rounds {
		base = append(base, measure(*timeLagBase))
		got = append(got, measure(site.Mortard()))
	}
	t.Logf("the quiet topic's p99 is %v, and %v on the base", got, base)
	slices.Sort(got)
	slices.Sort(base)
	if got[rounds/2] > base[rounds/2]*3/2 {
		t.Error("the median is over 1.5 times the base's")
	}
}

// This test checks the rate of reads, or with -timelag.base their effect on latency.
func TestSoakTimeLag_ManyLaggingGroupsDoNotDelayAQuietTopic(t *testing.T) {
	testsize.Soak(t)
	if *timeLagBase != "" {
		compareWithBase(t)
		return
	}
	const readsPerSecond = 2 * 128
	f := prepareLaggingGroups(t, "")
	start := time.Now()
	t.Logf("the quiet topic's p99 is %v", quietP99(t, f))
	await.Until(t, "every group has a time lag", func() error {
		time.Sleep(2 * time.Second) // a scrape of all groups is expensive
		switch n, seconds := countTimeLags(f), time.Since(start).Seconds(); {
		case float64(n) > (seconds+1)*readsPerSecond:
			return await.Permanent(fmt.Errorf("%d groups were read in %.1f s", n, seconds))
		case n < *timeLagGroups:
			return fmt.Errorf("%d have one", n)
		}
		return nil
	})
	t.Logf("%d groups were measured in %v", *timeLagGroups, time.Since(start))
}

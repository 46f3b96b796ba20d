//go:build interop

package kafka

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// Each program has an idempotent producer for each codec, which sends 20 jobs every 100 ms until a line arrives on
// standard input. Job n has the timestamp 1000 + n and a delay of its own, by either header in turn. Its key names the
// producer, and its value begins with the earliest time at which it may run. For each confirmed job, the program prints
// the key, n and the offset.

var kafkaCodecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// delayLedger has what the producers were told, and what the workers ran.
type delayLedger struct {
	t  *testing.T
	mu sync.Mutex
	// confirmed has the key and timestamp of each offset, and counts has the number of offsets of each key.
	confirmed map[int64]string
	counts    map[string]int
	// ran has the offsets of each work queue.
	ran map[string]map[int64]bool
}

func (l *delayLedger) confirm(key string, n, offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if other := l.confirmed[offset]; other != "" {
		l.t.Errorf("offset %d was confirmed to %s and to job %d of %s", offset, other, n, key)
	}
	l.confirmed[offset] = fmt.Sprint(key, " ", 1000+n)
	l.counts[key]++
}

func (l *delayLedger) run(queue string, offset int64, value []byte) {
	nowMs := time.Now().UnixMilli()
	l.mu.Lock()
	defer l.mu.Unlock()
	var dueMs int64
	if _, err := fmt.Sscan(string(value), &dueMs); err != nil || nowMs < dueMs {
		l.t.Errorf("%s ran offset %d at %d: %q", queue, offset, nowMs, value)
	}
	l.ran[queue][offset] = true
}

// awaitProgress returns when the given number of producers have each had more jobs confirmed.
func (l *delayLedger) awaitProgress(ctx context.Context, producers int) {
	l.mu.Lock()
	before := maps.Clone(l.counts)
	l.mu.Unlock()
	check(l.t, await.Poll(ctx, "every producer has more confirmations", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		advanced := 0
		for key, n := range l.counts {
			if n > before[key] {
				advanced++
			}
		}
		if advanced < producers {
			return fmt.Errorf("%v after %v", l.counts, before)
		}
		return nil
	}))
}

// runProducer runs a program until stop ends.
func (l *delayLedger) runProducer(stop context.Context, cmd *exec.Cmd) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	in, _ := cmd.StdinPipe() // these fail only for a command that has started
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		l.t.Error(err)
		return
	}
	context.AfterFunc(stop, func() { fmt.Fprintln(in) })
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var key string
		var n, offset int64
		if _, err := fmt.Sscan(lines.Text(), &key, &n, &offset); err != nil {
			l.t.Errorf("%v printed %q", cmd.Args, lines.Text())
			continue
		}
		l.confirm(key, n, offset)
	}
	if err := cmd.Wait(); err != nil {
		l.t.Errorf("%v: %v\n%s", cmd.Args, err, &stderr)
	}
}

// runFranzGo does what the programs do.
func (l *delayLedger) runFranzGo(ctx, stop context.Context, c *kgo.Client, key string) {
	for n := int64(0); n%20 != 0 || ctxtime.Sleep(stop, 100*time.Millisecond) == nil; n++ {
		delayMs := 200 + n*37%1000
		dueMs := time.Now().UnixMilli() + delayMs
		r := delayedRecord(fmt.Sprint(dueMs, " ", strings.Repeat("x", 100)), delayMs)
		if n%2 == 1 {
			r.Headers[0] = kgo.RecordHeader{Key: "mortarmq-deliver-at-ms", Value: fmt.Append(nil, dueMs)}
		}
		r.Key, r.Timestamp = []byte(key), time.UnixMilli(1000+n)
		c.Produce(ctx, r, func(r *kgo.Record, err error) {
			if err != nil {
				l.t.Errorf("%s: %v", key, err)
				return
			}
			l.confirm(key, n, r.Offset)
		})
	}
	_ = c.Flush(ctx) // the callbacks report the errors
}

func TestSoakDelay_EveryClientAndCodecThroughLeaderKills(t *testing.T) {
	t.Parallel()
	ctx := longContext(t)
	java, err := jvm.Compile(ctx, "testdata/DelayedJobs.java")
	check(t, err)
	kafkaJS, err := filepath.Abs(filepath.Join(root, ".bin/node_modules/kafkajs/index.js"))
	check(t, err)
	cluster := startFailoverCluster(t)
	cluster.AwaitFeatures()
	addrs, leader := cluster.KafkaAddrs(), cluster.Node(cluster.Leader())
	runCLI(ctx, t, leader, "topics", "create", shareTopic, "--partitions", "1")
	l := &delayLedger{t: t, confirmed: map[int64]string{}, counts: map[string]int{}, ran: map[string]map[int64]bool{}}
	for _, queue := range []string{"native", shareGroup} {
		runCLI(ctx, t, leader, "groups", "create", queue, "--topic", shareTopic, "--shared", "--max-attempts", "100")
		l.ran[queue] = map[int64]bool{}
	}
	shareWork(t, addrs, func(r *kgo.Record) { l.run(shareGroup, r.Offset, r.Value) }, persistent()...)
	options := client.ConsumerOptions{SharedCreditCount: 1000}
	native, err := site.Dial(t, cluster.Addrs()).NewConsumer(ctx, shareTopic, "native", options)
	check(t, err)
	inBackground(t, func(ctx context.Context) {
		_ = native.Run(ctx, func(_ context.Context, m *client.Message) error { // a lost job shows in the ledger
			l.run("native", int64(m.Sequence)-1, m.Value)
			return nil
		})
	})

	var producers sync.WaitGroup
	defer producers.Wait()
	stop, stopProducers := context.WithCancel(ctx)
	defer stopProducers()
	arguments := []string{addrs}
	for name, codec := range kafkaCodecs {
		arguments = append(arguments, name)
		c := newClient(t, addrs, persistent(kgo.ProducerBatchCompression(codec))...)
		producers.Go(func() { l.runFranzGo(ctx, stop, c, "franz-go-"+name) })
	}
	for _, cmd := range []*exec.Cmd{
		java.Command(ctx, arguments...),
		exec.CommandContext(ctx, python, append([]string{"testdata/delayedjobs.py"}, arguments...)...),
		exec.CommandContext(ctx, "node", "testdata/delayedjobs.mjs", kafkaJS, addrs, "none", "gzip"), // it has no others
	} {
		producers.Go(func() { l.runProducer(stop, cmd) })
	}
	producerCount := 3*len(kafkaCodecs) + 2
	for range 2 {
		l.awaitProgress(ctx, producerCount)
		killed := cluster.Leader()
		cluster.Node(killed).Kill()
		cluster.Leader((killed+1)%3, (killed+2)%3)
		cluster.Launch(killed)
		cluster.AwaitHealthy()
	}
	l.awaitProgress(ctx, producerCount)
	stopProducers()
	producers.Wait()
	l.verify(ctx, newClient(t, addrs, persistent(kgo.ConsumeTopics(shareTopic))...))
}

// verify requires that the topic has exactly the confirmed jobs, and that each queue runs them all.
func (l *delayLedger) verify(ctx context.Context, consumer *kgo.Client) {
	total := int64(len(l.confirmed))
	for next := int64(0); next < total; {
		fetches := consumer.PollFetches(ctx)
		check(l.t, fetches.Err())
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			if p.HighWatermark != total {
				l.t.Fatalf("%d jobs were confirmed, and %d are stored", total, p.HighWatermark)
			}
		})
		for _, r := range fetches.Records() {
			got := fmt.Sprint(string(r.Key), " ", r.Timestamp.UnixMilli())
			if r.Offset != next || got != l.confirmed[next] {
				l.t.Fatalf("offset %d has %s, want %d with %s", r.Offset, got, next, l.confirmed[next])
			}
			next++
		}
	}
	check(l.t, await.Poll(ctx, "every job has run", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for queue, ran := range l.ran {
			if int64(len(ran)) != total {
				return fmt.Errorf("%s has run %d of %d jobs", queue, len(ran), total)
			}
		}
		return nil
	}))
	l.t.Logf("%d jobs: %v", total, l.counts)
}

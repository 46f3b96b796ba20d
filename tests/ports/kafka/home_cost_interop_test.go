//go:build interop

package kafka

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	costPartitions   = 8
	costMessageBytes = 1024
	costTurnMessages = 300_000
	costPairs        = 10
)

// One producer sends keyed messages at full speed, in turns, to a plain topic of the home and to a topic that is spread
// over two standalone brokers. Both topics have the same number of partitions.
func TestSoakHome_SharesBytesAndCPUTime(t *testing.T) {
	t.Attr("report", "true")
	defaults := site.Config{"journal_file_bytes": nil, "tail_bytes": nil}
	home := site.Start(t, site.Options{Groups: 2, Kafka: true, Controller: true, Config: defaults})
	c := &oneCluster{t: t, home: home, second: home.Group(1)}
	c.ctx, c.fail = failable(t)
	c.ctl("groups set-home g0")
	c.ctl("groups join-kafka g1")
	c.ctl("topics create spread --partitions " + strconv.Itoa(costPartitions))
	c.createPlain(costPartitions, "plain")
	load := newKeyedLoad(c)

	// The warm-up creates the journal files, and faults memory in.
	load.turn("plain", c.home)
	load.turn("spread", c.home, c.second)
	var ratios []float64
	for pair := range costPairs {
		one := load.turn("plain", c.home)
		two := load.turn("spread", c.home, c.second)
		ratios = append(ratios, float64(two.cpu)/float64(one.cpu))
		share := two.bytes[0] / (two.bytes[0] + two.bytes[1])
		t.Logf("pair %d: CPU time per message %v with one group, %v with two; the home has %.1f%% of the bytes",
			pair+1, one.cpu/costTurnMessages, two.cpu/costTurnMessages, 100*share)
		if share < 0.45 || share > 0.55 {
			t.Error("the home must have 45 to 55% of the bytes")
		}
	}
	slices.Sort(ratios)
	t.Logf("CPU time per message, two groups / one: median %.2f, from %.2f to %.2f (target: at most 1.15)",
		ratios[len(ratios)/2], ratios[0], ratios[len(ratios)-1])
}

// keyedLoad publishes incompressible messages with random keys.
type keyedLoad struct {
	*oneCluster
	producer *kgo.Client
	random   *rand.ChaCha8
	value    []byte
}

// turnCost is what some replica groups used in one turn: their CPU time together, and the bytes that each received.
type turnCost struct {
	cpu   time.Duration
	bytes []float64
}

func newKeyedLoad(c *oneCluster) *keyedLoad {
	l := &keyedLoad{oneCluster: c, random: rand.NewChaCha8([32]byte{}), value: make([]byte, costMessageBytes)}
	l.producer = c.client(c.home.KafkaAddrs(), "", kgo.ProducerBatchCompression(kgo.NoCompression()))
	_, _ = l.random.Read(l.value) // never fails
	return l
}

// turn publishes a fixed number of messages, and then purges them to bound the disk space.
func (l *keyedLoad) turn(topic string, groups ...*site.Fixture) turnCost {
	before := l.used(groups)
	var failed kgo.FirstErrPromise
	for range costTurnMessages {
		key := strconv.AppendUint(nil, l.random.Uint64(), 16)
		l.producer.Produce(l.ctx, &kgo.Record{Topic: topic, Key: key, Value: l.value}, failed.Promise())
	}
	check(l.t, failed.Err())
	time.Sleep(1500 * time.Millisecond) // the writeback of the last second is part of the cost
	cost := l.used(groups)
	cost.cpu -= before.cpu
	for i := range cost.bytes {
		cost.bytes[i] -= before.bytes[i]
	}

	admin := kadm.NewClient(l.producer)
	ends, err := admin.ListEndOffsets(l.ctx, topic)
	check(l.t, err)
	_, err = admin.DeleteRecords(l.ctx, ends.Offsets())
	check(l.t, err)
	return cost
}

func (l *keyedLoad) used(groups []*site.Fixture) (total turnCost) {
	for _, g := range groups {
		usage, err := g.Broker().Usage()
		check(l.t, err)
		total.cpu += usage.CPU()
		total.bytes = append(total.bytes, g.Metrics(0).Sum("mortarmq_kafka_produced_bytes_total"))
	}
	return total
}

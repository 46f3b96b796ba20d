package upgrade

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	// Each topic of a stallWorkload has a partition in each shard.
	stallPartitions = 2
	// filledMessages of 1 KiB fill several segments of a partition. They use filledKeys keys in turn.
	filledMessages = 300
	filledKeys     = 100
	// firstKept is the first sequence that both the purge and compaction must keep.
	firstKept = filledMessages - filledKeys + 1
	// compactionAge is the age from which messages are compacted, and the time between two checks for a pass.
	compactionAge = 10 * time.Second

	orderPause      = 5 * time.Millisecond
	maxRemovalDelay = 200 * time.Millisecond
)

// A stallWorkload publishes and acknowledges orders, and removes data from three other topics. It remembers what was
// confirmed. A request without a confirmation may or may not have taken effect.
type stallWorkload struct {
	d       *deployment
	client  *client.Client
	running sync.WaitGroup

	// Orders are numbered from 0, and are published one at a time.
	published, acknowledged     atomic.Uint64
	purged, deleted, compacting atomic.Bool
}

func newStallWorkload(d *deployment) *stallWorkload {
	var messages strings.Builder
	for i := range filledMessages {
		fmt.Fprintf(&messages, `{"key":"%d","value":"%s"}`+"\n", i%filledKeys, repairValue(i+1))
	}
	d.cli(current, fmt.Sprint("topics create orders --partitions ", stallPartitions)).output(d.t)
	d.cli(current, "groups create workers --topic orders").output(d.t)
	for _, topic := range []string{"compacted", "purged", "deleted"} {
		d.cli(current, fmt.Sprintf("topics create %s --partitions %d", topic, stallPartitions)).output(d.t)
		for p := range stallPartitions {
			d.cli(current, fmt.Sprintf("pub %s --partition %d --format json < %s", topic, p, &messages)).output(d.t)
		}
	}
	return &stallWorkload{d: d}
}

// startTraffic publishes and acknowledges orders until ctx ends.
func (w *stallWorkload) startTraffic(ctx context.Context) {
	t := w.d.t
	w.client = w.d.dial()
	producer, err := w.client.NewProducer(ctx, "orders", client.ProducerOptions{})
	check(t, err)
	consumer, err := w.client.NewConsumer(ctx, "orders", "workers", client.ConsumerOptions{})
	check(t, err)
	w.running.Go(func() {
		for ctxtime.Sleep(ctx, orderPause) == nil {
			order := fmt.Append(nil, w.published.Load())
			if _, err := producer.Send(ctx, client.Record{Key: order, Value: order}); err != nil {
				return
			}
			w.published.Add(1)
		}
	})
	w.running.Go(func() {
		done := map[string]bool{}
		for next := make([]*client.Message, 1); ; {
			if _, err := consumer.Receive(ctx, next); err != nil {
				return
			}
			order := string(next[0].Value)
			if next[0].AckSync(ctx) == nil {
				done[order] = true
				w.acknowledged.Store(uint64(len(done)))
			}
		}
	})
	w.running.Go(func() {
		<-ctx.Done()
		w.client.Close() // or it would repeat its requests in the restarted cluster
	})
	await.True(t, "orders are acknowledged", func() bool { return w.acknowledged.Load() >= 20 })
}

// startRemovals turns compaction on, and then requests the purge and the deletion at random moments.
func (w *stallWorkload) startRemovals(ctx context.Context, random *rand.Rand) {
	w.running.Go(func() {
		err := w.client.UpdateTopic(ctx, "compacted", []byte(`{"compact":true,"compact_max_lag_ms":1000}`))
		w.compacting.Store(err == nil)
	})
	soon := func(confirmed *atomic.Bool, request func() error) {
		delay := time.Duration(random.Int64N(int64(maxRemovalDelay)))
		w.running.Go(func() { confirmed.Store(ctxtime.Sleep(ctx, delay) == nil && request() == nil) })
	}
	soon(&w.purged, func() error {
		_, err := w.client.PurgeBefore(ctx, "purged", map[uint16]uint64{0: firstKept, 1: firstKept}, client.PurgeOptions{})
		return err
	})
	soon(&w.deleted, func() error { return w.client.DeleteTopic(ctx, "deleted") })
}

func (w *stallWorkload) progress() string {
	return fmt.Sprintf("[%d published, %d acknowledged, compacting %t, purged %t, deleted %t]",
		w.published.Load(), w.acknowledged.Load(), w.compacting.Load(), w.purged.Load(), w.deleted.Load())
}

// verify checks that the leader has everything that was confirmed.
func (w *stallWorkload) verify() {
	d, t := w.d, w.d.t
	orders := w.read("orders", "%v")
	for order := range w.published.Load() {
		if copies := orders[fmt.Sprint(order)]; copies != 1 {
			t.Fatalf("order %d is stored %d times", order, copies)
		}
	}
	group, err := d.Node(d.leader()).GroupStats("orders", "workers")
	check(t, err)
	if want := w.acknowledged.Load(); group.Acknowledged < want {
		t.Errorf("%d of %d confirmed ACKs remain", group.Acknowledged, want)
	}

	w.wantFilled("compacted", firstKept)
	if w.compacting.Load() {
		d.wantAPI("GET /topics/compacted", `"compaction":{`)
	}
	if others := w.wantFilled("purged", firstKept); others > 0 && w.purged.Load() {
		t.Errorf("%d purged messages are back", others)
	}
	if strings.Contains(d.cli(current, "topics list").output(t), "deleted") {
		if w.deleted.Load() {
			t.Error("the deleted topic is back")
		}
		w.wantFilled("deleted", 1)
	}
}

// wantFilled checks that each partition has its messages from a sequence on, and returns how many others remain.
func (w *stallWorkload) wantFilled(topic string, from int) (others int) {
	messages := w.read(topic, "%p/%s:%v")
	for p := range stallPartitions {
		for sequence := from; sequence <= filledMessages; sequence++ {
			message := fmt.Sprintf("%d/%d:%s", p, sequence, repairValue(sequence))
			if messages[message] != 1 {
				w.d.t.Fatalf("topic %s has message %d/%d %d times", topic, p, sequence, messages[message])
			}
			delete(messages, message)
		}
	}
	return len(messages)
}

// read counts the messages of a topic by their text in a format of "mortarmq sub".
func (w *stallWorkload) read(topic, format string) map[string]int {
	counts := map[string]int{}
	out := w.d.cli(current, "sub "+topic+" --exit-empty --format "+format+`\n`).output(w.d.t)
	for message := range strings.FieldsSeq(out) {
		counts[message]++
	}
	return counts
}

package kafka

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// valuesOf returns the values PREFIX0, PREFIX1 and so on.
func valuesOf(prefix string, count int) (values []string) {
	for i := range count {
		values = append(values, fmt.Sprint(prefix, i))
	}
	return values
}

// publishToOrders stores the values in batches of different sizes, and returns the leader epoch.
func (b *broker) publishToOrders(values []string) (epoch int32) {
	b.t.Helper()
	c := newClient(b.t, b.addr, kgo.DefaultProduceTopic("orders"), kgo.ProducerLinger(0))
	defer c.Close()
	for size := 1; len(values) > 0; size++ {
		var records []*kgo.Record
		for _, value := range values[:min(size, len(values))] {
			records = append(records, kgo.StringRecord(value))
		}
		check(b.t, c.ProduceSync(b.ctx, records...).FirstErr())
		values = values[len(records):]
	}
	m, err := topicAt(b.ctx, c, "orders", false)
	check(b.t, err)
	return m.Topics[0].Partitions[0].LeaderEpoch
}

func (b *broker) backUp(flags ...string) (dir string) {
	b.t.Helper()
	dir = filepath.Join(b.t.TempDir(), "backup")
	b.cli(append([]string{"backup", dir}, flags...)...)
	return dir
}

// restore replaces the broker's data with a backup, and leaves the broker stopped.
func (b *broker) restore(backup string) {
	b.t.Helper()
	b.Kill()
	b.Nodes[0].DataDir = filepath.Join(b.t.TempDir(), "data")
	harness.Run(b.t, site.Program(b.t, "mortarmq"), "restore", backup, "--data-dir", b.Nodes[0].DataDir)
}

// resumeOrders starts a consumer at a position, and returns its first message and the truncation that it has noticed.
func (b *broker) resumeOrders(offset int64, epoch int32) (first string, loss *kgo.ErrDataLoss) {
	b.t.Helper()
	position := map[int32]kgo.Offset{0: kgo.NewOffset().At(offset).WithEpoch(epoch)}
	c := newClient(b.t, b.addr, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": position}))
	defer c.Close()
	for {
		fetches := c.PollFetches(b.ctx)
		if err := fetches.Err(); !errors.As(err, &loss) {
			check(b.t, err)
		}
		if records := fetches.Records(); len(records) > 0 {
			return string(records[0].Value), loss
		}
	}
}

func TestRestore_AConsumerBeyondTheBackupReturnsToItsEnd(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	atBackup := b.publishToOrders(valuesOf("kept", 100))
	backup := b.backUp()
	b.publishToOrders(valuesOf("lost", 50))
	b.Restart()
	afterBackup := b.publishToOrders(valuesOf("lost", 50))
	b.restore(backup)
	b.Start()
	restored := b.publishToOrders(valuesOf("new", 150))
	b.move("--final")
	b.publishToOrders(valuesOf("moved", 10))

	for _, tc := range []struct {
		offset int64
		epoch  int32
		first  string
		lost   bool
	}{
		{150, atBackup, "new0", true},
		{200, afterBackup, "new0", true},
		{99, atBackup, "kept99", false},
		{100, atBackup, "new0", false},
		{200, restored, "new100", false},
		{250, restored, "moved0", false},
	} {
		if first, loss := b.resumeOrders(tc.offset, tc.epoch); first != tc.first || (loss != nil) != tc.lost {
			t.Errorf("%+v: the consumer gets %q, with the loss %v", tc, first, loss)
		}
	}

	fetch := kmsg.NewPtrFetchRequest()
	fetch.Topics = []kmsg.FetchRequestTopic{{Partitions: []kmsg.FetchRequestTopicPartition{
		{FetchOffset: 300, CurrentLeaderEpoch: -1, LastFetchedEpoch: afterBackup},
	}}}
	c := newClient(t, b.addr)
	m, err := topicAt(b.ctx, c, "orders", false)
	check(t, err)
	fetch.Topics[0].TopicID = m.Topics[0].TopicID
	resp, err := fetch.RequestWith(b.ctx, c.SeedBrokers()[0])
	check(t, err)
	if got := resp.Topics[0].Partitions[0].DivergingEpoch; got.EndOffset != 100 {
		t.Errorf("a fetch beyond the end diverges at %+v, want offset 100", got)
	}
}

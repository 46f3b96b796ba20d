package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Tools such as rpk move a group by committing the offset and the epoch that ListOffsets gave them.
func TestEpochs_AGroupThatWasMovedToTheStartCommitsAgain(t *testing.T) {
	t.Parallel()
	const count = 1000
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	var records []*kgo.Record
	for range count {
		records = append(records, &kgo.Record{Topic: "orders"})
	}
	check(t, newClient(t, b.addr).ProduceSync(b.ctx, records...).FirstErr())
	b.Restart()

	admin := kadm.NewClient(newClient(t, b.addr))
	start, err := admin.ListStartOffsets(b.ctx, "orders")
	check(t, err)
	check(t, admin.CommitAllOffsets(b.ctx, "billing", start.Offsets()))
	c := newClient(t, b.addr, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.AutoCommitMarks())
	for read := 0; read < count; {
		fetches := c.PollFetches(b.ctx)
		check(t, fetches.Err())
		c.MarkCommitRecords(fetches.Records()...)
		read += fetches.NumRecords()
	}
	check(t, c.CommitMarkedOffsets(b.ctx))
	if got := b.committed("billing"); got != count {
		t.Errorf("the group is at offset %d, want %d", got, count)
	}
}

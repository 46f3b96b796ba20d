package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// move backs the broker up, and restarts it at the same address from the restored data.
func (b *broker) move(backupFlags ...string) {
	b.t.Helper()
	b.restore(b.backUp(backupFlags...))
	b.Start()
}

func TestTopicIDs_SurviveFinalMovesOnly(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	c := newClient(t, b.addr, kgo.MetadataMinAge(50*time.Millisecond))
	topicID := func() (id [16]byte) {
		check(t, await.Poll(b.ctx, "the broker responds", func() error {
			m, err := topicAt(b.ctx, c, "orders", false)
			if err != nil {
				return err
			}
			if id = m.Topics[0].TopicID; id == [16]byte{} {
				return fmt.Errorf("no topic id, error code %d", m.Topics[0].ErrorCode)
			}
			return nil
		}))
		return id
	}
	first := topicID()
	for offset := range int64(3) {
		if offset > 0 {
			b.move("--final")
		}
		if id := topicID(); id != first {
			t.Fatalf("after %d moves the topic id is %x, want %x", offset, id, first)
		}
		r, err := c.ProduceSync(b.ctx, &kgo.Record{Topic: "orders"}).First()
		check(t, err)
		if r.Offset != offset {
			t.Fatalf("the running producer stored offset %d, want %d", r.Offset, offset)
		}
	}
	b.Restart()
	if topicID() != first {
		t.Error("the topic id changed with a restart")
	}
	b.move()
	if topicID() == first {
		t.Error("the topic id survived a backup that was not final, although offsets may be reused")
	}
}

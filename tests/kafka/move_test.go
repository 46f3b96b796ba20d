package kafka

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// move backs the broker up, and restarts it at the same address from the restored data.
func (b *broker) move(backupFlags ...string) {
	b.t.Helper()
	backup := filepath.Join(b.t.TempDir(), "backup")
	b.cli(append([]string{"backup", backup}, backupFlags...)...)
	b.Kill()
	b.options.DataDir = filepath.Join(b.t.TempDir(), "data")
	output(b.t, exec.CommandContext(b.ctx, filepath.Join(binaries, "mortarmq"), "restore", backup, "--data-dir", b.options.DataDir))
	b.start()
}

func TestTopicIDs_SurviveFinalMovesOnly(t *testing.T) {
	t.Parallel()
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	c := newClient(t, b.addr, kgo.MetadataMinAge(50*time.Millisecond))
	topicID := func() (id [16]byte) {
		eventually(b.ctx, t, "the broker responds", func() bool {
			m, err := topicAt(b.ctx, c, "orders", false)
			if err == nil {
				id = m.Topics[0].TopicID
			}
			return id != [16]byte{}
		})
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
		if check(t, err); r.Offset != offset {
			t.Fatalf("the running producer stored offset %d, want %d", r.Offset, offset)
		}
	}
	b.crash()
	if topicID() != first {
		t.Error("the topic id changed with a restart")
	}
	if b.move(); topicID() == first {
		t.Error("the topic id survived a backup that was not final, although offsets may be reused")
	}
}

package restore

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// awaitRetention returns once retention has trimmed a new topic, and so has also examined the others.
func (s *deployment) awaitRetention(c *client.Client, topic string) {
	const messages = 3
	s.cli("topics create %s --partitions 1", topic)
	for range messages {
		publish(s.t, c, topic, 1, client.Record{Value: make([]byte, 60<<10)})
	}
	limit := 0
	await.True(s.t, "retention trims "+topic, func() bool {
		limit++ // each change starts a check
		s.cli("topics update %s --retention-bytes %d", topic, limit)
		return len(readAll(s.t, c, topic)) < messages
	})
}

func TestRestore_TheTimeInStorageDoesNotCountTowardRetention(t *testing.T) {
	t.Parallel()
	const retention, messages = 30 * time.Second, 1000
	source, backup := newStandalone(t).start(), t.TempDir()
	source.cli("topics create kept --partitions 1 --retention %v", retention)
	publish(t, dial(t, source.Addrs()), "kept", messages, client.Record{Value: []byte("job")})
	expiry := time.Now().Add(retention)
	source.cli("backup %s", backup)
	source.Kill()

	for name, prepare := range map[string]func(*testing.T) *deployment{"one": newStandalone, "three": newCluster} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := prepare(t)
			if len(s.Nodes) == 1 {
				restore(t, backup, s.Nodes[0].DataDir)
			} else {
				for id := range s.Nodes {
					s.restore(backup, id)
				}
			}
			time.Sleep(time.Until(expiry))
			c := dial(t, s.start().Addrs())
			// One check may only close the expired segment, which the next then removes.
			s.awaitRetention(c, "first")
			s.awaitRetention(c, "second")
			if got := len(readAll(t, c, "kept")); got != messages {
				t.Errorf("%d of %d messages are left", got, messages)
			}
		})
	}
}

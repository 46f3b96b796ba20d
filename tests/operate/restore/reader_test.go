package restore

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// replace stops the broker and starts a restored copy at its addresses. Clients get there only after it has stored values.
func (s *deployment) replace(backup string, values ...string) {
	s.Stop(0)
	aside := newStandalone(s.t)
	restore(s.t, backup, aside.Nodes[0].DataDir)
	aside.start()
	for _, value := range values {
		aside.cli("pub orders %s", value)
	}
	aside.Stop(0)
	s.Nodes[0].DataDir = aside.Nodes[0].DataDir
	s.start()
}

func TestRestore_EndsOnlyReadersThatWouldSkipMessages(t *testing.T) {
	t.Parallel()
	s, backup := newStandalone(t).start(), filepath.Join(t.TempDir(), "backup")
	c := dial(t, s.Addrs())
	open := func(topic string, from client.ResetTarget) *client.Reader {
		r, err := c.NewReader(site.Context(t), topic, client.ReaderOptions{From: from})
		check(t, err)
		t.Cleanup(func() { r.Close() })
		return r
	}
	expect := func(r *client.Reader, values ...string) {
		t.Helper()
		for _, want := range values {
			if m, err := r.Next(site.Context(t)); err != nil || string(m.Value) != want {
				t.Fatalf("read %q and %v, want %q", m.Value, err, want)
			}
		}
	}
	for _, topic := range []string{"orders", "quiet"} {
		s.cli("topics create %s --partitions 1", topic)
		s.cli("pub %s kept", topic)
	}
	s.cli("groups create billing --topic orders")
	s.cli("backup %s", backup)
	producer, err := c.NewProducer(site.Context(t), "orders", client.ProducerOptions{DeliveryTimeout: await.Limit})
	check(t, err)
	send := func(value string) {
		_, err := producer.SendAsync(site.Context(t), client.Record{Value: []byte(value)}).Wait(site.Context(t))
		check(t, err)
	}
	send("lost")
	consumer, err := c.NewConsumer(site.Context(t), "orders", "billing", client.ConsumerOptions{})
	check(t, err)
	// consume acknowledges messages until it has seen all of values. After a reconnect any may come again.
	consume := func(values ...string) {
		missing := map[string]bool{}
		for _, value := range values {
			missing[value] = true
		}
		for len(missing) > 0 {
			m := site.Receive(t, consumer)
			delete(missing, string(m.Value))
			_ = m.AckSync(site.Context(t))
		}
	}
	consume("kept", "lost")
	passed, idle, quiet := open("orders", client.Earliest()), open("orders", client.Latest()), open("quiet", client.Earliest())
	expect(passed, "kept", "lost")
	expect(quiet, "kept")

	s.replace(backup, "reused", "next")
	for name, r := range map[string]*client.Reader{"passed": passed, "idle": idle} {
		if m, err := r.Next(site.Context(t)); !errors.Is(err, client.ErrRestored) {
			t.Errorf("%s: got %q and %v, want ErrRestored", name, m.Value, err)
		}
	}
	s.cli("pub quiet new")
	expect(quiet, "new")
	send("sent")
	consume("reused", "next", "sent")

	passed, idle = open("orders", client.Earliest()), open("orders", client.Latest())
	expect(passed, "kept", "reused", "next", "sent")
	backup = filepath.Join(t.TempDir(), "final")
	s.cli("backup %s --final", backup)
	s.replace(backup, "moved")
	expect(passed, "moved")
	expect(idle, "moved")
}

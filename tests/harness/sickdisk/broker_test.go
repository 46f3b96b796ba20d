package sickdisk

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var mortard string

func TestMain(m *testing.M) {
	if os.Getenv(victim) != "" {
		os.Exit(m.Run()) // it needs no broker, and could not remove one
	}
	harness.Main(m, harness.Programs{Mortard: &mortard, Race: harness.RaceWanted()})
}

func TestBroker_MeetsEveryFaultAndRecovers(t *testing.T) {
	t.Parallel()
	for _, backend := range []string{"auto", "pread"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			testBroker(t, backend)
		})
	}
}

func testBroker(t *testing.T, backend string) {
	d, ctx := newDisk(t), t.Context()
	options := harness.Options{
		Binary: mortard, DataDir: filepath.Join(t.TempDir(), "data"), ClientAddr: harness.LastingAddr(),
		Config: map[string]any{"io_backend": backend, "journal_file_bytes": "4MiB", "tail_bytes": "4MiB"},
	}
	must(t, os.Symlink(d.Dir(), options.DataDir)) // the log and configuration beside it stay on a healthy disk
	start := func() *harness.Daemon {
		broker, err := harness.Start(ctx, options)
		must(t, err)
		t.Cleanup(func() {
			must(t, d.Heal())
			broker.Kill()
		})
		return broker
	}
	broker := start()
	c, err := client.Dial(ctx, options.ClientAddr)
	must(t, err)
	defer c.Close()
	_, err = c.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	must(t, err)
	p, err := c.NewProducer(ctx, "t", client.ProducerOptions{DeliveryTimeout: await.Limit})
	must(t, err)
	var last client.Result
	publish := func() (err error) {
		last, err = p.Send(ctx, client.Record{Value: []byte("v")})
		return err
	}
	must(t, publish())

	result := blocked(t, d, func() error { return d.Slow(time.Hour) }, publish)
	must(t, d.Heal())
	must(t, <-result)

	result = blocked(t, d, d.Hang, publish)
	go broker.Kill()
	select {
	case <-broker.Exited():
	case <-time.After(100 * time.Millisecond): // it waits for the disk
	}
	must(t, d.Heal())
	<-broker.Exited()
	broker = start()
	must(t, <-result)

	must(t, d.Fill(0))
	await.True(t, "the broker reports a full disk", func() bool {
		var metrics strings.Builder
		must(t, broker.Fetch("/metrics", &metrics))
		return strings.Contains(metrics.String(), "\nmortarmq_disk_full 1\n")
	})
	must(t, d.Heal())
	must(t, publish())
	if last.Sequence != 4 {
		t.Errorf("the fourth message has sequence %d", last.Sequence)
	}
}

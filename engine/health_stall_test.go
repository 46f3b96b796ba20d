package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestHealth_ReportsAStalledWriteButNoPause(t *testing.T) {
	const pollEvery = 25 * time.Millisecond
	at := &enginetest.SimClock{Elapsed: time.Second}
	w := openStepped(t, t.TempDir(), at, newSimDisk(1, at))
	topic, p := w.topic("t", 1), enginetest.NewPeer(t, w.e)
	write := &w.e.Control().Options.Latency.Shard(enginetest.ShardIndex(w.e, topic, 0)).OldestWrite
	release := w.disk.Inject(simdisk.Fault{Kind: ring.WriteSync, Hang: true})
	defer enginetest.MustClose(t, w.e)
	defer release()
	p.Send(protocol.Pub{TopicID: topic, Value: []byte("v")})
	enginetest.Flush(p.Ingress)
	if !w.runUntil(time.Second, func() bool { return write.ID() != 0 }) {
		t.Fatal("no write began")
	}
	// run lets time pass in a process that polls, as mortard does. The shard takes no turn, as if the write blocked it.
	run := func(d time.Duration) {
		write.Poll(pollEvery)
		for range d / pollEvery {
			at.Elapsed += pollEvery
			write.Poll(pollEvery)
		}
	}

	run(engine.DiskStallTimeout / 2)
	at.Elapsed += time.Minute
	if failure := w.e.Health().Failure; failure != "" {
		t.Errorf("after a pause: %s", failure)
	}
	run(engine.DiskStallTimeout / 2)
	if failure := w.e.Health().Failure; !strings.Contains(failure, "a disk write has stalled") {
		t.Errorf("after a stall that spans the pause, the failure is %q", failure)
	}
	release()
	if !w.runUntil(time.Second, func() bool { return w.e.Health().Failure == "" }) {
		t.Errorf("after the write: %s", w.e.Health().Failure)
	}
}

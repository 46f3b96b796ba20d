package engine

import (
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestHealth_ReportsAStalledWriteButNoPause(t *testing.T) {
	const pollEvery = 25 * time.Millisecond
	at := &simClock{now: time.Second}
	w := openStepped(t, t.TempDir(), at, newSimDisk(1, at))
	topic, p := w.topic("t", 1), newPeer(t, w.e)
	write := &w.e.opts.Latency.Shard(w.e.shardIndex(topic, 0)).OldestWrite
	release := w.disk.Inject(simdisk.Fault{Kind: ring.WriteSync, Hang: true})
	defer mustClose(t, w.e)
	defer release()
	p.send(protocol.Pub{TopicID: topic, Value: []byte("v")})
	flush(p.in)
	if !w.runUntil(time.Second, func() bool { return write.ID() != 0 }) {
		t.Fatal("no write began")
	}
	// run lets time pass in a process that polls, as mortard does. The shard takes no turn, as if the write blocked it.
	run := func(d time.Duration) {
		write.Poll(pollEvery)
		for range d / pollEvery {
			at.now += pollEvery
			write.Poll(pollEvery)
		}
	}

	run(diskStallTimeout / 2)
	at.now += time.Minute
	if failure := w.e.Health().Failure; failure != "" {
		t.Errorf("after a pause: %s", failure)
	}
	run(diskStallTimeout / 2)
	if failure := w.e.Health().Failure; !strings.Contains(failure, "a disk write has stalled") {
		t.Errorf("after a stall that spans the pause, the failure is %q", failure)
	}
	release()
	if !w.runUntil(time.Second, func() bool { return w.e.Health().Failure == "" }) {
		t.Errorf("after the write: %s", w.e.Health().Failure)
	}
}

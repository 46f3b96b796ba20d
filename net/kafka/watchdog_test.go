package kafka

import (
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// A standalone broker does not run its watchdog, so these tests tick it. tests/cluster hangs a real disk.

func (b *testBroker) tick(n int) {
	for range n {
		b.kafka.tickWatchdog()
	}
}

func (b *testBroker) endTerm() { b.distort.Store(new(func(v *engine.View) { v.Writable = false })) }

func (b *testBroker) awaitWatched(requests int) {
	await.Equal(b.t, "the requests wait", requests, func() (n int) {
		b.kafka.eachConn(func(c *conn) {
			if c.watchdogDeadline.started() {
				n++
			}
			for i := range maxPipelinedRequests {
				if r := c.pipeline.at(i); r != nil && r.watchdogDeadline.started() {
					n++
				}
			}
		})
		return n
	})
}

func TestWatchdog_TimesOutProduceWhileItsConnectionIsStuck(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, b *testBroker, c *testConn) {
		for range maxConcurrentInflates + 1 { // and the reserved one
			b.kafka.memory.decompression.take(0)
		}
		release := sync.OnceFunc(func() { <-b.kafka.memory.decompression.shared })
		defer release()
		queued, stuck := produceOf(100), produceRequest("t", 0, encode("lz4", values("v")))
		must(c.Write(slices.Concat(c.frame(queued), c.frame(stuck), c.frame(queued))))
		b.awaitWatched(2)
		b.tick(2 * followerTimeoutTicks)
		b.endTerm()
		b.tick(leaderTimeoutTicks - 1)
		if b.kafka.watchdog.abandonedConns != nil {
			t.Fatal("the engine had no time to refuse the requests")
		}
		b.tick(1)
		c.expectProduced(queued, api.ErrRequestTimedOut)
		c.expectProduced(stuck, api.ErrRequestTimedOut)

		b.distort.Store(nil)
		release()
		c.expectClosed("the engine has finished requests that had timed out")
		if end := b.dial().offset("t", -1).Offset; end != 2 {
			t.Errorf("%d messages are stored, want the two that had been submitted", end)
		}
	})
}

func TestWatchdog_EndsOtherRequestsAndSparesIdleConnections(t *testing.T) {
	b := startBroker(t, Options{})
	idle, polling, locked, late := b.dial(), b.dial(), b.dial(), b.dial()
	idle.create("t", 1)
	b.kafka.configMu.Lock()
	defer b.kafka.configMu.Unlock()
	locked.send(replaceRequest("t", retentionMsConfig, "5000"))
	poll := fetchRequest("t", 0)
	poll.MaxWaitMillis = int32(maxFetchWait.Milliseconds())
	polling.send(poll)
	b.awaitWatched(2)
	b.endTerm()
	b.tick(leaderTimeoutTicks)
	polling.receive(poll)
	b.tick(1)
	locked.expectClosed("a handler that cannot respond")
	b.awaitWatched(1)

	defer b.exhaust(forProduce)()
	late.send(produceOf(maxLightConnBytes))
	b.awaitWatched(2)
	b.tick(followerTimeoutTicks + 1)
	late.expectClosed("a later request that gets no memory")
	ask[*kmsg.MetadataResponse](idle, metadataRequest("t"))
}

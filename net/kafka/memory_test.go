package kafka

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/internal/tlsio"
)

func (b *testBroker) usage(kind budgetKind) budget.Usage { return b.kafka.memory.budgets[kind].Usage() }

// exhaust takes the shared part of a budget and more, but not its reserve.
func (b *testBroker) exhaust(kind budgetKind) (release func()) {
	held := reservation{account: b.kafka.memory.budgets[kind].Open(new(conn))}
	held.settle(int(b.usage(kind).Limit))
	return held.release
}

// checkTransfers lets the given number of seconds pass for the connections' transfer watches.
func (b *testBroker) checkTransfers(seconds int) {
	var conns []*conn
	b.kafka.eachConn(func(c *conn) { conns = append(conns, c) })
	for range seconds {
		for _, c := range conns {
			c.transfer.check(c)
		}
	}
}

// dialNarrow returns a connection whose sockets hold little, so that an unread response stays in the broker's memory.
func (b *testBroker) dialNarrow() *testConn {
	c := b.dial()
	_ = c.Conn.(*net.TCPConn).SetReadBuffer(64 << 10)
	await.True(b.t, "the connection is accepted", func() (found bool) {
		b.kafka.eachConn(func(accepted *conn) {
			if accepted.tcp.RemoteAddr().String() == c.LocalAddr().String() {
				found = accepted.tcp.SetWriteBuffer(64<<10) == nil
			}
		})
		return found
	})
	return c
}

func largeFetch(topic string, offset int64) *kmsg.FetchRequest {
	req := fetchRequest(topic, offset)
	req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = maxFetchBytes, maxFetchBytes
	return req
}

func (c *testConn) storeValues(topic string, sizes ...int) {
	for i, size := range sizes {
		c.store(topic, encode("none", []message{{time: 1, value: bytes.Repeat([]byte{byte(i)}, size)}}))
	}
}

// expectQuietService publishes to the topic "quiet", and expects the message in a Fetch that does not wait.
func (c *testConn) expectQuietService() {
	c.t.Helper()
	offset := c.store("quiet", encode("none", values("hello")))
	await.True(c.t, "the message can be read", func() bool { return c.offset("quiet", -1).Offset > offset })
	p := c.fetch(largeFetch("quiet", offset))[0]
	if got := decode(c.t, p.RecordBatches); p.ErrorCode != 0 || len(got) != 1 {
		c.t.Fatalf("the quiet consumer got error %d and %d messages", p.ErrorCode, len(got))
	}
}

func TestMemory_LightConnectionDoesNotWaitBehindOthers(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, b *testBroker, c *testConn) {
		c.create("quiet", 1)
		for kind := range budgetKindCount {
			defer b.exhaust(kind)()
		}
		for _, size := range []int{100, 32 << 10, 32 << 10, 32 << 10} {
			req := produceOf(size)
			c.send(req)
			c.expectProduced(req, 0)
		}
		c.expectQuietService()
	})
}

func TestProduce_ASmallCompressedBatchDoesNotWaitBehindLargeOnes(t *testing.T) {
	b := startBroker(t, Options{})
	slots, c := b.kafka.memory.decompression, b.dial()
	for range cap(slots.shared) {
		slot := slots.take(1 << 20)
		defer func() { <-slot }()
	}
	c.create("quiet", 1)
	if offset := c.store("quiet", encode("gzip", values("hello"))); offset != 0 {
		t.Errorf("got the offset %d", offset)
	}
}

func TestFetch_ABacklogOfSmallBatchesMovesThroughTheReserve(t *testing.T) {
	b := startBroker(t, Options{})
	c, sizes := b.dial(), slices.Repeat([]int{10_000}, 40)
	c.create("t", 1)
	c.storeValues("t", sizes...)
	for range 2 { // from memory, and then from the disk
		release := b.exhaust(forFetch)
		b.dial().expectValues("t", sizes, 100, 1)
		release()
		if u := b.usage(forFetch); u.Waits != 0 {
			t.Errorf("the consumer had to wait: %+v", u)
		}
		b.restart()
	}
}

func TestFetch_ResponsesShrinkBesideFrozenConsumers(t *testing.T) {
	b := startBroker(t, Options{Memory: budget.NewPool(40<<20, nil), transferCheckInterval: time.Hour})
	c := b.dial()
	c.create("t", 1)
	c.create("quiet", 1)
	c.storeBacklog(40, 'a')
	sizeOfResponse := func() int { return len(c.fetch(largeFetch("t", 0))[0].RecordBatches) }
	alone := sizeOfResponse()
	for range 16 { // together they ask for more than twice the budget
		before := b.kafka.Stats().FetchedBytes
		b.dialNarrow().send(largeFetch("t", 0))
		await.True(t, "the frozen consumer has its response", func() bool { return b.kafka.Stats().FetchedBytes > before })
	}
	c.expectQuietService()
	if crowded := sizeOfResponse(); crowded < backlogValueLen || crowded > alone/2 {
		t.Errorf("a response has %d bytes alone, and %d beside the frozen consumers", alone, crowded)
	}
	if u := b.usage(forFetch); u.Waits != 0 || u.Used > u.Limit || !strings.Contains(u.Holder, "127.0.0.1") {
		t.Errorf("got %+v, want no wait and a named holder", u)
	}
}

func TestFetch_FrozenConsumersAreClosedForThoseThatWait(t *testing.T) {
	b := startBroker(t, Options{Memory: budget.NewPool(5<<20, nil), transferCheckInterval: time.Hour})
	c := b.dial()
	c.create("t", 1)
	c.create("quiet", 1)
	c.storeValues("t", 1<<20)
	for range 3 {
		b.dialNarrow().send(largeFetch("t", 0))
	}
	await.True(t, "the budget is full", func() bool { return b.kafka.Stats().FetchedBytes > 3<<20 })
	b.checkTransfers(maxContendedIdleChecks + 1)
	if n := b.kafka.Stats().Stalled; n != 0 {
		t.Fatalf("%d connections were closed although nobody waited", n)
	}

	late, req := b.dial(), largeFetch("t", 0)
	req.MaxWaitMillis = 50_000
	late.send(req)
	await.True(t, "the late consumer waits", func() bool { return b.usage(forFetch).Waiting == 1 })
	c.expectQuietService()
	await.True(t, "a frozen consumer is closed", func() bool {
		b.checkTransfers(1)
		return b.kafka.Stats().Stalled > 0
	})
	if got := decode(t, late.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches); len(got) != 1 {
		t.Errorf("the late consumer got %d messages", len(got))
	}
	await.True(t, "all are closed in the end", func() bool {
		b.checkTransfers(1)
		return b.usage(forFetch).Used == 0
	})
}

// A trickleReader calls a function after every step bytes.
type trickleReader struct {
	net.Conn
	step, left int
	onStep     func()
}

func (r *trickleReader) Read(p []byte) (int, error) {
	if r.left == 0 {
		r.left = r.step
		r.onStep()
	}
	n, err := r.Conn.Read(p[:min(len(p), r.left)])
	r.left -= n
	return n, err
}

func TestFetch_ASlowButSteadyConsumerIsNeverClosed(t *testing.T) {
	t.Parallel()
	for _, transport := range []string{"plain", "TLS"} {
		t.Run(transport, func(t *testing.T) {
			o, config := optionalTLS(t)
			o.transferCheckInterval = time.Hour
			b := startBroker(t, o)
			c := b.dial()
			c.create("t", 1)
			c.storeValues("t", 8<<20)
			slow := b.dialNarrow() // only now, because the broker closes a connection that stays silent
			if transport == "TLS" {
				slow.Conn = must(tlsio.Client(b.ctx(), slow.Conn, config))
			}
			req, seconds := largeFetch("t", 0), 0
			slow.send(req)
			await.True(t, "the response is being sent", func() bool { return b.kafka.Stats().FetchedBytes > 0 })
			waiter := b.kafka.memory.budgets[forFetch].Open(new(conn))
			waiter.Request(2*fetchBudget, nil)
			defer waiter.Withdraw()
			slow.Conn = &trickleReader{Conn: slow.Conn, step: 512 << 10, onStep: func() {
				b.checkTransfers(maxContendedIdleChecks / 2)
				seconds += maxContendedIdleChecks / 2
			}}
			got := decode(t, slow.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches)
			if len(got) != 1 || seconds < 2*maxIdleChecks {
				t.Errorf("got %d messages in %d s", len(got), seconds)
			}
		})
	}
}

func TestFetch_KeepsItsPlaceInTheQueueAcrossRequests(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	c.storeValues("t", 1<<20)
	release := b.exhaust(forFetch)
	req := largeFetch("t", 0) // it does not wait
	await.True(t, "two requests in a row have had one place", func() bool {
		waits := b.usage(forFetch).Waits
		for range 2 {
			if p := c.fetch(req)[0]; p.ErrorCode != 0 || len(p.RecordBatches) != 0 || p.HighWatermark != 1 {
				t.Fatalf("got error %d, %d bytes and the high watermark %d", p.ErrorCode, len(p.RecordBatches), p.HighWatermark)
			}
		}
		u := b.usage(forFetch)
		return u.Waiting == 1 && u.Waits <= waits+1
	})
	await.True(t, "a silent consumer loses its place", func() bool { return b.usage(forFetch).Waiting == 0 })
	release()
	if got := decode(t, c.fetch(req)[0].RecordBatches); len(got) != 1 {
		t.Errorf("got %d messages", len(got))
	}
}

func TestFetch_DoesNotWaitForMinBytesWhileOthersWaitForMemory(t *testing.T) {
	b := startBroker(t, Options{})
	c, req := b.dial(), largeFetch("t", 0)
	c.create("t", 1)
	c.storeBacklog(1, 'a')
	req.MinBytes, req.MaxWaitMillis = 1<<20, int32(maxFetchWait.Milliseconds())
	c.send(req)
	await.True(t, "the response holds memory", func() bool { return b.usage(forFetch).Used > 0 })
	waiter := b.kafka.memory.budgets[forFetch].Open(new(conn))
	ctx, cancel := context.WithTimeout(t.Context(), maxFetchWait/2)
	defer cancel()
	if err := waiter.Take(ctx, 2*fetchBudget); err != nil {
		t.Fatal(err)
	}
	waiter.Release(2 * fetchBudget)
	expectMarked(t, c.receive(req), 'a', 1)
}

func TestProduce_AFrozenUploadIsClosedForThoseThatWait(t *testing.T) {
	b := startBroker(t, Options{Memory: budget.NewPool(4<<20, nil), transferCheckInterval: time.Hour})
	c, frozen, late := b.dial(), b.dial(), b.dial()
	c.create("t", 1)
	c.create("quiet", 1)
	must(frozen.Write(announced(hugeRequestBytes, kmsg.Produce, 8)))
	await.True(t, "the upload holds memory", func() bool { return b.usage(forProduce).Used > 0 })
	req := produceOf(1 << 20)
	go func() { _, _ = late.Conn.Write(late.frame(req)) }()
	await.True(t, "the late producer waits", func() bool { return b.usage(forProduce).Waiting == 1 })
	c.expectQuietService()
	await.True(t, "the frozen producer is closed", func() bool {
		if b.kafka.Stats().Stalled == 0 {
			b.checkTransfers(1)
		}
		return b.kafka.Stats().Stalled == 1
	})
	late.expectProduced(req, 0)
}

func TestProduce_AnUploadInTCPBackoffIsNotTakenForFrozen(t *testing.T) {
	testsize.SkipIfQuick(t) // the kernel's timers cannot be simulated
	b := startBroker(t, Options{transferCheckInterval: time.Hour})
	c, req := b.dial(), produceOf(128<<10)
	c.create("t", 1)
	var accepted *conn
	b.kafka.eachConn(func(only *conn) { accepted = only })
	_ = accepted.tcp.SetReadBuffer(16 << 10) // the client keeps its window, so the kernel must drop packets
	release := b.exhaust(forProduce)
	go func() { _, _ = c.Conn.Write(c.frame(req)) }()
	// Linux retransmits about 13 s after a loss, and then not for another 13 s.
	await.True(t, "the client has backed off", func() bool {
		return accepted.transfer.countRetransmitChecks(accepted.tcp) >= 15
	})

	release()
	await.True(t, "the upload holds memory", func() bool { return b.usage(forProduce).Waiting == 0 })
	waiter := b.kafka.memory.budgets[forProduce].Open(new(conn))
	waiter.Request(2*b.usage(forProduce).Limit, nil)
	defer waiter.Withdraw()
	await.True(t, "the upload is watched", func() bool {
		idleChecks, _ := accepted.transfer.measure(accepted)
		return idleChecks > 0
	})
	b.checkTransfers(maxContendedIdleChecks + 2)
	if b.kafka.Stats().Stalled > 0 {
		t.Fatal("the connection was closed")
	}
	b.checkTransfers(maxIdleChecks)
	if b.kafka.Stats().Stalled == 0 {
		t.Error("the connection outlasts the longest backoff that is allowed")
	}
}

// Every budget is smaller than the largest messages.
func TestMemory_NoMixOfLargeMessagesDeadlocksSmallBudgets(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testsize.Pick(t, 1, 4)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			b := startBroker(t, Options{Memory: budget.NewPool(512<<10, nil)})
			var clients sync.WaitGroup
			for i := range 4 {
				topic, producer, sizes := fmt.Sprint("t", i), b.dial(), make([]int, 12)
				for k := range sizes {
					sizes[k] = 1 + r.IntN([]int{100, 50_000, 600_000, 3 << 20}[r.IntN(4)])
				}
				producer.create(topic, 1)
				clients.Go(func() { producer.storeValues(topic, sizes...) })
				for range 3 {
					consumer, wait, minBytes := b.dial(), r.Int32N(200), 1+r.Int32N(2)<<20
					clients.Go(func() { consumer.expectValues(topic, sizes, wait, minBytes) })
				}
			}
			clients.Wait()
		})
	}
}

// expectValues reads what storeValues has stored or will store.
func (c *testConn) expectValues(topic string, sizes []int, waitMs, minBytes int32) {
	ctx, cancel := context.WithTimeout(c.t.Context(), await.Limit)
	defer cancel()
	for next := 0; next < len(sizes); {
		req := largeFetch(topic, int64(next))
		req.MaxWaitMillis, req.MinBytes = 1+waitMs, minBytes
		p := c.fetch(req)[0]
		if p.ErrorCode != 0 || ctx.Err() != nil {
			c.t.Errorf("%s at offset %d: error %d, %v", topic, next, p.ErrorCode, ctx.Err())
			return
		}
		for _, m := range decode(c.t, p.RecordBatches) {
			if m.offset != int64(next) || !bytes.Equal(m.value, bytes.Repeat([]byte{byte(next)}, sizes[next])) {
				c.t.Errorf("%s: got offset %d with %d bytes, want %d with %d", topic, m.offset, len(m.value), next, sizes[next])
				return
			}
			next++
		}
	}
}

package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// bulkValueBytes is large, so that filling a link takes little CPU time.
const bulkValueBytes = 32 << 10

// shapedRig is a cluster whose links can be slowed. They start without a limit.
type shapedRig struct {
	*rig
	followers []int
	// links lead from the leader to the followers, in the same order.
	links []*shapedlink.Link
}

func startShaped(t *testing.T, config site.Config) *shapedRig {
	t.Helper()
	network := shapedlink.New(shapedlink.Shape{})
	t.Cleanup(func() { harness.Check(t, network.Close()) })
	r := &shapedRig{rig: prepare(t, site.Options{Config: config, Via: network.Via})}
	r.Start().AwaitFeatures()
	leader := r.Leader()
	r.followers = others(leader)
	for _, follower := range r.followers {
		r.links = append(r.links, network.Link(leader, follower))
	}
	return r
}

func (r *shapedRig) shapeLinks(shape shapedlink.Shape) {
	for _, link := range r.links {
		link.SetShape(shape)
	}
}

// replicatedBytes returns what has reached the follower that is ahead, which completes the quorum.
func (r *shapedRig) replicatedBytes() int64 {
	return max(r.links[0].DeliveredBytes(), r.links[1].DeliveredBytes())
}

func (r *shapedRig) awaitReplicated(bytes int64) {
	r.t.Helper()
	await.True(r.t, "bulk crosses the links", func() bool { return r.replicatedBytes() >= bytes })
}

// startBulk publishes to the topic "bulk" in the background, with a client of its own. The channel gets the outcome.
func (r *shapedRig) startBulk(totalBytes, inFlightBytes int) <-chan error {
	r.t.Helper()
	ctx := site.Context(r.t)
	p, err := r.client().NewProducer(ctx, "bulk", client.ProducerOptions{MaxInFlight: inFlightBytes / bulkValueBytes})
	harness.Check(r.t, err)
	done := make(chan error, 1)
	go func() { done <- sendBulk(ctx, p, totalBytes/bulkValueBytes) }()
	return done
}

func sendBulk(ctx context.Context, p *client.Producer, count int) error {
	value := make([]byte, bulkValueBytes)
	rand.NewChaCha8([32]byte{}).Read(value)
	futures := make([]*client.Future, count)
	for i := range futures {
		futures[i] = p.SendAsync(ctx, client.Record{Value: value})
	}
	for _, f := range futures {
		if _, err := f.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// storedBulkBytes returns the payload that a node has of the topic "bulk".
func (r *shapedRig) storedBulkBytes(node int) int {
	r.t.Helper()
	var messages uint64
	await.Until(r.t, "the node reports its messages", func() (err error) {
		messages, err = r.Node(node).Stored("bulk")
		return err
	})
	return int(messages) * bulkValueBytes
}

func (r *shapedRig) awaitBulkOnFollowers(bytes int) {
	r.t.Helper()
	for _, node := range r.followers {
		await.Equal(r.t, "the follower has all bulk", bytes, func() int { return r.storedBulkBytes(node) })
	}
}

func (r *shapedRig) signalFollowers(signal syscall.Signal) {
	r.t.Helper()
	for _, node := range r.followers {
		harness.Check(r.t, r.Node(node).Signal(signal))
	}
}

// Bytes also cross while a busy machine delays a publish. The links are therefore very slow, and the median counts.
func TestSlowLink_AQuietShardPassesTheBulkOfAnother(t *testing.T) {
	t.Parallel()
	const publishes, maxBytesAhead = 7, 2 << 20
	for name, perConnection := range map[string]bool{"limit per connection": true, "limit in total": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startShaped(t, site.Config{"shards": 2})
			c, ctx := r.client(), site.Context(t)
			if r.declare(c, "quiet")%2 == r.declare(c, "bulk")%2 {
				t.Fatal("the topics share a shard")
			}
			quiet, err := c.NewProducer(ctx, "quiet", client.ProducerOptions{})
			harness.Check(t, err)
			r.shapeLinks(shapedlink.Shape{Delay: time.Millisecond, BytesPerSecond: 2e6, PerConnection: perConnection})
			defer r.shapeLinks(shapedlink.Shape{})
			bulk := r.startBulk(256<<20, 8<<20)

			var bytesAhead []int64
			for range publishes {
				r.awaitReplicated(r.replicatedBytes() + 512<<10)
				before := r.replicatedBytes()
				_, err := quiet.Send(ctx, client.Record{Value: []byte("quiet")})
				harness.Check(t, err)
				bytesAhead = append(bytesAhead, r.replicatedBytes()-before)
			}
			if len(bulk) > 0 {
				t.Fatalf("the bulk ended before the quiet publishes: %v", <-bulk)
			}
			t.Logf("bytes ahead of each quiet publish: %d", bytesAhead)
			slices.Sort(bytesAhead)
			if median := bytesAhead[publishes/2]; median > maxBytesAhead {
				t.Errorf("the median is %d, want at most %d", median, maxBytesAhead)
			}
		})
	}
}

func TestSlowLink_ALaggingFollowerDoesNotBlockBacklogReads(t *testing.T) {
	const backlogMessages, bulkBytes = 2000, 144 << 20
	// A read that needed the memory of the follower's queue would have to wait until much of that had been sent.
	const maxBytesDuringRead = 24 << 20
	// The leader reads the backlog itself, and from disk, because it is larger than the fixture's tail cache.
	r := startShaped(t, site.Config{"shards": 1, "memory_limit_bytes": 480 << 20, "follower_offload_bytes": 0})
	c, ctx := r.client(), site.Context(t)
	r.declare(c, "backlog")
	r.declare(c, "bulk")
	r.publish(c, "backlog", "old", backlogMessages, 4<<10)
	slow := r.links[0]
	slow.SetShape(shapedlink.Shape{BytesPerSecond: 1e6})
	harness.Check(t, <-r.startBulk(bulkBytes, 8<<20))

	before := slow.DeliveredBytes()
	consumer, err := c.NewConsumer(ctx, "backlog", "readers", client.ConsumerOptions{})
	harness.Check(t, err)
	var next [1]*client.Message
	for sequence := uint64(1); sequence <= backlogMessages; sequence++ {
		_, err := consumer.Receive(ctx, next[:])
		if err != nil || next[0].Sequence != sequence {
			t.Fatalf("message %d of the backlog did not arrive: %v", sequence, err)
		}
		harness.Check(t, next[0].Ack())
	}
	if sent := slow.DeliveredBytes() - before; sent > maxBytesDuringRead {
		t.Errorf("%d bytes crossed the slow link during the read, want at most %d", sent, maxBytesDuringRead)
	}
	if slow.DeliveredBytes() >= bulkBytes {
		t.Error("the follower caught up before the read ended")
	}

	slow.SetShape(shapedlink.Shape{})
	r.awaitBulkOnFollowers(bulkBytes)
}

func TestSlowLink_PausedFollowersGetEachRoundOnce(t *testing.T) {
	const bulkBytes = 48 << 20
	const maxSentBytes = bulkBytes + bulkBytes/10
	r := startShaped(t, site.Config{"shards": 1})
	c := r.client()
	r.declare(c, "bulk")
	r.shapeLinks(shapedlink.Shape{Delay: time.Millisecond, BytesPerSecond: 10e6})
	bulk := r.startBulk(bulkBytes, 24<<20)
	r.awaitReplicated(8 << 20)

	r.signalFollowers(syscall.SIGSTOP)
	time.Sleep(1300 * time.Millisecond) // longer than a leader waits for an acknowledgment, and shorter than the lease
	r.signalFollowers(syscall.SIGCONT)

	harness.Check(t, <-bulk)
	r.publish(c, "bulk", "last", 1, bulkValueBytes) // it follows any copies that are still queued
	r.awaitBulkOnFollowers(bulkBytes + bulkValueBytes)
	if sent := r.replicatedBytes(); sent > maxSentBytes {
		t.Errorf("a follower got %d bytes for %d of payload, want at most %d", sent, bulkBytes, maxSentBytes)
	}
}

package upgrade

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestRollingUpgradeAndRollback_LoseNoBulkOnFourShards(t *testing.T) {
	rollUnderBulk(t, true, 400*time.Millisecond)
}

func TestSoakRollingUpgradeAndRollback_LoseNoHeavyBulkOnFourShards(t *testing.T) {
	testsize.Soak(t)
	for _, peerTLS := range []bool{false, true} {
		t.Run(fmt.Sprint("peer_tls=", peerTLS), func(t *testing.T) { rollUnderBulk(t, peerTLS, 50*time.Millisecond) })
	}
}

// rollUnderBulk restarts the leader last, so each version leads two followers of the other, and one of each.
func rollUnderBulk(t *testing.T, peerTLS bool, batchInterval time.Duration) {
	release, top := newest, topology{"cluster", harness.ClusterSize, 4}
	release.skipIfMissing(t)
	release.needPrograms(t)
	current.needPrograms(t)
	d := release.prepare(t, top)
	for _, n := range d.Nodes {
		n.Config["peer_tls"], n.Config["segment_max_bytes"] = peerTLS, 16<<20
	}
	d.startAll(release)
	bulk := startShardLoad(d, top.shards, batchInterval)
	bulk.awaitProgress()
	for _, v := range []*version{current, release} {
		for _, i := range d.leaderLast() {
			d.restart(i, v)
			bulk.awaitProgress()
		}
	}
	bulk.finish()
	d.wantNoRejectedFrames()
}

// shardBatchMessages of 1 KiB make one batch of a shardLoad.
const shardBatchMessages = 512

// A shardLoad publishes large batches to a topic that has one partition on each shard.
type shardLoad struct {
	d         *deployment
	producers *errgroup.Group
	// ctx ends when a producer fails.
	ctx      context.Context
	stopping atomic.Bool
	// acknowledged counts the messages of each partition.
	acknowledged []atomic.Uint64
}

func shardMessage(partition uint16, sequence uint64) []byte {
	return bulkMessage(uint64(partition)<<48 | sequence)
}

// startShardLoad sends each shard at most one batch per interval.
func startShardLoad(d *deployment, shards int, interval time.Duration) *shardLoad {
	l := &shardLoad{d: d, acknowledged: make([]atomic.Uint64, shards)}
	l.producers, l.ctx = errgroup.WithContext(d.t.Context())
	c := d.dial()
	_, err := c.Declare(bounded(d.t), "bulk", client.DeclareOptions{Partitions: uint16(shards)})
	check(d.t, err)
	for partition := range uint16(shards) {
		route := func([]byte, uint16) uint16 { return partition }
		p, err := c.NewProducer(bounded(d.t), "bulk", client.ProducerOptions{Route: route})
		check(d.t, err)
		l.producers.Go(func() error { return l.produce(p, partition, time.Tick(interval)) })
	}
	return l
}

func (l *shardLoad) produce(p *client.Producer, partition uint16, pace <-chan time.Time) error {
	var sequence uint64
	for !l.stopping.Load() {
		records := make([]client.Record, shardBatchMessages)
		for i := range records {
			sequence++
			records[i].Value = shardMessage(partition, sequence)
		}
		if _, err := p.SendBatch(l.ctx, records); err != nil {
			return fmt.Errorf("partition %d: %w", partition, err)
		}
		l.acknowledged[partition].Store(sequence)
		<-pace
	}
	return p.Close(l.ctx)
}

// counts returns the acknowledged messages of each partition, and their sum.
func (l *shardLoad) counts() (each []uint64, total uint64) {
	for i := range l.acknowledged {
		each = append(each, l.acknowledged[i].Load())
		total += each[i]
	}
	return each, total
}

// awaitProgress waits until each shard has acknowledged a batch that was sent after the call, and every node has stored
// as many messages. A quorum alone would hide a follower that gets nothing.
func (l *shardLoad) awaitProgress() {
	t := l.d.t
	t.Helper()
	before, _ := l.counts()
	for partition, count := range before {
		await.True(t, fmt.Sprintf("partition %d accepts batches", partition), func() bool {
			check(t, context.Cause(l.ctx))
			return l.acknowledged[partition].Load() >= count+2*shardBatchMessages
		})
	}
	_, total := l.counts()
	for i := range l.d.Nodes {
		await.Until(t, "every node stores the batches", func() error {
			stored, err := l.d.Node(i).Stored("bulk")
			if err == nil && stored < total {
				err = fmt.Errorf("node %d has %d of %d messages", i, stored, total)
			}
			return err
		})
	}
}

// finish stops the load, and checks that each acknowledged message is stored once, in order and unchanged.
func (l *shardLoad) finish() {
	t := l.d.t
	l.stopping.Store(true)
	check(t, l.producers.Wait())
	_, total := l.counts()
	t.Logf("%d MiB were acknowledged", total>>10)
	for i := range l.d.Nodes {
		l.d.awaitStored(i, "bulk", total)
	}
	k, err := l.d.dial().NewConsumer(bounded(t), "bulk", "audit", client.ConsumerOptions{})
	check(t, err)
	received := make([]uint64, len(l.acknowledged))
	for range total {
		m := site.Receive(t, k)
		received[m.Partition]++
		want := received[m.Partition]
		if m.Sequence != want || !bytes.Equal(m.Value, shardMessage(m.Partition, want)) {
			t.Fatalf("message %d of partition %d is missing or has changed: got sequence %d", want, m.Partition, m.Sequence)
		}
		check(t, m.Ack())
	}
}

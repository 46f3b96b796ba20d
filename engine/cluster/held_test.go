package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestHeldLeader_CompletesEveryKindOfRequest(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 3} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			c := newHeldTrio(t, shards)
			c.holds[c.leaderID].hold(0, 1, 2)
			p, b := enginetest.NewPeer(t, c.engine), &enginetest.TxnBroker{T: t, Engine: c.engine, Topic: c.topic}
			r := enginetest.NewPeer(t, c.engine).Subscribe("g", c.topic)

			p.MustPublish(protocol.Pub{TopicID: c.topic, Value: []byte("quorum")})
			b.WantVisible(0, "quorum", 1)
			r.Consume("quorum")
			p.MustPublish(protocol.Pub{
				TopicID: c.topic, Partition: 1, Flags: uint16(protocol.DurabilityLocal), Value: []byte("local"),
			})
			r.Consume("local")

			p.CommitTransaction(c.topic, "native")
			r.Consume("native")
			kafka := b.Producer("a", time.Minute)
			kafka.Send(0, "kafka")
			kafka.Send(1, "kafka")
			kafka.Must(kafka.End(true))
			r.Consume("kafka")
			r.Consume("kafka")

			offsetsCommitted := make(chan error, 1)
			c.engine.WriteKafkaRows([]coord.Row{{Key: "g", Value: []byte{1}}}, func(err error) { offsetsCommitted <- err })
			if err := <-offsetsCommitted; err != nil {
				t.Fatal(err)
			}

			jobs := p.Declare("jobs", 1).TopicID
			p.WantOnce(jobs, enginetest.OnceMessage("x", 10, 600_000), protocol.OnceStored, 1)
			p.WantResponse(p.PostCancel(jobs, "x", 0), nil)
			c.wantLeaderHeld()
		})
	}
}

func TestHeldLeader_NeedsBothFollowers(t *testing.T) {
	c := newHeldTrio(t, 1)
	p, b := enginetest.NewPeer(t, c.engine), &enginetest.TxnBroker{T: t, Engine: c.engine, Topic: c.topic}
	held, healthy := followers(c.leaderID)
	c.holds[c.leaderID].hold(0)
	p.MustPublish(protocol.Pub{TopicID: c.topic, Value: []byte("a")})
	before := c.engine.Control().Shards[0].PeerFlushedIndex(healthy)
	c.holds[held].hold(0)
	req := p.Send(protocol.Pub{TopicID: c.topic, Value: []byte("b")})
	enginetest.Flush(p.Ingress)
	c.eventually("one follower has flushed the message", func() bool {
		writes, _ := c.holds[held].writeCounts()
		return writes > 0 && c.engine.Control().Shards[0].PeerFlushedIndex(healthy) > before
	})
	b.WantVisible(0, "a", 1)
	if p.HasResponse(req) {
		t.Fatal("a publish got its response after one flush")
	}
	c.holds[held].hold()
	p.WantResponse(req, nil)
	b.WantVisible(0, "a b", 2)
	c.wantLeaderHeld()
}

func TestHeldLeader_PausesBulkBeforeAQuietTopic(t *testing.T) {
	c := newHeldTrio(t, 1, func(o *engine.Options) { o.JournalFileBytes = 32 << 20 }) // space for all three messages
	bulk, quiet := enginetest.NewPeer(t, c.engine), enginetest.NewPeer(t, c.engine)
	quietTopic := quiet.Declare("quiet", 1).TopicID
	c.holds[c.leaderID].hold(0)
	var reqs []uint64
	for range 3 { // the second one begins just below the limit
		value := make([]byte, c.engine.Control().Options.MaxUnflushedBytes()-1<<20)
		reqs = append(reqs, bulk.Send(protocol.Pub{TopicID: c.topic, Value: value}))
		enginetest.Flush(bulk.Ingress)
	}
	bulk.WantResponse(reqs[1], nil)
	for range 10 {
		quiet.MustPublish(protocol.Pub{TopicID: quietTopic, Value: []byte("m")})
	}
	last := reqs[len(reqs)-1]
	if bulk.HasResponse(last) {
		t.Error("bulk publishes have taken the whole backlog")
	}
	c.wantLeaderHeld()
	c.holds[c.leaderID].hold()
	bulk.WantResponse(last, nil)
}

// The deletion is in journal 0, and the topic's files belong to another shard, whose journal works.
func TestHeldLeader_KeepsADeletedTopicsFilesUntilItsJournalHasTheDeletion(t *testing.T) {
	c := newHeldTrio(t, 2)
	p, hooks := enginetest.NewPeer(t, c.engine), shard.Hooks(c.engine.Control().Shards[1])
	for partition := range uint16(2) {
		p.MustPublish(protocol.Pub{TopicID: c.topic, Partition: partition, Value: []byte("m")})
	}
	hasFiles := func() bool {
		hooks.RequestSweep()
		_, err := os.Stat(filepath.Join(c.engine.Control().Options.ShardDir(1), "topics", fmt.Sprint(c.topic)))
		return err == nil
	}
	c.eventually("the topic has files", hasFiles)
	c.holds[c.leaderID].hold(0)
	p.RemoveTopic("t")
	c.eventually("a request waits for the journal", func() bool { return hooks.WaitingFileChanges() > 0 })
	if !hasFiles() {
		t.Fatal("the files were removed before the deletion was durable")
	}
	c.holds[c.leaderID].hold()
	c.eventually("the files are removed", func() bool { return !hasFiles() })
}

func TestPurge_ABoundFromAnUncommittedPublishWaitsForItsCommit(t *testing.T) {
	t.Parallel()
	for _, durability := range []protocol.Durability{protocol.DurabilityMemory, protocol.DurabilityLocal} {
		t.Run(fmt.Sprint(durability), func(t *testing.T) {
			c := newHeldTrio(t, 2)
			p, journal := enginetest.NewPeer(t, c.engine), enginetest.ShardIndex(c.engine, c.topic, 0)
			first, second := followers(c.leaderID)
			c.holds[first].hold(journal)
			c.holds[second].hold(journal)
			last := p.MustPublish(protocol.Pub{TopicID: c.topic, Flags: uint16(durability), Value: []byte("m")}).Sequence
			purge := func(before uint64) uint64 {
				return p.Post((&protocol.Declare{
					Topic: []byte("t"), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
					Bounds: []protocol.PurgeBound{{Before: before}},
				}).AppendFrame(nil))
			}
			req := purge(last + 1)
			c.eventually("the purge waits or has a response", func() bool {
				return p.HasResponse(req) || shard.Hooks(c.engine.Control().Shards[journal]).CommitWaiterCount() > 0
			})
			c.holds[first].hold()
			var result protocol.BoundedPurgeResult
			p.DecodeAnswer(req, &result)
			if result.Messages != 1 {
				t.Errorf("%d messages were purged, want 1", result.Messages)
			}
			p.WantResponse(purge(last+2), protocol.CodeBeyondEnd)
		})
	}
}

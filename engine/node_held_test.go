package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

func (p *peer) mustPublish(m protocol.Pub) protocol.PubResult {
	p.t.Helper()
	req := p.send(m)
	flush(p.in)
	res, err := p.result(req)
	if err != nil {
		p.t.Fatal(err)
	}
	return res
}

func (p *peer) hasResponse(req uint64) bool {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	return p.c.answers[req] != nil
}

func (r *reader) consume(want string) {
	r.t.Helper()
	m := r.next()
	if err := r.ack(&m); err != nil || string(m.Value) != want {
		r.t.Fatalf("got %q, want %q; its ACK got %v", m.Value, want, err)
	}
}

// commitTransaction prepares and commits a transactional message in partition 0.
func (p *peer) commitTransaction(topic uint16, value string) {
	p.t.Helper()
	var b batch.Builder
	b.Add(&batch.Message{Value: []byte(value)})
	end := protocol.TxEnd{
		TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Decision: protocol.TxCommit, Group: []byte("p"),
	}
	p.decodeAnswer(p.post((&protocol.TxPrepare{
		TopicID: end.TopicID, Incarnation: end.Incarnation, Token: protocol.TxToken{1}, Group: end.Group,
		Schedule: protocol.TxSchedule{CheckAfterMs: 5000, CheckIntervalMs: 5000, MaxChecks: 1, TimeoutMs: 60000},
		Batch:    b.Finish(nil, batch.None),
	}).AppendFrame(nil)), &end.ID)
	p.wantResponse(p.post(end.AppendFrame(nil)), nil)
}

func TestHeldLeader_CompletesEveryKindOfRequest(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 3} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			c := newHeldTrio(t, shards)
			c.holds[c.leaderID].hold(0, 1, 2)
			p, b := newPeer(t, c.engine), &txnBroker{t: t, e: c.engine, topic: c.topic}
			r := newPeer(t, c.engine).subscribe("g", c.topic)

			p.mustPublish(protocol.Pub{TopicID: c.topic, Value: []byte("quorum")})
			b.wantVisible(0, "quorum", 1)
			r.consume("quorum")
			p.mustPublish(protocol.Pub{
				TopicID: c.topic, Partition: 1, Flags: uint16(protocol.DurabilityLocal), Value: []byte("local"),
			})
			r.consume("local")

			p.commitTransaction(c.topic, "native")
			r.consume("native")
			kafka := b.producer("a", time.Minute)
			kafka.send(0, "kafka")
			kafka.send(1, "kafka")
			kafka.must(kafka.end(true))
			r.consume("kafka")
			r.consume("kafka")

			offsetsCommitted := make(chan error, 1)
			c.engine.WriteKafkaRows([]coord.Row{{Key: "g", Value: []byte{1}}}, func(err error) { offsetsCommitted <- err })
			if err := <-offsetsCommitted; err != nil {
				t.Fatal(err)
			}

			jobs := p.declare("jobs", 1).TopicID
			p.wantOnce(jobs, onceMessage("x", 10, 600_000), protocol.OnceStored, 1)
			p.wantResponse(p.postCancel(jobs, "x", 0), nil)
			c.wantLeaderHeld()
		})
	}
}

func TestHeldLeader_NeedsBothFollowers(t *testing.T) {
	c := newHeldTrio(t, 1)
	p, b := newPeer(t, c.engine), &txnBroker{t: t, e: c.engine, topic: c.topic}
	held, healthy := followers(c.leaderID)
	c.holds[c.leaderID].hold(0)
	p.mustPublish(protocol.Pub{TopicID: c.topic, Value: []byte("a")})
	before := c.engine.shards[0].PeerFlushedIndex(healthy)
	c.holds[held].hold(0)
	req := p.send(protocol.Pub{TopicID: c.topic, Value: []byte("b")})
	flush(p.in)
	c.eventually("one follower has flushed the message", func() bool {
		writes, _ := c.holds[held].writeCounts()
		return writes > 0 && c.engine.shards[0].PeerFlushedIndex(healthy) > before
	})
	b.wantVisible(0, "a", 1)
	if p.hasResponse(req) {
		t.Fatal("a publish got its response after one flush")
	}
	c.holds[held].hold()
	p.wantResponse(req, nil)
	b.wantVisible(0, "a b", 2)
	c.wantLeaderHeld()
}

func TestHeldLeader_PausesBulkBeforeAQuietTopic(t *testing.T) {
	c := newHeldTrio(t, 1, func(o *Options) { o.JournalFileBytes = 32 << 20 }) // space for all three messages
	bulk, quiet := newPeer(t, c.engine), newPeer(t, c.engine)
	quietTopic := quiet.declare("quiet", 1).TopicID
	c.holds[c.leaderID].hold(0)
	var reqs []uint64
	for range 3 { // the second one begins just below the limit
		value := make([]byte, c.engine.opts.maxUnflushedBytes()-1<<20)
		reqs = append(reqs, bulk.send(protocol.Pub{TopicID: c.topic, Value: value}))
		flush(bulk.in)
	}
	bulk.wantResponse(reqs[1], nil)
	for range 10 {
		quiet.mustPublish(protocol.Pub{TopicID: quietTopic, Value: []byte("m")})
	}
	last := reqs[len(reqs)-1]
	if bulk.hasResponse(last) {
		t.Error("bulk publishes have taken the whole backlog")
	}
	c.wantLeaderHeld()
	c.holds[c.leaderID].hold()
	bulk.wantResponse(last, nil)
}

// The deletion is in journal 0, and the topic's files belong to another shard, whose journal works.
func TestHeldLeader_KeepsADeletedTopicsFilesUntilItsJournalHasTheDeletion(t *testing.T) {
	c := newHeldTrio(t, 2)
	p, hooks := newPeer(t, c.engine), shard.Hooks(c.engine.shards[1])
	for partition := range uint16(2) {
		p.mustPublish(protocol.Pub{TopicID: c.topic, Partition: partition, Value: []byte("m")})
	}
	hasFiles := func() bool {
		hooks.RequestSweep()
		_, err := os.Stat(filepath.Join(c.engine.shardDir(1), "topics", fmt.Sprint(c.topic)))
		return err == nil
	}
	c.eventually("the topic has files", hasFiles)
	c.holds[c.leaderID].hold(0)
	p.remove("t")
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
			p, journal := newPeer(t, c.engine), c.engine.shardIndex(c.topic, 0)
			first, second := followers(c.leaderID)
			c.holds[first].hold(journal)
			c.holds[second].hold(journal)
			last := p.mustPublish(protocol.Pub{TopicID: c.topic, Flags: uint16(durability), Value: []byte("m")}).Sequence
			purge := func(before uint64) uint64 {
				return p.post((&protocol.Declare{
					Topic: []byte("t"), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
					Bounds: []protocol.PurgeBound{{Before: before}},
				}).AppendFrame(nil))
			}
			req := purge(last + 1)
			c.eventually("the purge waits or has a response", func() bool {
				return p.hasResponse(req) || shard.Hooks(c.engine.shards[journal]).CommitWaiterCount() > 0
			})
			c.holds[first].hold()
			var result protocol.BoundedPurgeResult
			p.decodeAnswer(req, &result)
			if result.Messages != 1 {
				t.Errorf("%d messages were purged, want 1", result.Messages)
			}
			p.wantResponse(purge(last+2), protocol.CodeBeyondEnd)
		})
	}
}

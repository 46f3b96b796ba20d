package coord

import (
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// recoverOldData returns a leader that has not committed anything yet. Its log has topic "t" and the mutations.
func recoverOldData(t *testing.T, mutations ...metadata.Mutation) (b *bench, ready *bool) {
	b, ready = newBench(t), new(bool)
	b.records, b.seq = nil, 0
	for _, m := range append([]metadata.Mutation{&metadata.TopicCreated{Topic: 1, Partitions: 1, Name: "t"}}, mutations...) {
		b.seq++
		b.records = append(b.records, wal.Record{Sequence: b.seq, LeaderEpoch: 1, Value: metadata.AppendMutation(nil, m)})
	}
	b.recover()
	b.c.WhenReady(func() { *ready = true })
	b.c.runTurn()
	return b, ready
}

func (b *bench) wantBarrierClosed() {
	b.t.Helper()
	c, proposed := b.client(), len(b.log.pending)
	b.want("a new topic", c.answers[b.send(c, declare("new", 1, 0))], "ERR 0x2003 feature level 6 is not committed")
	b.want("a new group", c.answers[b.send(c, sub("g", 1))], "ERR 0x2003 feature level 6 is not committed")
	b.want("a lookup", c.answers[b.send(c, declare("t", 0, protocol.DeclareFlagLookup))], "OK DECLARE id=1")
	if refusal := b.c.PublishRefusal(); refusal == nil || !refusal.Code.Retriable() || len(b.log.pending) != proposed {
		b.t.Errorf("publishes get %v, and %d mutations were proposed", refusal, len(b.log.pending)-proposed)
	}
}

func (b *bench) wantBarrierOpen() {
	b.t.Helper()
	b.want("a new topic", b.do(b.client(), declare("new", 1, 0)), "OK DECLARE id=2")
	if level, refusal := b.c.Registry().FeatureLevel(), b.c.PublishRefusal(); level != uint16(feature.Oldest) || refusal != nil {
		b.t.Errorf("the level is %d, and publishes get %v", level, refusal)
	}
}

func TestLevelBarrier_OpensWhenTheOldestLevelCommits(t *testing.T) {
	b, ready := recoverOldData(t)
	b.c.Freeze("") // as when a node starts to serve
	b.wantBarrierClosed()
	if *ready {
		t.Error("the leader is ready before the commit")
	}
	b.commit()
	if !*ready {
		t.Error("the leader is not ready after the commit")
	}
	b.wantBarrierOpen()
}

func TestLevelBarrier_AFullJournalLeavesReadsWorking(t *testing.T) {
	b, ready := recoverOldData(t)
	b.c.NoRoom(0, "the disk is full")
	b.wantBarrierClosed()
	if !*ready {
		t.Error("the leader waits for a full journal")
	}
	b.commit() // space was freed
	b.wantBarrierOpen()
}

func TestLevelBarrier_AFailedJournalEndsTheWait(t *testing.T) {
	b, ready := recoverOldData(t)
	b.c.LogFailed("bad sector")
	b.c.runTurn()
	if !*ready || b.c.PublishRefusal() == nil {
		t.Errorf("ready %t, and publishes get %v", *ready, b.c.PublishRefusal())
	}
}

func TestLevelBarrier_AFenceNeitherBlocksItNorEndsWithIt(t *testing.T) {
	b, ready := recoverOldData(t, &metadata.FeatureLevel{Level: 2}, &metadata.WriteFence{On: true})
	b.commit()
	b.c.LevelPersisted(uint16(feature.Newest))
	b.advance(0)
	if level := b.c.Registry().FeatureLevel(); !*ready || level != uint16(feature.Oldest) {
		t.Errorf("ready %t at level %d", *ready, level)
	}
	b.want("a new topic", b.do(b.client(), declare("new", 1, 0)), "ERR 0x2003 writes are fenced")
	if refusal := b.c.PublishRefusal(); refusal == nil || refusal.Text != waits.FencedText {
		t.Errorf("publishes get %v", refusal)
	}
}

func TestLevelBarrier_DataAtTheOldestLevelDoesNotWait(t *testing.T) {
	b, ready := recoverOldData(t, &metadata.FeatureLevel{Level: uint16(feature.Oldest)})
	if !*ready || b.c.PublishRefusal() != nil {
		t.Errorf("ready %t, and publishes get %v", *ready, b.c.PublishRefusal())
	}
}

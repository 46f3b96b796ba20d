package engine_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func jobStats(t *testing.T, e *engine.Engine) coord.JobStats {
	s, err := e.Stats(t.Context(), coord.Query{})
	if err != nil {
		t.Fatal(err)
	}
	return s.Coord.Jobs
}

func TestPubOnce_RacingRequestsOfTheLargestSizeStoreOnce(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p, other := enginetest.NewPeer(t, e), enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	size := 1000 + protocol.MaxPubOnceBytes/protocol.MaxPubOnceCount - len(enginetest.OnceMessage("999", 1000, 0).Batch)
	var messages []protocol.OnceMessage
	for i := range protocol.MaxPubOnceCount {
		messages = append(messages, enginetest.OnceMessage(fmt.Sprint(i), size, 0))
	}
	first := p.PostOnce(topic, messages...)
	slices.Reverse(messages)
	var a, b protocol.PubOnceResult
	other.DecodeAnswer(other.PostOnce(topic, messages...), &b)
	p.DecodeAnswer(first, &a)
	slices.Reverse(b.Outcomes)
	for i, o := range a.Outcomes {
		if o.Sequence != b.Outcomes[i].Sequence || o.Status == b.Outcomes[i].Status {
			t.Fatalf("message %d has the outcomes %+v and %+v", i, o, b.Outcomes[i])
		}
	}
	p.WantOnce(topic, enginetest.OnceMessage("next", 1, 0), protocol.OnceStored, protocol.MaxPubOnceCount+1)
}

func TestPubOnce_AnIDOutlivesItsMessageButNotItsTopic(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p, a := enginetest.NewPeer(t, e), enginetest.OnceMessageWithKey(nil, "a", 1, 0) // the id of a keyed message would prevent the growth
	topic := p.Declare("t", 1).TopicID
	p.WantOnce(topic, a, protocol.OnceStored, 1)
	redrive := &protocol.PubBatch{TopicID: uint32(topic), Flags: protocol.PubFlagRedriven, Batch: a.Batch}
	if res, err := p.PublishBatch(redrive); err != nil || res.Sequence != 2 {
		t.Fatalf("a redrive with a held id: %+v, %v", res, err)
	}
	p.WantResponse(p.PostCancel(topic, "a", 2), nil) // the copy does not hold the id
	mustPurge(t, p, "t")
	grow := protocol.Declare{Topic: []byte("t"), Partitions: 3, Flags: protocol.DeclareFlagGrow}
	p.WantResponse(p.Post(grow.AppendFrame(nil)), nil)
	enginetest.MustClose(t, e)

	e = enginetest.MustOpen(t, o)
	p = enginetest.NewPeer(t, e)
	if got, _ := e.TopicByID(topic); got.Partitions-got.Added != 1 {
		t.Errorf("%d of %d partitions count as added", got.Added, got.Partitions)
	}
	await.True(t, "the purged message's mark is deleted", func() bool { return jobStats(t, e).CancelTableUsage == 0 })
	p.WantResponse(p.PostCancel(topic, "a", 0), protocol.CodeUnknownMessage)
	p.WantOnce(topic, a, protocol.OnceDuplicate, 1)
	p.WantOnce(topic, enginetest.OnceMessage("b", 1, 0), protocol.OnceStored, 3)
	p.WantResponse(p.PostCancel(topic, "b", 0), nil)
	p.RemoveTopic("t")
	p.WantOnce(p.Declare("t", 1).TopicID, a, protocol.OnceStored, 1)
	await.True(t, "the deleted topic's rows are deleted", func() bool {
		s := jobStats(t, e)
		return s.IDs == 1 && s.CancelTableUsage == 0
	})
}

func TestCancel_ReachesADelayedMessageWhoseSegmentIsGone(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	p.WantResponse(p.Post(enginetest.SettingsFrame("t", `{"retention_bytes":1}`)), nil)
	dueMs := e.WallClock().Ms() + enginetest.MonthMs/2
	for seq := uint64(1); seq <= 20; seq++ {
		m := enginetest.OnceMessage(fmt.Sprint(seq), 50<<10, uint32(dueMs-e.WallClock().Ms()))
		m.DueMs = dueMs
		p.WantOnce(topic, m, protocol.OnceStored, seq)
	}
	p.CancelWhenReadable(e, topic, "1", nil)
	await.True(t, "the first messages move to the timer store", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		return enginetest.TimerStored(t, e, "t") > 2
	})
	p.CancelWhenReadable(e, topic, "2", nil)
	var traced protocol.TraceResult
	p.DecodeAnswer(p.Post((&protocol.Trace{TopicID: uint32(topic), Sequence: 1, Cause: true}).AppendFrame(nil)), &traced)
	if traced.Cause != protocol.TraceCancelled || traced.StoredAtMs+uint64(traced.DelayMs) != dueMs {
		t.Errorf("got %+v, want a cancelled message that was due at %d", traced, dueMs)
	}
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	// Retention would remove the finished messages, and with them the marks that the last trace needs.
	p.WantResponse(p.Post(enginetest.SettingsFrame("t", `{"retention_bytes":0}`)), nil)
	enginetest.MustClose(t, e)

	setTrueTime(t, &o, 16*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	r = enginetest.NewPeer(t, e).Rejoin("g", topic, r.Sub.MemberID)
	for range 18 {
		m := r.Next()
		if err := r.Ack(&m); err != nil || m.Sequence <= 2 {
			t.Fatalf("message %d: %v", m.Sequence, err)
		}
	}
	if got := enginetest.NewPeer(t, e).TraceState(topic, 2); got != protocol.TraceCancelled {
		t.Errorf("message 2 is %v", got)
	}
}

func TestPubOnce_CompactionKeepsIDsAndItsSurvivorsCanBeCancelled(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	await.True(t, "the topic is compacted", func() bool {
		_, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", `{"compact":true}`)))
		return err == nil
	})
	p.WantResponse(p.PostOnce(topic, enginetest.OnceMessage("delayed", 1, 1000)), protocol.CodeInvalidTopic)
	p.WantOnce(topic, enginetest.OnceMessage("replaced", 1, 0), protocol.OnceStored, 1)
	p.WantOnce(topic, enginetest.OnceMessage("survivor", 1, 0), protocol.OnceStored, 2)
	await.True(t, "the first message is compacted", func() bool {
		req := p.Send(protocol.Pub{TopicID: topic, Key: []byte("other"), Value: make([]byte, 50<<10)})
		enginetest.Flush(p.Ingress)
		p.WantResponse(req, nil)
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		var traced protocol.TraceResult
		trace := protocol.Trace{TopicID: uint32(topic), Sequence: 1, Cause: true}
		b, err := p.Client.Answer(t, p.Post(trace.AppendFrame(nil)))
		return err == nil && traced.Decode(b) == nil && traced.Cause == protocol.TraceCompacted
	})
	p.WantOnce(topic, enginetest.OnceMessage("replaced", 1, 0), protocol.OnceDuplicate, 1)
	p.CancelWhenReadable(e, topic, "replaced", protocol.CodeUnknownMessage)
	p.CancelWhenReadable(e, topic, "survivor", nil)
	if m := enginetest.NewPeer(t, e).Subscribe("g", topic).Next(); m.Sequence <= 2 {
		t.Errorf("message %d is delivered", m.Sequence)
	}
}

func TestPubOnce_AFullDiskStillReportsDuplicatesAndCancels(t *testing.T) {
	t.Parallel()
	o, f := enginetest.SmallOptions(t.TempDir()), &enginetest.Faults{}
	o.OpenDevice = f.DeviceOpener(t)
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p, a, b := enginetest.NewPeer(t, e), enginetest.OnceMessage("a", 1, 0), enginetest.OnceMessage("b", 1, 0)
	topic, filler := p.Declare("t", 1).TopicID, p.Declare("filler", 1).TopicID
	p.WantOnce(topic, a, protocol.OnceStored, 1)
	f.Set(enginetest.FullDisk)
	await.True(t, "publishes are refused", func() bool {
		shard.Hooks(e.Control().Shards[0]).RequestSweep()
		_, err := p.PublishN(filler, 0, 1)
		return errors.Is(err, protocol.CodeStorageHighWatermark)
	})
	p.WantResponse(p.PostOnce(topic, b), protocol.CodeStorageHighWatermark)
	p.WantOnce(topic, a, protocol.OnceDuplicate, 1)
	p.WantResponse(p.PostCancel(topic, "a", 0), nil)
	f.Set(nil)
	await.Until(t, "publishing resumes", func() error {
		_, err := p.Client.Answer(t, p.PostOnce(topic, b))
		return retryIfFull(err)
	})
	p.WantOnce(topic, b, protocol.OnceDuplicate, 2)
}

package engine

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func onceMessage(id string, valueBytes int, delayMs uint32) protocol.OnceMessage {
	return onceMessageWithKey([]byte("k"), id, valueBytes, delayMs)
}

func onceMessageWithKey(key []byte, id string, valueBytes int, delayMs uint32) protocol.OnceMessage {
	var b batch.Builder
	b.Add(&batch.Message{
		Key: key, Value: make([]byte, valueBytes),
		Headers: batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, []byte(id)),
	})
	return protocol.OnceMessage{WindowMs: 3_600_000, DelayMs: delayMs, Batch: b.Finish(nil, batch.None)}
}

func (p *peer) postOnce(topic uint16, messages ...protocol.OnceMessage) (req uint64) {
	return p.post((&protocol.PubOnce{TopicID: uint32(topic), Messages: messages}).AppendFrame(nil))
}

func (p *peer) wantOnce(topic uint16, m protocol.OnceMessage, status protocol.OnceStatus, seq uint64) {
	p.t.Helper()
	var res protocol.PubOnceResult
	p.decodeAnswer(p.postOnce(topic, m), &res)
	if want := (protocol.OnceOutcome{Sequence: seq, Status: status}); res.Outcomes[0] != want {
		p.t.Fatalf("the outcome is %+v, want %+v", res.Outcomes[0], want)
	}
}

func (p *peer) wantResponse(req uint64, want error) {
	p.t.Helper()
	if _, err := p.c.answer(p.t, req); !errors.Is(err, want) {
		p.t.Fatalf("got %v, want %v", err, want)
	}
}

func (p *peer) postCancel(topic uint16, id string, seq uint64) (req uint64) {
	return p.post((&protocol.Cancel{TopicID: uint32(topic), ID: []byte(id), Sequence: seq}).AppendFrame(nil))
}

// cancelWhenReadable repeats a CANCEL while its message is being moved out of its segment.
func (p *peer) cancelWhenReadable(e *Engine, topic uint16, id string, want error) {
	p.t.Helper()
	var err error
	await.True(p.t, "the message can be read", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		_, err = p.c.answer(p.t, p.postCancel(topic, id, 0))
		return !errors.Is(err, protocol.CodeBackpressure)
	})
	if !errors.Is(err, want) {
		p.t.Fatalf("cancelling %q: got %v, want %v", id, err, want)
	}
}

func jobStats(t *testing.T, e *Engine) coord.JobStats {
	s, err := e.Stats(t.Context(), coord.Query{})
	if err != nil {
		t.Fatal(err)
	}
	return s.Coord.Jobs
}

func TestPubOnce_RacingRequestsOfTheLargestSizeStoreOnce(t *testing.T) {
	t.Parallel()
	e := mustOpen(t, testOptions(t.TempDir()))
	defer mustClose(t, e)
	p, other := newPeer(t, e), newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	size := 1000 + protocol.MaxPubOnceBytes/protocol.MaxPubOnceCount - len(onceMessage("999", 1000, 0).Batch)
	var messages []protocol.OnceMessage
	for i := range protocol.MaxPubOnceCount {
		messages = append(messages, onceMessage(fmt.Sprint(i), size, 0))
	}
	first := p.postOnce(topic, messages...)
	slices.Reverse(messages)
	var a, b protocol.PubOnceResult
	other.decodeAnswer(other.postOnce(topic, messages...), &b)
	p.decodeAnswer(first, &a)
	slices.Reverse(b.Outcomes)
	for i, o := range a.Outcomes {
		if o.Sequence != b.Outcomes[i].Sequence || o.Status == b.Outcomes[i].Status {
			t.Fatalf("message %d has the outcomes %+v and %+v", i, o, b.Outcomes[i])
		}
	}
	p.wantOnce(topic, onceMessage("next", 1, 0), protocol.OnceStored, protocol.MaxPubOnceCount+1)
}

func TestPubOnce_AnIDOutlivesItsMessageButNotItsTopic(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p, a := newPeer(t, e), onceMessageWithKey(nil, "a", 1, 0) // the id of a keyed message would prevent the growth
	topic := p.declare("t", 1).TopicID
	p.wantOnce(topic, a, protocol.OnceStored, 1)
	redrive := &protocol.PubBatch{TopicID: uint32(topic), Flags: protocol.PubFlagRedriven, Batch: a.Batch}
	if res, err := p.publishBatch(redrive); err != nil || res.Sequence != 2 {
		t.Fatalf("a redrive with a held id: %+v, %v", res, err)
	}
	p.wantResponse(p.postCancel(topic, "a", 2), nil) // the copy does not hold the id
	mustPurge(t, p, "t")
	grow := protocol.Declare{Topic: []byte("t"), Partitions: 3, Flags: protocol.DeclareFlagGrow}
	p.wantResponse(p.post(grow.AppendFrame(nil)), nil)
	mustClose(t, e)

	e = mustOpen(t, o)
	p = newPeer(t, e)
	if got, _ := e.TopicByID(topic); got.Partitions-got.Added != 1 {
		t.Errorf("%d of %d partitions count as added", got.Added, got.Partitions)
	}
	await.True(t, "the purged message's mark is deleted", func() bool { return jobStats(t, e).CancelTableUsage == 0 })
	p.wantResponse(p.postCancel(topic, "a", 0), protocol.CodeUnknownMessage)
	p.wantOnce(topic, a, protocol.OnceDuplicate, 1)
	p.wantOnce(topic, onceMessage("b", 1, 0), protocol.OnceStored, 3)
	p.wantResponse(p.postCancel(topic, "b", 0), nil)
	p.remove("t")
	p.wantOnce(p.declare("t", 1).TopicID, a, protocol.OnceStored, 1)
	await.True(t, "the deleted topic's rows are deleted", func() bool {
		s := jobStats(t, e)
		return s.IDs == 1 && s.CancelTableUsage == 0
	})
}

func TestCancel_ReachesADelayedMessageWhoseSegmentIsGone(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	p.wantResponse(p.post(settingsFrame("t", `{"retention_bytes":1}`)), nil)
	dueMs := e.clock.Ms() + monthMs/2
	for seq := uint64(1); seq <= 20; seq++ {
		m := onceMessage(fmt.Sprint(seq), 50<<10, uint32(dueMs-e.clock.Ms()))
		m.DueMs = dueMs
		p.wantOnce(topic, m, protocol.OnceStored, seq)
	}
	p.cancelWhenReadable(e, topic, "1", nil)
	await.True(t, "the first messages move to the timer store", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		return timerStored(t, e, "t") > 2
	})
	p.cancelWhenReadable(e, topic, "2", nil)
	var traced protocol.TraceResult
	p.decodeAnswer(p.post((&protocol.Trace{TopicID: uint32(topic), Sequence: 1, Cause: true}).AppendFrame(nil)), &traced)
	if traced.Cause != protocol.TraceCancelled || traced.StoredAtMs+uint64(traced.DelayMs) != dueMs {
		t.Errorf("got %+v, want a cancelled message that was due at %d", traced, dueMs)
	}
	r := newPeer(t, e).subscribe("g", topic)
	// Retention would remove the finished messages, and with them the marks that the last trace needs.
	p.wantResponse(p.post(settingsFrame("t", `{"retention_bytes":0}`)), nil)
	mustClose(t, e)

	setTrueTime(t, &o, 16*24*time.Hour)
	e = mustOpen(t, o)
	r = newPeer(t, e).rejoin("g", topic, r.sub.MemberID)
	for range 18 {
		m := r.next()
		if err := r.ack(&m); err != nil || m.Sequence <= 2 {
			t.Fatalf("message %d: %v", m.Sequence, err)
		}
	}
	if got := newPeer(t, e).traceState(topic, 2); got != protocol.TraceCancelled {
		t.Errorf("message 2 is %v", got)
	}
}

func TestPubOnce_CompactionKeepsIDsAndItsSurvivorsCanBeCancelled(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer mustClose(t, e)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	await.True(t, "the topic is compacted", func() bool {
		_, err := p.c.answer(t, p.post(settingsFrame("t", `{"compact":true}`)))
		return err == nil
	})
	p.wantResponse(p.postOnce(topic, onceMessage("delayed", 1, 1000)), protocol.CodeInvalidTopic)
	p.wantOnce(topic, onceMessage("replaced", 1, 0), protocol.OnceStored, 1)
	p.wantOnce(topic, onceMessage("survivor", 1, 0), protocol.OnceStored, 2)
	await.True(t, "the first message is compacted", func() bool {
		req := p.send(protocol.Pub{TopicID: topic, Key: []byte("other"), Value: make([]byte, 50<<10)})
		flush(p.in)
		p.wantResponse(req, nil)
		shard.Hooks(e.shards[0]).RequestSweep()
		var traced protocol.TraceResult
		trace := protocol.Trace{TopicID: uint32(topic), Sequence: 1, Cause: true}
		b, err := p.c.answer(t, p.post(trace.AppendFrame(nil)))
		return err == nil && traced.Decode(b) == nil && traced.Cause == protocol.TraceCompacted
	})
	p.wantOnce(topic, onceMessage("replaced", 1, 0), protocol.OnceDuplicate, 1)
	p.cancelWhenReadable(e, topic, "replaced", protocol.CodeUnknownMessage)
	p.cancelWhenReadable(e, topic, "survivor", nil)
	if m := newPeer(t, e).subscribe("g", topic).next(); m.Sequence <= 2 {
		t.Errorf("message %d is delivered", m.Sequence)
	}
}

func TestPubOnce_AFullDiskStillReportsDuplicatesAndCancels(t *testing.T) {
	t.Parallel()
	o, f := testOptions(t.TempDir()), &faults{}
	o.OpenDevice = f.open(t)
	e := mustOpen(t, o)
	defer mustClose(t, e)
	p, a, b := newPeer(t, e), onceMessage("a", 1, 0), onceMessage("b", 1, 0)
	topic, filler := p.declare("t", 1).TopicID, p.declare("filler", 1).TopicID
	p.wantOnce(topic, a, protocol.OnceStored, 1)
	f.set(fullDisk)
	await.True(t, "publishes are refused", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		_, err := p.publishN(filler, 0, 1)
		return errors.Is(err, protocol.CodeStorageHighWatermark)
	})
	p.wantResponse(p.postOnce(topic, b), protocol.CodeStorageHighWatermark)
	p.wantOnce(topic, a, protocol.OnceDuplicate, 1)
	p.wantResponse(p.postCancel(topic, "a", 0), nil)
	f.set(nil)
	await.Until(t, "publishing resumes", func() error {
		_, err := p.c.answer(t, p.postOnce(topic, b))
		return retryIfFull(err)
	})
	p.wantOnce(topic, b, protocol.OnceDuplicate, 2)
}

package engine

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// purgeBefore purges partition 0 of the topic t, and returns the number of removed messages and the new start.
func (p *peer) purgeBefore(before uint64) (messages, start uint64) {
	p.t.Helper()
	var result protocol.BoundedPurgeResult
	p.decodeAnswer(p.post((&protocol.Declare{
		Topic: []byte("t"), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Before: before}},
	}).AppendFrame(nil)), &result)
	return result.Messages, result.Starts[0].Before
}

// wantSequences requires the next deliveries to be a range, in any order: parcels are read later than segments.
func wantSequences(t *testing.T, r *reader, first, last uint64) {
	t.Helper()
	seen := map[uint64]bool{}
	for range last - first + 1 {
		m := r.next()
		if m.Sequence < first || m.Sequence > last || seen[m.Sequence] {
			t.Fatalf("got sequence %d after %v, want each of %d to %d", m.Sequence, seen, first, last)
		}
		seen[m.Sequence] = true
	}
}

func TestEngine_PurgeCutsABatchUnlessItIsDelayed(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	delayed := testBatch(topic, 11, 10)
	delayed.Flags, delayed.DelayMs = protocol.PubFlagDelay, monthMs
	for _, m := range []*protocol.PubBatch{testBatch(topic, 1, 10), delayed} {
		if _, err := p.publishBatch(m); err != nil {
			t.Fatal(err)
		}
	}
	if messages, start := p.purgeBefore(5); messages != 4 || start != 5 {
		t.Fatalf("a purge before 5 removed %d messages, up to %d", messages, start)
	}
	wantSequences(t, newPeer(t, e).subscribe("early", topic), 5, 10)
	if messages, start := p.purgeBefore(15); messages != 6 || start != 11 {
		t.Fatalf("a purge before 15 removed %d messages, up to %d", messages, start)
	}
	mustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = mustOpen(t, o)
	wantSequences(t, newPeer(t, e).subscribe("late", topic), 11, 20)
}

func TestEngine_PurgeRemovesOnlyTheParcelsBelowItsBound(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	if _, err := p.c.answer(t, p.post(settingsFrame("t", `{"retention_bytes":1}`))); err != nil {
		t.Fatal(err)
	}
	for range 40 {
		req := p.send(delayedPub(topic, string(make([]byte, 50<<10)), monthMs))
		flush(p.in)
		if _, err := p.result(req); err != nil {
			t.Fatal(err)
		}
	}
	await.True(t, "the messages are copied", func() bool {
		return timerStored(t, e, "t") >= 30
	})
	if _, err := p.c.answer(t, p.post(settingsFrame("t", `{}`))); err != nil {
		t.Fatal(err)
	}
	removed, _ := p.purgeBefore(13)
	if removed > 12 || removed < 7 { // a parcel has up to six
		t.Fatalf("a purge before 13 removed %d messages", removed)
	}
	mustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = mustOpen(t, o)
	wantSequences(t, newPeer(t, e).subscribe("g", topic), removed+1, 40)
}

package engine_test

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

// wantSequences requires the next deliveries to be a range, in any order: parcels are read later than segments.
func wantSequences(t *testing.T, r *enginetest.Reader, first, last uint64) {
	t.Helper()
	seen := map[uint64]bool{}
	for range last - first + 1 {
		m := r.Next()
		if m.Sequence < first || m.Sequence > last || seen[m.Sequence] {
			t.Fatalf("got sequence %d after %v, want each of %d to %d", m.Sequence, seen, first, last)
		}
		seen[m.Sequence] = true
	}
}

func TestEngine_PurgeCutsABatchUnlessItIsDelayed(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	delayed := testBatch(topic, 11, 10)
	delayed.Flags, delayed.DelayMs = protocol.PubFlagDelay, enginetest.MonthMs
	for _, m := range []*protocol.PubBatch{testBatch(topic, 1, 10), delayed} {
		if _, err := p.PublishBatch(m); err != nil {
			t.Fatal(err)
		}
	}
	if messages, start := p.PurgeBefore(5); messages != 4 || start != 5 {
		t.Fatalf("a purge before 5 removed %d messages, up to %d", messages, start)
	}
	wantSequences(t, enginetest.NewPeer(t, e).Subscribe("early", topic), 5, 10)
	if messages, start := p.PurgeBefore(15); messages != 6 || start != 11 {
		t.Fatalf("a purge before 15 removed %d messages, up to %d", messages, start)
	}
	enginetest.MustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	wantSequences(t, enginetest.NewPeer(t, e).Subscribe("late", topic), 11, 20)
}

func TestEngine_PurgeRemovesOnlyTheParcelsBelowItsBound(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := enginetest.MustOpen(t, o)
	defer func() { enginetest.MustClose(t, e) }()
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	fillTimerStore(t, e, p, topic)
	if _, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", `{}`))); err != nil {
		t.Fatal(err)
	}
	removed, _ := p.PurgeBefore(13)
	if removed > 12 || removed < 7 { // a parcel has up to six
		t.Fatalf("a purge before 13 removed %d messages", removed)
	}
	enginetest.MustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = enginetest.MustOpen(t, o)
	wantSequences(t, enginetest.NewPeer(t, e).Subscribe("g", topic), removed+1, 40)
}

package engine_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
)

// The journal is moved away after several starts, as docs/operating/repair.md describes. Every later start serves
// what is in the files, groups resume where they were, and no sequence is assigned twice.
func TestEngine_ContinuesWithoutItsJournal(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		shards int
		gone   []string
	}{
		"one shard":                {1, []string{"journal"}},
		"the first of two shards":  {2, []string{"journal"}},
		"the second of two shards": {2, []string{"shard-1/journal"}},
		"both shards":              {2, []string{"journal", "shard-1/journal"}},
	} {
		t.Run(name, func(t *testing.T) {
			o := enginetest.SmallOptions(t.TempDir())
			o.Shards = c.shards
			e := enginetest.MustOpen(t, o)
			p := enginetest.NewPeer(t, e)
			topic := p.Declare("orders", 1).TopicID
			p.PublishOne(topic, 9, 1)
			p.PublishOne(topic, 9, 2)
			p.PublishOne(topic, 9, 3)
			r := p.Subscribe("billing", topic)
			m := r.Next()
			if err := r.Ack(&m); err != nil {
				t.Fatal(err)
			}
			m = r.Next()
			if err := r.Reject(&m); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				enginetest.MustClose(t, e)
				e = enginetest.MustOpen(t, o)
			}
			epoch := e.View().Epoch
			enginetest.MustClose(t, e)
			for _, dir := range c.gone {
				enginetest.RemoveAll(t, filepath.Join(o.DataDir, dir))
			}

			for i := range uint64(3) {
				e = enginetest.MustOpen(t, o)
				if ok, state := e.Healthy(); !ok || state != "serving" {
					t.Fatalf("start %d: %q", i, state)
				}
				if got := e.View().Epoch; got <= epoch {
					t.Errorf("start %d has epoch %d, the one before had %d", i, got, epoch)
				}
				epoch = e.View().Epoch
				p = enginetest.NewPeer(t, e)
				if d := p.Declare("orders", 1); d.TopicID != topic {
					t.Errorf("start %d: the topic's id was %d and is %d", i, topic, d.TopicID)
				}
				if letters, err := p.Lookup("$dlq.billing"); err != nil {
					t.Errorf("start %d: the dead-letter topic: %v", i, err)
				} else if m := enginetest.NewPeer(t, e).Subscribe("letters"+string(rune('a'+i)), letters.TopicID).Next(); m.Sequence != 1 {
					t.Errorf("start %d: the letter has sequence %d", i, m.Sequence)
				}
				p.Declare("new"+string(rune('a'+i)), 1)
				publishTo(t, e, topic, 0, 4+i)
				r = enginetest.NewPeer(t, e).Rejoin("billing", topic, r.Sub.MemberID)
				if m := r.Next(); m.Sequence != 3+i || m.Attempt != 1 {
					t.Errorf("start %d: the group goes on with message %d, attempt %d", i, m.Sequence, m.Attempt)
				} else if err := r.Ack(&m); err != nil {
					t.Error(err)
				}
				s, err := e.Stats(context.Background(), coord.Everything)
				if err != nil {
					t.Fatal(err)
				}
				for _, g := range s.Coord.Groups {
					if g.Name == "billing" && (g.Acknowledged != 2+i || g.Dropped != 1) {
						t.Errorf("start %d: %+v", i, g)
					}
				}
				enginetest.MustClose(t, e)
			}
		})
	}
}

// publishFiveAckThree publishes five messages, of which a group acknowledges three. It returns the topic and the
// group's member.
func publishFiveAckThree(t *testing.T, e *engine.Engine) (topic uint16, r *enginetest.Reader) {
	t.Helper()
	p := enginetest.NewPeer(t, e)
	topic = p.Declare("orders", 1).TopicID
	if _, err := p.PublishN(topic, 0, 5); err != nil {
		t.Fatal(err)
	}
	r = p.Subscribe("billing", topic)
	for range 3 {
		m := r.Next()
		if err := r.Ack(&m); err != nil {
			t.Fatal(err)
		}
	}
	return topic, r
}

// Messages that a group has acknowledged are lost, as when a journal is moved away after a crash. Their sequences are
// assigned again, and the group gets the new messages.
func TestEngine_CursorBeyondPartitionEndIsRewound(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	topic, r := publishFiveAckThree(t, e)
	m := r.Next()
	if err := r.Reject(&m); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, e)
	enginetest.RemoveAll(t, filepath.Join(o.DataDir, "journal"), filepath.Join(o.DataDir, "topics", "1"))

	for i := range uint64(2) {
		e = enginetest.MustOpen(t, o)
		publishTo(t, e, topic, 0, 1+i)
		r = enginetest.NewPeer(t, e).Rejoin("billing", topic, r.Sub.MemberID)
		m := r.Next()
		if m.Sequence != 1+i || string(m.Value) != "value" {
			t.Errorf("start %d: got message %d, %.20q", i, m.Sequence, m.Value)
		}
		if err := r.Ack(&m); err != nil {
			t.Error(err)
		}
		enginetest.MustClose(t, e)
	}
}

// A cursor is not rewound for unreadable files: once they are restored, the group resumes where it was.
func TestEngine_CursorOfADamagedPartitionStays(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	topic, r := publishFiveAckThree(t, e)
	enginetest.MustClose(t, e)
	dir, good := filepath.Join(o.DataDir, "topics", "1", "0"), t.TempDir()
	enginetest.CopyTree(t, dir, good)
	segment := filepath.Join(dir, "00000000000000000001.mqs")
	b, err := os.ReadFile(segment)
	if err != nil {
		t.Fatal(err)
	}
	b[4096+60] ^= 1 // in the first record
	if err := os.WriteFile(segment, b, 0o644); err != nil {
		t.Fatal(err)
	}
	enginetest.RemoveAll(t, filepath.Join(o.DataDir, "journal"), filepath.Join(dir, "checkpoint.mqc"))
	for range 2 {
		e = enginetest.MustOpen(t, o)
		publishRefused(t, e, topic, 0)
		enginetest.MustClose(t, e)
	}

	enginetest.RemoveAll(t, filepath.Join(o.DataDir, "journal"), dir)
	enginetest.CopyTree(t, good, dir)
	e = enginetest.MustOpen(t, o)
	r = enginetest.NewPeer(t, e).Rejoin("billing", topic, r.Sub.MemberID)
	m := r.Next()
	wantValue(t, &m, 4)
	enginetest.MustClose(t, e)
}

// TestEngine_RestoredMetadataOfALaterEpochIsServed moves the journal away while the metadata is quarantined, and puts
// that back later: it knows of starts that nothing else has noted.
func TestEngine_RestoredMetadataOfALaterEpochIsServed(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	topic := enginetest.NewPeer(t, e).Declare("orders", 1).TopicID
	publishTo(t, e, topic, 0, 1)
	for range 5 {
		enginetest.MustClose(t, e)
		e = enginetest.MustOpen(t, o)
	}
	enginetest.MustClose(t, e)
	dir, good := filepath.Join(o.DataDir, "metadata"), t.TempDir()
	enginetest.CopyTree(t, dir, good)
	log := filepath.Join(dir, "mmml-00000000000000000001.log")
	b, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	b[4096+60] ^= 1
	if err := os.WriteFile(log, b, 0o644); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if i == 1 {
			enginetest.RemoveAll(t, filepath.Join(o.DataDir, "journal"))
		}
		e = enginetest.MustOpen(t, o)
		if ok, state := e.Healthy(); ok {
			t.Fatalf("start %d: %q", i, state)
		}
		enginetest.MustClose(t, e)
	}
	enginetest.CopyTree(t, good, dir)
	for i := range uint64(3) {
		e = enginetest.MustOpen(t, o)
		enginetest.NewPeer(t, e).Declare("new"+string(rune('a'+i)), 1)
		publishTo(t, e, topic, 0, 2+i)
		if ok, state := e.Healthy(); !ok || state != "serving" {
			t.Fatalf("start %d with the metadata back: %q", i, state)
		}
		enginetest.MustClose(t, e)
	}
}

// A shard's directory can be a mount point. Without its device the broker must not start an empty shard there: what was
// published would be gone when the device is mounted again.
func TestEngine_RefusesAShardThatIsNotMounted(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 2
	e := enginetest.MustOpen(t, o)
	topic, _ := publishFiveAckThree(t, e)
	enginetest.MustClose(t, e)
	dir := filepath.Join(o.DataDir, "shard-1")
	enginetest.RemoveAll(t, dir)
	for range 2 {
		if e, err := engine.Open(o); err == nil {
			_ = e.Close(t.Context())
			t.Fatal("it starts without the shard")
		} else if !strings.Contains(err.Error(), dir+" is empty") {
			t.Fatal(err)
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "lost"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	e = enginetest.MustOpen(t, o)
	publishTo(t, e, topic, 0, 0)
	enginetest.MustClose(t, e)
}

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
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// TestEngine_RestoredMetadataIsServedAgain damages the metadata, starts three times in quarantine, puts the files back:
// topics and cursors are there again, and ids go on where they were.
func TestEngine_RestoredMetadataIsServedAgain(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders", 1).TopicID
	if acked, err := p.PublishN(topic, 0, 3); err != nil || acked != 3 {
		t.Fatalf("published %d: %v", acked, err)
	}
	r := p.Subscribe("g", topic)
	m := r.Next()
	if err := r.Ack(&m); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, e)

	dir := filepath.Join(o.DataDir, "metadata")
	good := t.TempDir()
	enginetest.CopyTree(t, dir, good)
	logs, err := filepath.Glob(filepath.Join(dir, "mmml-*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("metadata logs %v: %v", logs, err)
	}
	b, err := os.ReadFile(logs[0])
	if err != nil {
		t.Fatal(err)
	}
	b[4096+60] ^= 1
	if err := os.WriteFile(logs[0], b, 0o644); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		e = enginetest.MustOpen(t, o)
		ok, state := e.Healthy()
		if ok {
			t.Fatalf("healthy with damaged metadata: %s", state)
		}
		if _, place, _ := strings.Cut(state, "see "); !fileExists(place) {
			t.Errorf("%q names nothing that exists", state)
		}
		if _, err := enginetest.NewPeer(t, e).Lookup("orders"); enginetest.ErrorCode(err) != protocol.CodeMetadataQuarantined {
			t.Fatalf("a lookup is answered %v", err)
		}
		enginetest.MustClose(t, e)
	}

	enginetest.CopyTree(t, good, dir)
	e = enginetest.MustOpen(t, o)
	if ok, state := e.Healthy(); !ok || state != "serving" {
		t.Fatalf("with its metadata back the broker is %q", state)
	}
	p = enginetest.NewPeer(t, e)
	if d := p.Declare("orders", 1); d.TopicID != topic {
		t.Errorf("the topic's id was %d and is %d", topic, d.TopicID)
	}
	if d := p.Declare("new", 1); d.TopicID != topic+1 {
		t.Errorf("the next topic got id %d", d.TopicID)
	}
	s, err := e.Stats(context.Background(), coord.Everything)
	if err != nil {
		t.Fatal(err)
	}
	if g := s.Coord.Groups; len(g) != 1 || g[0].Name != "g" || g[0].Acknowledged != 1 || g[0].Lag != 2 {
		t.Errorf("groups: %+v", g)
	}
	enginetest.MustClose(t, e)
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// What a running broker finds wrong with its metadata has no report yet, and nothing that doesn't exist may be named.
func TestEngine_MetadataQuarantinedSinceTheStartSaysWhy(t *testing.T) {
	partition := wal.QuarantineReport{Stream: wal.StreamID{Kind: wal.Messages, Topic: 1}, Report: "elsewhere"}
	state := engine.MetadataQuarantineText("mutation 4 is odd", []wal.QuarantineReport{partition})
	if !strings.Contains(state, "mutation 4 is odd") || strings.Contains(state, "see ") || strings.Contains(state, "elsewhere") {
		t.Errorf("%q", state)
	}
}

// TestEngine_MetadataOlderThanTheDataIsRefused takes the metadata away from a data directory, or puts an older state
// there, and hides that from the checkpoint table: neither a topic's nor a group's id may be given out a second time.
func TestEngine_MetadataOlderThanTheDataIsRefused(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	metadata, topics, ledger := filepath.Join(o.DataDir, "metadata"), filepath.Join(o.DataDir, "topics"), filepath.Join(o.DataDir, "ledger")
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	first := p.Declare("first", 1).TopicID
	if _, err := p.PublishN(first, 0, 1); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, e)
	older := t.TempDir()
	enginetest.CopyTree(t, metadata, older)
	e = enginetest.MustOpen(t, o)
	p = enginetest.NewPeer(t, e)
	second := p.Declare("second", 1).TopicID
	if _, err := p.PublishN(second, 0, 1); err != nil {
		t.Fatal(err)
	}
	r := p.Subscribe("g", first)
	m := r.Next()
	if err := r.Ack(&m); err != nil {
		t.Fatal(err)
	}
	enginetest.MustClose(t, e)
	whole := t.TempDir()
	enginetest.CopyTree(t, o.DataDir, whole)

	for name, c := range map[string]struct {
		change func()
		want   string
	}{
		"no metadata":       {func() { enginetest.RemoveAll(t, metadata) }, "topic id 2"},
		"older metadata":    {func() { enginetest.RemoveAll(t, metadata); enginetest.CopyTree(t, older, metadata) }, "topic id 2"},
		"only cursors know": {func() { enginetest.RemoveAll(t, metadata, topics); enginetest.CopyTree(t, older, metadata) }, "group 1"},
		"nothing newer is left": {func() {
			enginetest.RemoveAll(t, metadata, ledger, filepath.Join(topics, "2"))
			enginetest.CopyTree(t, older, metadata)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.RemoveAll(t, o.DataDir)
			enginetest.CopyTree(t, whole, o.DataDir)
			enginetest.RemoveAll(t, filepath.Join(o.DataDir, "journal"))
			c.change()
			e, err := engine.Open(o)
			switch {
			case err == nil:
				enginetest.MustClose(t, e)
				if c.want != "" {
					t.Error("the broker serves")
				}
			case c.want == "" || !strings.Contains(err.Error(), c.want):
				t.Errorf("refused with %v, want %q", err, c.want)
			}
		})
	}
}

// TestEngine_ReportKeepsAPartitionQuarantined has a report beside the files of a partition, as a read leaves it that
// finds damage: the partition refuses publishes start after start until the report is removed.
func TestEngine_ReportKeepsAPartitionQuarantined(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	topic := enginetest.NewPeer(t, e).Declare("t", 2).TopicID
	for partition := range uint16(2) {
		publishTo(t, e, topic, partition, 1)
	}
	enginetest.MustClose(t, e)
	report := filepath.Join(o.DataDir, "topics", "1", "0", "quarantine-1700000000000.json")
	if err := os.WriteFile(report, []byte(`{"cause": "bad block"}`), 0o644); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		e = enginetest.MustOpen(t, o)
		publishRefused(t, e, topic, 0)
		publishTo(t, e, topic, 1, 0)
		for range 4 { // whoever leaves the choice to the broker needn't know
			publishTo(t, e, topic, protocol.AnyPartition, 0)
		}
		if ok, state := e.Healthy(); !ok || !strings.Contains(state, "1 quarantined") {
			t.Errorf("state %q", state)
		}
		enginetest.MustClose(t, e)
	}
	enginetest.RemoveAll(t, report)
	e = enginetest.MustOpen(t, o)
	publishTo(t, e, topic, 0, 2)
	enginetest.MustClose(t, e)
}

// publish sends one message to a partition and waits for the response.
func publish(t *testing.T, e *engine.Engine, topic, partition uint16) (protocol.PubResult, error) {
	t.Helper()
	p := enginetest.NewPeer(t, e)
	req := p.Send(protocol.Pub{TopicID: topic, Partition: partition, Value: []byte("value")})
	enginetest.Flush(p.Ingress)
	return p.Result(req)
}

// publishTo publishes a message that must get the sequence want; 0 stands for any.
func publishTo(t *testing.T, e *engine.Engine, topic, partition uint16, want uint64) {
	t.Helper()
	res, err := publish(t, e, topic, partition)
	if err != nil || (want != 0 && res.Sequence != want) {
		t.Fatalf("publish to partition %d: sequence %d, want %d: %v", partition, res.Sequence, want, err)
	}
}

func publishRefused(t *testing.T, e *engine.Engine, topic, partition uint16) {
	t.Helper()
	if _, err := publish(t, e, topic, partition); err == nil || !strings.Contains(err.Error(), "quarantined") {
		t.Fatalf("publish to the quarantined partition %d: %v", partition, err)
	}
}

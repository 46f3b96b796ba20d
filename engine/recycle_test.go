package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// declareWithRetry sends a DECLARE until the broker no longer asks for a retry.
func (p *peer) declareWithRetry(d protocol.Declare) (result []byte, err error) {
	p.t.Helper()
	await.True(p.t, "the DECLARE meets no backpressure", func() bool {
		result, err = p.c.answer(p.t, p.post(d.AppendFrame(nil)))
		return !errors.Is(err, protocol.CodeBackpressure)
	})
	return result, err
}

// fillNew creates a topic and publishes its name n times, always as the same producer.
func (p *peer) fillNew(name string, n uint64) uint16 {
	p.t.Helper()
	if _, err := p.declareWithRetry(protocol.Declare{Topic: []byte(name), Partitions: 1}); err != nil {
		p.t.Fatalf("creating %s: %v", name, err)
	}
	id := p.declare(name, 1).TopicID
	for seq := uint64(1); seq <= n; seq++ {
		req := p.send(protocol.Pub{TopicID: id, ProducerID: 7, ProducerSeq: seq, Value: []byte(name)})
		flush(p.in)
		if res, err := p.result(req); err != nil || res.Sequence != seq || res.Flags != 0 {
			p.t.Fatalf("publish %d to %s: %+v, %v", seq, name, res, err)
		}
	}
	return id
}

func TestRecycle_AReusedIDHoldsOnlyItsOwnMessages(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards, o.TopicIDs = 2, 2
	e := mustOpen(t, o)
	p := newPeer(t, e)
	for i := range 4 {
		name := fmt.Sprint("old-", i)
		p.fillNew(name, 5)
		p.remove(name)
	}
	ids := map[string]uint16{"a": p.fillNew("a", 2), "b": p.fillNew("b", 2)}
	if _, err := p.declareWithRetry(protocol.Declare{Topic: []byte("c")}); !errors.Is(err, protocol.CodeQuotaExceeded) {
		t.Errorf("creating a topic while every id is live: %v", err)
	}
	mustClose(t, e)

	for _, lost := range []string{"", "journal/*/*.mmck", "journal/*/dedup.mmdd", "journal/*"} {
		t.Run("without "+lost, func(t *testing.T) {
			copied := o
			copied.DataDir = t.TempDir()
			copyDir(t, o.DataDir, copied.DataDir)
			for _, shard := range []string{"", "shard-1"} {
				if lost == "" {
					break
				}
				paths, _ := filepath.Glob(filepath.Join(copied.DataDir, shard, lost))
				if len(paths) != 1 || os.RemoveAll(paths[0]) != nil {
					t.Fatalf("cannot remove %s: %v", lost, paths)
				}
				os.Remove(filepath.Join(copied.DataDir, shard, "journal")) // if it is empty
			}
			e := mustOpen(t, copied)
			defer mustClose(t, e)
			for name, id := range ids {
				p := newPeer(t, e)
				req := p.send(protocol.Pub{TopicID: id, Value: []byte(name)})
				flush(p.in)
				if res, err := p.result(req); err != nil || res.Sequence != 3 {
					t.Fatalf("publish to %s: %+v, %v", name, res, err)
				}
				r := p.subscribe("g", id)
				for seq := uint64(1); seq <= 3; seq++ {
					if m := r.next(); m.Sequence != seq || string(m.Value) != name {
						t.Fatalf("%s has %q at %d", name, m.Value, m.Sequence)
					}
				}
			}
		})
	}
}

func TestRecycle_WaitsForFinalize(t *testing.T) {
	t.Parallel()
	old := testOptions(t.TempDir())
	old.TopicIDs, old.MaxFeatureLevel = 1, 1
	e := mustOpen(t, old)
	p := newPeer(t, e)
	p.fillNew("old", 3)
	p.remove("old")
	mustClose(t, e)

	upgraded := old
	upgraded.MaxFeatureLevel = 0
	e = mustOpen(t, upgraded)
	p = newPeer(t, e)
	if _, err := p.declareWithRetry(protocol.Declare{Topic: []byte("new")}); err == nil || !strings.Contains(err.Error(), "mortarmq cluster finalize") {
		t.Errorf("before finalize: %v", err)
	}
	if _, err := p.declareWithRetry(protocol.Declare{Flags: protocol.DeclareFlagFinalize}); err != nil {
		t.Fatal(err)
	}
	p.fillNew("new", 1)
	mustClose(t, e)
	if _, err := Open(old); err == nil || !strings.Contains(err.Error(), "supports levels up to 1") {
		t.Errorf("an older binary after finalize: %v", err)
	}
}

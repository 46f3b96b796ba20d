package engine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestRecycle_AReusedIDHoldsOnlyItsOwnMessages(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.TopicIDs = 2, 2
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	for i := range 4 {
		name := fmt.Sprint("old-", i)
		p.FillNew(name, 5)
		p.RemoveTopic(name)
	}
	ids := map[string]uint16{"a": p.FillNew("a", 2), "b": p.FillNew("b", 2)}
	if _, err := p.DeclareWithRetry(protocol.Declare{Topic: []byte("c")}); !errors.Is(err, protocol.CodeQuotaExceeded) {
		t.Errorf("creating a topic while every id is live: %v", err)
	}
	enginetest.MustClose(t, e)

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
			e := enginetest.MustOpen(t, copied)
			defer enginetest.MustClose(t, e)
			for name, id := range ids {
				p := enginetest.NewPeer(t, e)
				req := p.Send(protocol.Pub{TopicID: id, Value: []byte(name)})
				enginetest.Flush(p.Ingress)
				if res, err := p.Result(req); err != nil || res.Sequence != 3 {
					t.Fatalf("publish to %s: %+v, %v", name, res, err)
				}
				r := p.Subscribe("g", id)
				for seq := uint64(1); seq <= 3; seq++ {
					if m := r.Next(); m.Sequence != seq || string(m.Value) != name {
						t.Fatalf("%s has %q at %d", name, m.Value, m.Sequence)
					}
				}
			}
		})
	}
}

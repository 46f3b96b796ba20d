package engine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// topicDirs returns the directories of topics in all shards, those of deletions under way included.
func topicDirs(t testing.TB, o engine.Options) (dirs []string) {
	t.Helper()
	for i := range o.Shards {
		dir := o.DataDir
		if i > 0 {
			dir = filepath.Join(dir, fmt.Sprintf("shard-%d", i))
		}
		list, err := os.ReadDir(filepath.Join(dir, "topics"))
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range list {
			dirs = append(dirs, filepath.Join(dir, "topics", d.Name()))
		}
	}
	return dirs
}

// waitForTopicDirs waits until there are no directories but of the topics given.
func waitForTopicDirs(t testing.TB, o engine.Options, topics ...uint16) {
	t.Helper()
	known := map[string]bool{}
	for _, id := range topics {
		known[fmt.Sprint(id)] = true
	}
	await.Until(t, "the directories of deleted topics are gone", func() error {
		var left []string
		for _, dir := range topicDirs(t, o) {
			if !known[filepath.Base(dir)] {
				left = append(left, dir)
			}
		}
		if len(left) > 0 {
			return fmt.Errorf("%v remain", left)
		}
		return nil
	})
}

// TestEngine_DeletionResumesAfterACrash: the metadata knows that a topic is deleted, the stores die before they have
// moved its files. The next start removes them, in every journal, and finds nothing wrong with them.
func TestEngine_DeletionResumesAfterACrash(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 2
	var f enginetest.Faults
	o.OpenDevice = f.DeviceOpener(t)
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 4).TopicID
	for part := range uint16(4) {
		req := p.Send(protocol.Pub{TopicID: topic, Partition: part, Value: []byte("v")})
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
	}
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.Rename && strings.Contains(op.Path2, ".deleted-") {
			return unix.EIO
		}
		return nil
	})
	p.RemoveTopic("t")
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	_ = e.Close(ctx) // the stores have failed, as they were meant to
	f.Set(nil)

	e = enginetest.MustOpen(t, o)
	if ok, state := e.Healthy(); !ok || state != "serving" {
		t.Errorf("after the crash: %v, %s", ok, state)
	}
	waitForTopicDirs(t, o)
	enginetest.MustClose(t, e)
}

// TestEngine_RefusesPublishesAfterTopicDeletion: they were checked while the topic was there.
func TestEngine_RefusesPublishesAfterTopicDeletion(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 2
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p, other := enginetest.NewPeer(t, e), enginetest.NewPeer(t, e)
	topic := p.Declare("t", 2).TopicID
	var late []uint64
	for part := range uint16(2) {
		late = append(late, p.Send(protocol.Pub{TopicID: topic, Partition: part, ProducerID: 7, ProducerSeq: 1, Value: []byte("late")}))
	}
	other.RemoveTopic("t")
	enginetest.Flush(p.Ingress)
	for _, req := range late {
		if res, err := p.Result(req); !isCode(err, protocol.CodeUnknownTopic) {
			t.Errorf("a publish behind the deletion: %+v, %v", res, err)
		}
	}
	waitForTopicDirs(t, o)
}

func isCode(err error, want protocol.ErrorCode) bool {
	code, ok := protocol.CodeOf(err)
	return ok && code == want
}

// TestEngine_StopsWhateverItsStoresAreDoing stops and starts a broker of three shards in the middle of publishes and
// deletions of topics, whose files are being made, written and moved at that time.
func TestEngine_StopsWhateverItsStoresAreDoing(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards = 3
	o.SegmentMaxBytes = engine.MinSegmentMaxBytes
	const rounds = 5
	for round := range uint64(rounds) {
		e := enginetest.MustOpen(t, o)
		if ok, state := e.Healthy(); !ok || state != "serving" {
			t.Fatalf("start %d: %s", round, state)
		}
		keep := enginetest.NewPeer(t, e).Declare("keep", 5).TopicID
		var wg sync.WaitGroup
		for worker := range uint64(2) {
			rng := rand.New(rand.NewPCG(round, worker))
			wg.Go(func() {
				p := enginetest.NewPeer(t, e)
				for i := range 4 + rng.IntN(4) {
					name := fmt.Sprintf("t-%d-%d-%d", round, worker, i)
					topic := p.Declare(name, 3).TopicID
					var last uint64
					for range 10 + rng.IntN(200) {
						p.Send(protocol.Pub{TopicID: topic, Partition: uint16(rng.IntN(3)), Value: make([]byte, rng.IntN(4000))})
						last = p.Send(protocol.Pub{TopicID: keep, Partition: uint16(rng.IntN(5)), Value: make([]byte, rng.IntN(4000))})
					}
					enginetest.Flush(p.Ingress)
					if rng.IntN(2) == 0 {
						if _, err := p.Result(last); err != nil {
							t.Errorf("publish: %v", err)
						}
					}
					p.RemoveTopic(name)
				}
			})
		}
		wg.Wait()
		enginetest.MustClose(t, e)
	}
	e := enginetest.MustOpen(t, o)
	keep := enginetest.NewPeer(t, e).Declare("keep", 5).TopicID
	waitForTopicDirs(t, o, keep)
	enginetest.MustClose(t, e)
}

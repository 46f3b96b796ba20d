package cluster

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// logWaiter is a log output that closes seen when a line contains what.
type logWaiter struct {
	what string
	once sync.Once
	seen chan struct{}
}

// Write implements io.Writer.
func (s *logWaiter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), s.what) {
		s.once.Do(func() { close(s.seen) })
	}
	return len(line), nil
}

// The files of an engine whose disk hangs must not be opened by another one: its close may not give up.
func TestCloseWithPatience_WaitsForAsLongAsTheDiskHangs(t *testing.T) {
	t.Parallel()
	log := &logWaiter{what: "is waiting for the disk", seen: make(chan struct{})}
	f, o := &enginetest.Faults{}, enginetest.SmallOptions(t.TempDir())
	o.OpenDevice, o.Logger = f.DeviceOpener(t), slog.New(slog.NewTextHandler(log, nil))
	e := enginetest.MustOpen(t, o)
	enginetest.NewPeer(t, e).Declare("t", 1)

	answers := make(chan struct{})
	f.Set(func(op *ring.Op) error {
		if op.Kind == ring.WriteSync || op.Kind == ring.Sync {
			<-answers
		}
		return nil
	})
	closed := make(chan error, 1)
	go func() { closed <- closeAndLogIfSlow(e, time.Millisecond) }()
	select {
	case <-log.seen:
	case <-time.After(await.Limit):
		t.Fatal("nobody says that the disk hangs")
	}
	select {
	case err := <-closed:
		t.Fatalf("the engine was closed while its disk hung: %v", err)
	default:
	}
	close(answers)
	select {
	case err := <-closed:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(await.Limit):
		t.Fatal("the engine doesn't end although its disk has answered")
	}
}

func TestStacksOf_ShowsEachKindOfLoopOnce(t *testing.T) {
	t.Parallel()
	here := loopwatch.Loop{Frame: "cluster.TestStacksOf_ShowsEachKindOfLoopOnce"}
	stacks := loopStackTraces([]loopwatch.Loop{here, {Frame: "a loop that has ended"}, here})
	if strings.Count(stacks, here.Frame) != 1 || strings.Contains(stacks, " | ") {
		t.Errorf("stacks: %s", stacks)
	}
}

// The followers may have committed every round while new publishes wait for the leader's own write. If it handed over
// then, those would fail needlessly.
func TestNode_PublishesThatGatherBehindASlowWriteAreNotSettled(t *testing.T) {
	t.Parallel()
	c, f := newFaultyTrio(t)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 1, 100)
	leader := c.leader()
	n, disk := c.nodes[leader], f[leader]
	e, p := n.Engine(), newNodePeer(t, n)
	const large = 2 * wal.DefaultInlineRoundBytes // the shard goes on while such a round is at the disk
	disk.Held.Store(true)
	defer c.kill(leader)
	defer disk.Held.Store(false)
	disk.Set(func(op *ring.Op) error {
		if op.Kind == ring.WriteSync && len(op.Buf) > large {
			return unix.EIO
		}
		return nil
	})
	_, err := p.publish(numbered(topic, 2, large))
	// On a busy machine the write may have taken so long by now that the node has stepped down.
	steppedDown := func() bool {
		return err != nil || n.servingEngine.Load() != e || e.Control().Shards[0].ReadOnlyRefusal() != nil
	}
	c.eventually("the followers have committed everything", func() bool {
		return e.Control().Shards.AllPublishesCommitted() || steppedDown()
	})
	next := numbered(topic, 3, 100)
	req := p.Client.NextRequest()
	shard.Hooks(e.Control().Shards[0]).ClearSlowDisk()
	p.in.Publish(p.Client, req, &next)
	enginetest.Flush(p.in)
	c.eventually("the publish is taken", func() bool { return e.Control().Shards[0].Stats().QueuedBytes == 0 || steppedDown() })
	for range 5 {
		if e.Control().Shards.AllPublishesCommitted() && !steppedDown() {
			// If an earlier write has stalled meanwhile, the followers commit this round too.
			if _, err := p.Result(req); err != nil {
				t.Fatalf("settled while a publish waits for its round: %v", err)
			}
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

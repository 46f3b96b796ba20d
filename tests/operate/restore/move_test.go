package restore

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// load is an idempotent producer that publishes numbered messages to one topic until it is stopped.
type load struct {
	t       *testing.T
	acked   atomic.Int64
	stopped atomic.Bool
	done    chan error
}

// startLoad keeps a few messages in flight, so that some are on their way whenever a broker is fenced or killed.
func startLoad(t *testing.T, addrs string) *load {
	l := &load{t: t, done: make(chan error, 1)}
	ctx := t.Context()
	p, err := dial(t, addrs).NewProducer(site.Context(t), "orders",
		client.ProducerOptions{DeliveryTimeout: await.Limit})
	check(t, err)
	go func() {
		for n := 0; !l.stopped.Load(); time.Sleep(2 * time.Millisecond) {
			var window [8]*client.Future
			for i := range window {
				window[i] = p.SendAsync(ctx, client.Record{Key: fmt.Append(nil, n%5), Value: fmt.Append(nil, n)})
				n++
			}
			for _, f := range window {
				if _, err := f.Wait(ctx); err != nil {
					l.done <- err
					return
				}
				l.acked.Add(1)
			}
		}
		l.done <- nil
	}()
	return l
}

func (l *load) awaitProgress() {
	l.t.Helper()
	want := l.acked.Load() + 64
	await.Until(l.t, "the producer makes progress", func() error {
		select {
		case err := <-l.done:
			l.t.Fatalf("the producer failed: %v", err)
		default:
		}
		if got := l.acked.Load(); got < want {
			return fmt.Errorf("the producer is stuck after %d messages", got)
		}
		return nil
	})
}

func (l *load) stop() {
	l.t.Helper()
	l.stopped.Store(true)
	check(l.t, <-l.done)
}

// verify checks that the site has each message once, in order per key, and all under one producer id.
func (l *load) verify(s *deployment) {
	l.t.Helper()
	all := readAll(l.t, dial(l.t, s.Addrs()), "orders")
	if int64(len(all)) != l.acked.Load() {
		l.t.Fatalf("%d messages are stored, but %d were acknowledged", len(all), l.acked.Load())
	}
	count := map[string]int{}
	for _, m := range all {
		key, _ := strconv.Atoi(string(m.Key))
		if want := strconv.Itoa(key + 5*count[string(m.Key)]); string(m.Value) != want || m.ProducerID != all[0].ProducerID {
			l.t.Fatalf("got %q of producer %d, want %q of producer %d", m.Value, m.ProducerID, want, all[0].ProducerID)
		}
		count[string(m.Key)]++
	}
}

func TestMove_FromOneNodeToThreeAndBack(t *testing.T) {
	t.Parallel()
	one, three, backup := newStandalone(t).start(), newCluster(t), t.TempDir()
	one.cli("topics create orders --partitions 4")
	st := writeState(one)
	check(t, st.worker.Close(site.Context(t))) // or finish would wait for its session to expire
	producer := startLoad(t, one.Addrs()+","+three.Addrs())
	producer.awaitProgress()

	one.cli("backup %s", backup)
	var first restored
	for node := range harness.ClusterSize {
		first = three.restore(backup, node)
	}
	producer.awaitProgress()
	one.cli("backup %s --final", backup)
	ids := map[string]bool{}
	for node := range harness.ClusterSize {
		last := three.restore(backup, node)
		if ids[last.ClusterID] = true; last.ClusterID == first.ClusterID || last.Kept < 1<<19 || last.Copied == 0 {
			t.Errorf("got %+v after %+v, want another cluster id and only the increment copied", last, first)
		}
	}
	if len(ids) != 1 {
		t.Fatalf("got the cluster ids %v, want one", ids)
	}
	run(t, 0, "dump", "--check", three.Nodes[0].DataDir)
	one.cli("backup check-fence %s", backup)
	three.start(0, 1, 2)
	producer.awaitProgress() // it has left the fenced broker by itself
	one.Stop(0)
	st.verify(three)
	wantText(t, three.log(0)+three.log(1)+three.log(2), "event=cluster.restored")

	// The leader fails and is replaced by an empty node. Then a second node is replaced, so that most copies come from a catch-up.
	leader := three.Leader()
	for _, node := range []int{leader, (leader + 1) % harness.ClusterSize} {
		three.Node(node).Kill()
		producer.awaitProgress()
		check(t, os.RemoveAll(three.Nodes[node].DataDir))
		three.start(node)
	}
	three.Node((leader + 2) % harness.ClusterSize).Kill()
	producer.awaitProgress()
	producer.stop()
	producer.verify(three)
	st.verify(three)
	for node := range harness.ClusterSize {
		if log := three.log(node); strings.Contains(log, "quarantine") {
			t.Errorf("node %d took its data for damaged:\n%s", node, log)
		}
	}

	back, backup := newStandalone(t), t.TempDir()
	three.cli("backup %s --final", backup)
	restore(t, backup, back.Nodes[0].DataDir)
	back.start().Kill() // the second start recovers what the first one has added
	producer.verify(back.start())
	st.verify(back)
	st.finish(back)
	back.Stop(0)
	run(t, 0, "dump", "--check", back.Nodes[0].DataDir)
}

package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// dialWith returns a client of some nodes.
func (r *rig) dialWith(addrs string, opts ...client.Option) *client.Client {
	r.t.Helper()
	return site.Dial(r.t, addrs, append(opts, client.WithBackoff(100*time.Millisecond, time.Second))...)
}

// replicaMetric sums a metric mortarmq_replica_* without labels over some nodes.
func (r *rig) replicaMetric(name string, nodes ...int) (sum float64) {
	r.t.Helper()
	for _, i := range nodes {
		var text bytes.Buffer
		if err := r.Node(i).Fetch("/metrics", &text); err != nil {
			r.t.Fatal(err)
		}
		for line := range strings.Lines(text.String()) {
			if strings.HasPrefix(line, "mortarmq_replica_"+name+" ") {
				sum += number(r.t, line)
			}
		}
	}
	return sum
}

// awaitStored waits until every node knows that the topic has n committed messages.
func (r *rig) awaitStored(topic string, n uint64) {
	r.t.Helper()
	for i := range harness.ClusterSize {
		await.Equal(r.t, fmt.Sprintf("node %d has all messages", i), n, func() uint64 {
			got, _ := r.Node(i).Stored(topic)
			return got
		})
	}
}

func (r *rig) openReader(c *client.Client, opts client.ReaderOptions) (rd *client.Reader) {
	r.t.Helper()
	r.do("open a reader", func(ctx context.Context) (err error) {
		rd, err = c.NewReader(ctx, "t", opts)
		return err
	})
	return rd
}

// expect reads what publish has sent with a prefix.
func (r *rig) expect(rd *client.Reader, prefix string, n int) {
	r.t.Helper()
	r.do("read "+prefix, func(ctx context.Context) error {
		for i := range n {
			m, err := rd.Next(ctx)
			if err != nil {
				return err
			}
			if want := fmt.Sprintf("%s-%d", prefix, i); !bytes.HasPrefix(m.Value, []byte(want)) {
				return fmt.Errorf("sequence %d is %.10q, want %s", m.Sequence, m.Value, want)
			}
		}
		return nil
	})
}

func TestReader_PrefersAFollowerAndFallsBackToTheLeader(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	c, leader := r.client(), r.Leader()
	r.declare(c, "t")
	r.publish(c, "t", "old", 100, 100)
	rd := r.openReader(r.dialWith(r.Nodes[leader].ClientAddr, client.WithReadPreference(client.ReadFollower)),
		client.ReaderOptions{})
	if got := rd.Ranges()[0].Last; got != 100 || rd.Stale() {
		t.Errorf("the reader sees %d of 100 acknowledged messages, stale %v", got, rd.Stale())
	}
	r.expect(rd, "old", 100)
	r.publish(c, "t", "live", 100, 100)
	r.expect(rd, "live", 100)
	used := others(leader)[0]
	if r.replicaMetric("read_bytes_total", used) == 0 {
		used = others(leader)[1]
	}
	if sent := r.replicaMetric("read_bytes_total", used); sent < 200*100 {
		t.Fatalf("the follower sent %v bytes", sent)
	}
	r.Kill(used)
	r.publish(c, "t", "later", 100, 100)
	r.expect(rd, "later", 100)
}

func TestReader_GoesOnFromTheLastNodeAndReturnsToALeader(t *testing.T) {
	t.Parallel()
	for _, last := range []string{"a follower", "a restarted follower", "the leader"} {
		t.Run(last, func(t *testing.T) {
			t.Parallel()
			r := start(t, shortLease(nil))
			c := r.client()
			r.declare(c, "t")
			r.publish(c, "t", "m", 3000, 1000) // more than a reader reads ahead
			r.awaitStored("t", 3000)
			running := r.openReader(c, client.ReaderOptions{})
			left := r.leaveOne(last == "the leader")
			if last == "a restarted follower" {
				r.Stop(left)
				r.Launch(left)
				r.Await(left, "open", func(_ bool, state string) bool {
					return strings.Contains(state, "no leader is known")
				})
			}
			r.expect(running, "m", 3000)

			fresh := r.openReader(r.dialWith(r.Addrs()), client.ReaderOptions{StopAtEnd: true})
			r.expect(fresh, "m", 3000)
			if _, err := fresh.Next(t.Context()); !errors.Is(err, io.EOF) || !fresh.Stale() {
				t.Errorf("at the end: %v, stale %v", err, fresh.Stale())
			}
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			if _, err := c.NewReader(ctx, "missing", client.ReaderOptions{}); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrUnknownTopic) {
				t.Errorf("a node without a leader cannot know that a topic does not exist: %v", err)
			}

			r.Launch(others(left)[0])
			r.publish(c, "t", "resumed", 10, 100)
			r.expect(running, "resumed", 10)
		})
	}
}

// leaveOne kills two nodes and returns the third.
func (r *rig) leaveOne(theLeader bool) int {
	r.t.Helper()
	if theLeader {
		return r.alone()
	}
	left := others(r.Leader())[0]
	for _, i := range others(left) {
		r.Kill(i)
	}
	return left
}

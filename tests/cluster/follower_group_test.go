package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// offloading has a leader keep little in memory and count as busy at once.
var offloading = site.Config{
	"tail_bytes": 1 << 20, "follower_offload_bytes": 1, "shards": 2,
}

// backlogMessages of backlogBytes each are more than a consumer prefetches.
const backlogMessages, backlogBytes = 12_000, 2000

// startWithBacklog returns a cluster whose topic "t" has a backlog that the leader has on disk only, for the most part.
func startWithBacklog(t *testing.T) (r *rig, c *client.Client, leader int) {
	r = start(t, offloading)
	c = r.client()
	r.declare(c, "t")
	r.publish(c, "t", "m", backlogMessages, backlogBytes)
	r.awaitStored("t", backlogMessages)
	leader = r.Leader()
	r.awaitRoute(leader, "/metrics", 200, `mortarmq_shard_pending_bytes{shard="1"} 0`)
	return r, c, leader
}

func (r *rig) join(c *client.Client, group string, opts client.ConsumerOptions) (k *client.Consumer) {
	r.t.Helper()
	r.do("join "+group, func(ctx context.Context) (err error) {
		k, err = c.NewConsumer(ctx, "t", group, opts)
		return err
	})
	return k
}

// acknowledge expects the first attempts of sequences first to last of what publish has sent with the prefix "m".
func acknowledge(t *testing.T, k *client.Consumer, first, last uint64) {
	t.Helper()
	for want := first; want <= last; want++ {
		m := site.Receive(t, k)
		if m.Sequence != want || m.Attempt != 1 || !strings.HasPrefix(string(m.Value[:10]), fmt.Sprintf("m-%d", want-1)) {
			t.Fatalf("got sequence %d, attempt %d, value %.10q in place of sequence %d", m.Sequence, m.Attempt, m.Value, want)
		}
		if want == last && !k.Detached() {
			harness.Check(t, m.AckSync(site.Context(t))) // Close gives outstanding ACKs only 2 s
		} else {
			harness.Check(t, m.Ack())
		}
	}
}

// offloaded returns how many messages were delivered through a follower while read ran.
func (r *rig) offloaded(read func()) float64 {
	r.t.Helper()
	before := r.replicaMetric("offloaded_messages_total", 0, 1, 2)
	read()
	return r.replicaMetric("offloaded_messages_total", 0, 1, 2) - before
}

// untilOffloaded calls read with new group names until it reports that a follower served the group. A leader rightly takes a backlog back from
// a follower that stalls for a second, which happens on a saturated machine.
func untilOffloaded(t *testing.T, prefix string, read func(group string) bool) {
	t.Helper()
	const passes = 6
	for pass := range passes {
		if read(fmt.Sprint(prefix, pass)) {
			return
		}
	}
	t.Fatalf("no follower served any of the %d groups %s*", passes, prefix)
}

func TestBacklog_MovesToAFollowerByItself(t *testing.T) {
	t.Parallel()
	r, c, leader := startWithBacklog(t)
	for name, opts := range map[string]client.ConsumerOptions{"stream": {}, "pull": {Pull: true}, "few-bytes": {CreditBytes: 20 * backlogBytes}} {
		untilOffloaded(t, name, func(group string) bool {
			moved := r.offloaded(func() {
				k := r.join(c, group, opts)
				acknowledge(t, k, 1, backlogMessages)
				r.do("leave", k.Close)
			})
			drained := nothingLeftOf(t.Context(), r.Nodes, "t", group, leader)
			await.True(t, "everything is acknowledged", drained)
			return moved >= backlogMessages/2
		})
	}
	if sent := r.replicaMetric("read_bytes_total", others(leader)...); sent < backlogMessages*backlogBytes {
		t.Errorf("the followers sent %v bytes", sent)
	}

	stays := r.dialWith(r.Addrs(), client.WithReadPreference(client.ReadLeader))
	if moved := r.offloaded(func() { acknowledge(t, r.join(stays, "stays", client.ConsumerOptions{}), 1, backlogMessages) }); moved != 0 {
		t.Errorf("with ReadLeader, %v messages came from a follower", moved)
	}
}

func TestBacklog_ReturnsToTheLeaderWhenItsFollowerFails(t *testing.T) {
	t.Parallel()
	for name, signal := range map[string]syscall.Signal{"dies": syscall.SIGKILL, "hangs": syscall.SIGSTOP} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, c, leader := startWithBacklog(t)
			var k *client.Consumer
			untilOffloaded(t, "g", func(group string) bool {
				if k != nil {
					r.do("leave", k.Close)
				}
				return r.offloaded(func() {
					k = r.join(c, group, client.ConsumerOptions{})
					acknowledge(t, k, 1, 2000)
				}) > 0
			})
			used := others(leader)[0]
			if other := others(leader)[1]; r.replicaMetric("read_bytes_total", other) > r.replicaMetric("read_bytes_total", used) {
				used = other
			}
			if signal == syscall.SIGKILL {
				r.Kill(used)
			} else if err := r.Node(used).Signal(signal); err != nil {
				t.Fatal(err)
			}
			acknowledge(t, k, 2001, backlogMessages)
			r.do("leave", k.Close)
			r.Kill(used)
		})
	}
}

// publishDelayed publishes one message with a delay.
func (r *rig) publishDelayed(c *client.Client, delay time.Duration) {
	r.t.Helper()
	r.do("publish with a delay", func(ctx context.Context) error {
		p, err := c.NewProducer(ctx, "t", client.ProducerOptions{})
		if err == nil {
			_, err = p.Send(ctx, client.Record{Value: []byte("delayed"), Delay: delay})
		}
		return err
	})
}

func TestBacklog_FromAFollowerHoldsDelayedMessagesBack(t *testing.T) {
	t.Parallel()
	r, c, _ := startWithBacklog(t)
	r.publishDelayed(c, time.Hour)
	r.publish(c, "t", "after", 3000, backlogBytes)
	r.awaitStored("t", backlogMessages+1+3000)
	untilOffloaded(t, "g", func(group string) bool {
		return r.offloaded(func() {
			k := r.join(c, group, client.ConsumerOptions{})
			acknowledge(t, k, 1, backlogMessages)
			if m := site.Receive(t, k); m.Sequence != backlogMessages+2 {
				t.Errorf("sequence %d follows the backlog", m.Sequence)
			}
			r.do("leave", k.Close)
		}) > 0
	})
}

func TestTwoNodesGone_ConsumersThatOptInContinueFromTheThird(t *testing.T) {
	t.Parallel()
	for _, last := range []string{"a follower", "the leader"} {
		t.Run(last, func(t *testing.T) {
			t.Parallel()
			const acked, messages = 10, 100
			r := start(t, site.Config{"quorum_timeout_ms": 5000})
			c := r.client()
			r.declare(c, "t")
			r.publish(c, "t", "m", messages, 100)
			r.publishDelayed(c, time.Hour)
			r.publishDelayed(c, 5*time.Second)
			opts := client.ConsumerOptions{ContinueWithoutLeader: true, CreditCount: 4}
			k, plain := r.join(c, "g", opts), r.join(c, "plain", client.ConsumerOptions{CreditCount: 4})
			r.do("declare groups", func(ctx context.Context) error {
				_, err := c.DeclareGroup(ctx, "t", "ordered", client.GroupOptions{Settings: []byte(`{"ordered":true}`)})
				return err
			})
			for range acked {
				r.do("acknowledge", site.Receive(t, k).AckSync)
			}
			r.publish(c, "t", "marker", 1, 100) // every node that has it has the ACKs
			r.awaitStored("t", messages+3)
			left := r.leaveOne(last == "the leader")
			await.True(t, "the consumer is detached", k.Detached)

			// The member goes on after its last ACK, and a new consumer starts at the same place.
			var assigned atomic.Int32
			opts.OnAssign, opts.OnRevoke = func(uint16) { assigned.Add(1) }, func(uint16, bool) { assigned.Add(-1) }
			newcomer := r.join(r.dialWith(r.Addrs()), "g", opts)
			for _, k := range []*client.Consumer{k, newcomer} {
				acknowledge(t, k, acked+1, messages)
				for range 2 {
					m := site.Receive(t, k)
					if m.Sequence == messages+1 || (m.Sequence == messages+2 && time.Since(m.StoredAt()) < 5*time.Second) {
						t.Errorf("delayed message %d came early", m.Sequence)
					}
					if err := m.AckSync(t.Context()); !errors.Is(err, client.ErrReadOnly) {
						t.Errorf("AckSync without a leader: %v", err)
					}
				}
			}
			if err := newcomer.Close(t.Context()); !errors.Is(err, client.ErrConnectionLost) || assigned.Load() != 0 {
				t.Errorf("Close without a leader: %v, with %d partitions", err, assigned.Load())
			}
			if plain.Detached() || r.replicaMetric("detached_consumers_total", left) != 2 {
				t.Error("a consumer that did not opt in continued without a leader")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			if _, err := c.NewConsumer(ctx, "t", "ordered", opts); err == nil || !strings.Contains(err.Error(), "ordered") {
				t.Errorf("an ordered group without a leader: %v", err)
			}

			// Nothing was recorded, so the next leader delivers it all again.
			r.Launch(others(left)[0])
			for again := map[uint64]bool{}; len(again) < messages-acked+2; {
				m := site.Receive(t, k)
				if m.Sequence <= acked || m.Sequence == messages+1 {
					t.Fatalf("sequence %d was delivered", m.Sequence)
				}
				if m.AckSync(t.Context()) == nil {
					again[m.Sequence] = true
				}
			}
			if k.Detached() {
				t.Error("the consumer is still detached")
			}
		})
	}
}

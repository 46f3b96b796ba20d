package cluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// quorumState returns the metric mortarmq_quorum_state, as text; empty where it is not to be had.
func quorumState(d *harness.Daemon) string {
	var b bytes.Buffer
	if d.Fetch("/metrics", &b) != nil {
		return ""
	}
	for line := range strings.Lines(b.String()) {
		if value, ok := strings.CutPrefix(line, "mortarmq_quorum_state "); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// alone kills the followers of a leader, which it returns.
func (r *rig) alone() int {
	r.t.Helper()
	for {
		leader := r.Leader()
		for _, i := range others(leader) {
			r.Kill(i)
		}
		alone := false
		r.Await(leader, "a leader without a majority, or none", func(ok bool, state string) bool {
			alone = strings.Contains(state, "without a majority")
			return alone || (!ok && !strings.HasPrefix(state, "leader"))
		})
		if alone {
			return leader
		}
		for _, i := range others(leader) { // another one led by the time that it was killed
			r.Launch(i)
		}
		r.AwaitHealthy()
	}
}

func TestFollowersGone_WritesAreRefusedReadsGoOnAndOneIsEnoughToResume(t *testing.T) {
	t.Parallel()
	r := start(t, shortLease(site.Config{
		"quorum_timeout_ms": 500, "follower_hard_gap_ms": 5000, "delivery_lease_ms": 120_000,
	}))
	// A consumer goes on while a window of ACKs has been refused, so it can read nearly two windows.
	const messages, window = 90, 64
	c := r.client()
	topic := r.declare(c, "t")
	r.publish(c, "t", "m", messages, 100)
	var k *client.Consumer
	r.do("join", func(ctx context.Context) (err error) {
		k, err = c.NewConsumer(ctx, "t", "g", client.ConsumerOptions{CreditCount: window, Concurrency: 1})
		return err
	})
	// The broker may send what the window allows; all the rest comes while nothing can be committed.
	first := site.Receive(t, k)
	leader := r.alone()
	// Health follows the lease's clock, so it changes a moment earlier. A publish in between could commit later.
	await.True(t, "the leader stops writing", func() bool {
		log := r.Node(leader).Log()
		return strings.LastIndex(log, "cluster.quorum_lost") > strings.LastIndex(log, "cluster.quorum_recovered")
	})

	conn := r.conn(leader)
	for _, want := range []protocol.ErrorCode{protocol.CodeReadOnlyDegraded, protocol.CodeInSyncReplicasNotEnough} {
		r.Await(leader, "refusing with "+want.Name(), func(ok bool, state string) bool {
			if ok {
				t.Fatalf("the leader is alone and says %s", state)
			}
			code, err := answer(conn, topic, "refused")
			if err != nil || code == 0 {
				t.Fatalf("a publish to a leader that is alone got %v, %v", code, err)
			}
			return code == want
		})
	}
	if state := quorumState(r.Node(leader)); state != "2" {
		t.Errorf("mortarmq_quorum_state is %q", state)
	}
	if err := first.Ack(); err != nil {
		t.Error(err)
	}
	for want := first.Sequence + 1; want <= messages; want++ {
		m := site.Receive(t, k)
		if err := m.Ack(); err != nil || m.Sequence != want {
			t.Fatalf("sequence %d came in place of %d (%v)", m.Sequence, want, err)
		}
	}

	// One of them is a majority with the leader. Which of the two leads then doesn't matter; only under a new one messages come again
	// whose ACKs were refused.
	epoch := func(node int) uint64 {
		var told struct {
			LeaderEpoch uint64 `json:"leader_epoch"`
		}
		if err := r.Node(node).FetchJSON("/leader", &told); err != nil {
			t.Fatal(err)
		}
		return told.LeaderEpoch
	}
	before, again := epoch(leader), 0
	back := others(leader)[0]
	r.Launch(back)
	r.Leader(leader, back)
	r.publish(c, "t", "resumed", 10, 100)
	for resumed := 0; resumed < 10; {
		m := site.Receive(t, k)
		if strings.HasPrefix(string(m.Value), "resumed") {
			resumed++
		} else {
			t.Logf("sequence %d came again: %.20q", m.Sequence, m.Value)
			again++
		}
		if err := m.Ack(); err != nil {
			t.Error(err)
		}
	}
	if now := epoch(r.Leader(leader, back)); again > 0 && now == before {
		t.Errorf("%d messages came again under the same leader", again)
	}
	drained := nothingLeftOf(t.Context(), r.Nodes, "t", "g", leader, back)
	await.True(t, "everything is acknowledged", drained)
	if state := quorumState(r.Node(r.Leader(leader, back))); state == "2" {
		t.Errorf("mortarmq_quorum_state is still %s", state)
	}
	r.do("leave", k.Close)
}

// The leader is stopped for longer than its lease: what it finds in its sockets when it goes on is not acknowledged.
func TestStoppedLeader_AcknowledgesNothingAndFollows(t *testing.T) {
	t.Parallel()
	r := start(t, shortLease(nil))
	c := r.client()
	topic := r.declare(c, "t")
	r.publish(c, "t", "before", 50, 100)
	old := r.Leader()
	conn := r.conn(old)
	if err := r.Node(old).Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	r.Leader(others(old)...)
	const late = 20
	var frames []byte
	for range late {
		p := protocol.Pub{TopicID: topic, Value: []byte("late")}
		frames = p.AppendFrame(frames)
	}
	if err := conn.Send(frames); err != nil {
		t.Fatal(err)
	}
	r.publish(c, "t", "meanwhile", 50, 100)
	if err := r.Node(old).Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := conn.Net().SetReadDeadline(time.Now().Add(await.Limit)); err != nil {
		t.Fatal(err)
	}
	for range late {
		f, err := conn.Next()
		if err != nil {
			break // it closes connections as it steps down, which is no acknowledgement
		}
		if f.Err() == nil {
			t.Fatalf("the old leader has answered %v", f.Op)
		}
	}
	r.Await(old, "following", harness.Follows)
	r.do("read", func(ctx context.Context) error {
		found, err := ReadAll(ctx, c, "t", 100)
		for at, value := range found {
			if value == "late" {
				t.Errorf("%v holds a message that the old leader never acknowledged", at)
			}
		}
		if len(found) != 100 {
			t.Errorf("%d messages are stored", len(found))
		}
		return err
	})
}

// A follower that was suspended for longer than connections last is healthy when it has what was published meanwhile, not before:
// whoever restarts the nodes one by one takes the next one down then.
func TestSuspendedFollower_IsHealthyWhenItHasEverything(t *testing.T) {
	t.Parallel()
	// Of 16 MiB in which it takes no part, a leader with little memory keeps less.
	r := start(t, shortLease(site.Config{"memory_bytes": 96 << 20}))
	c := r.client()
	r.declare(c, "t")
	r.publish(c, "t", "before", 50, 100)
	away := r.Node(others(r.Leader())[0])
	if err := away.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	r.publish(c, "t", "meanwhile", 256, 64<<10)
	time.Sleep(4 * time.Second) // the others give the connections up after 3
	if err := away.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	r.do("healthy again", func(ctx context.Context) error {
		for ctx.Err() == nil {
			if ok, _, err := away.Health(); ok && err == nil {
				break
			}
		}
		has, err := away.Stored("t")
		if has != 306 {
			t.Errorf("the node says that it is healthy with %d of 306 messages", has)
		}
		return errors.Join(err, ctx.Err())
	})
}

// A follower that was away while more was written than leaders keep in memory gets it in bulk, counts again, and can lead.
func TestFarBehind_CatchesUpInBulkAndCanLead(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("writes 96 MiB to three disks")
	}
	r := start(t, site.Config{"journal_file_bytes": 16 << 20})
	c := r.client()
	r.declare(c, "t")
	r.publish(c, "t", "before", 10, 100)
	away := others(r.Leader())[0]
	r.Stop(away)
	const messages, bytes = 1536, 64 << 10
	r.publish(c, "t", "missed", messages, bytes)
	r.Launch(away)
	// It counts with what it has until it must give some of that up.
	await.True(t, "the node catches up in bulk", func() bool { return bulkBytes(t, r.Node(away)) > 1<<20 })
	r.Await(away, "following", harness.Follows)
	r.publish(c, "t", "after", 10, 100)
	r.transfer(c, away)
	r.do("read", func(ctx context.Context) error {
		found, err := ReadAll(ctx, c, "t", messages+20)
		if len(found) != messages+20 {
			t.Errorf("%d messages are stored", len(found))
		}
		return err
	})
}

// bulkBytes returns what a node has received in catch-ups, 0 where it doesn't say.
func bulkBytes(t *testing.T, d *harness.Daemon) (n float64) {
	t.Helper()
	var b bytes.Buffer
	if d.Fetch("/metrics", &b) != nil {
		return 0
	}
	for line := range strings.Lines(b.String()) {
		if strings.HasPrefix(line, "mortarmq_peer_received_bytes_total{") && strings.Contains(line, `lane="bulk"`) {
			n += number(t, line)
		}
	}
	return n
}

// A node whose data is gone comes back under its old node_id as a learner, which counts for nothing until it has everything.
func TestWipedNode_LearnsAndThenCounts(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	c := r.client()
	r.declare(c, "t")
	r.publish(c, "t", "before", 400, 1000)
	leader := r.Leader()
	wiped, other := others(leader)[0], others(leader)[1]
	r.Kill(wiped)
	if err := os.RemoveAll(r.Nodes[wiped].DataDir); err != nil {
		t.Fatal(err)
	}
	r.Launch(wiped)
	r.Await(wiped, "following", func(ok bool, state string) bool {
		if ok && !harness.Follows(ok, state) && !harness.Leads(ok, state) {
			t.Errorf("a node without its data is healthy and says %s", state)
		}
		return harness.Follows(ok, state)
	})
	await.True(t, "it logs that it votes again", func() bool {
		return strings.Contains(r.Node(wiped).Log(), "counts as voter")
	})
	// With one of those that had everything gone, it is half of the majority.
	r.Stop(other)
	r.publish(c, "t", "after", 100, 1000)
	r.Stop(r.Leader(leader, wiped))
	r.Launch(other)
	r.publish(c, "t", "last", 10, 100)
	r.do("read", func(ctx context.Context) error {
		found, err := ReadAll(ctx, c, "t", 510)
		if len(found) != 510 {
			t.Errorf("%d messages are stored", len(found))
		}
		return err
	})
}

// Without a handover, no other node could lead before the lease ends. The lease is far longer than a handover takes.
func TestStoppingLeader_HandsOverBeforeItsLeaseEnds(t *testing.T) {
	t.Parallel()
	const lease = 15 * time.Second
	r := start(t, site.Config{"lease_ms": lease.Milliseconds()})
	c := r.client()
	r.declare(c, "t")
	r.publish(c, "t", "before", 20, 100)
	old := r.Leader()
	asked := time.Now() // the lease was renewed a moment ago
	stopped := make(chan error, 1)
	go func() { stopped <- r.Node(old).Stop(harness.DefaultStopTimeout) }()
	r.Leader(others(old)...) // the old one may still be closing its connections
	if took := time.Since(asked); took > lease*4/5 {
		t.Errorf("the handover took %v, with a lease of %v", took, lease)
	}
	harness.Check(t, <-stopped)
	r.Launch(old)
	r.publish(c, "t", "after", 20, 100)
}

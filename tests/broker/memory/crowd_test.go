package memory

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var (
	check     = harness.Check
	plainDial = new(net.Dialer).DialContext
	filler    = bytes.Repeat([]byte("x"), protocol.MaxValueLen)
)

// everyListener returns the options of a site with the broker's own defaults for memory.
func everyListener(nodes int, config site.Config) site.Options {
	config["tail_bytes"], config["journal_file_bytes"], config["shards"] = nil, nil, 1
	return site.Options{Nodes: nodes, Kafka: true, RocketMQ: true, Config: config}
}

// numbered returns a value that begins with its number.
func numbered(number, size int) []byte {
	return append(fmt.Appendf(nil, "%08d", number), filler[8:size]...)
}

// backlogSizes are those of the messages that each slow consumer reads.
var backlogSizes = slices.Concat(slices.Repeat([]int{4_000_000}, 3), slices.Repeat([]int{100_000}, 40), []int{1_000_000})

// slowLink lets each connection read 400 kB/s until it is opened.
type slowLink struct {
	open atomic.Bool
}

type slowConn struct {
	net.Conn
	link *slowLink
}

func (l *slowLink) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := plainDial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return slowConn{c, l}, nil
}

func (c slowConn) Read(p []byte) (int, error) {
	const bytesPerSecond = 400_000
	if c.link.open.Load() {
		return c.Conn.Read(p)
	}
	n, err := c.Conn.Read(p[:min(len(p), bytesPerSecond/10)])
	time.Sleep(time.Duration(n) * time.Second / bytesPerSecond)
	return n, err
}

// A scene is a site under test.
type scene struct {
	*site.Fixture
	t      *testing.T
	ctx    context.Context
	cancel context.CancelFunc
	admin  *client.Client
	meters []*meter // by node
}

func newScene(t *testing.T, f *site.Fixture) *scene {
	f.AwaitFeatures()
	ctx, cancel := context.WithCancel(site.Context(t))
	s := &scene{Fixture: f, t: t, ctx: ctx, cancel: cancel, admin: site.Dial(t, f.Addrs())}
	for _, n := range f.Nodes {
		s.meters = append(s.meters, startMeter(t, n))
	}
	return s
}

// createTopic creates a topic with one partition, and a work queue for each of the groups.
func (s *scene) createTopic(topic string, queues ...string) {
	_, err := s.admin.Declare(s.ctx, topic, client.DeclareOptions{Partitions: 1})
	check(s.t, err)
	for _, group := range queues {
		_, err := s.admin.DeclareGroup(s.ctx, topic, group, client.GroupOptions{Shared: true, Settings: []byte(`{"lease_ms":3600000}`)})
		check(s.t, err)
	}
}

// createGroup creates the group that a listener's consumer needs to read a topic from its start.
func (s *scene) createGroup(l listener, topic string, number int) (group string) {
	group = fmt.Sprint(topic, "-", l.name, "-", number)
	if l.usesQueue {
		s.createTopic(topic, group)
	}
	return group
}

// user returns the listener's numbered user. Those of a cluster are spread over its nodes.
func (s *scene) user(l listener, number int, dial dialFunc) user {
	return l.newUser(s.Nodes[number%len(s.Nodes)], dial)
}

// readBacklog expects every message of the given sizes. Their first deliveries are in order, except in a work queue.
func (s *scene) readBacklog(l listener, u user, topic, group string, sizes []int) {
	seen := map[int]bool{}
	err := u.consume(s.ctx, topic, group, func(value []byte) bool {
		number, _ := strconv.Atoi(string(value[:8]))
		if (number > len(seen) && !l.usesQueue) || len(value) != sizes[number] {
			s.t.Errorf("%s got message %d with %d bytes, want message %d", group, number, len(value), len(seen))
			return false
		}
		seen[number] = true
		return len(seen) < len(sizes)
	})
	if err != nil {
		var state strings.Builder
		_ = s.Node(s.leader()).Fetch("/stats?group="+group, &state)
		s.t.Errorf("%s, after %d messages: %v\n%s", group, len(seen), err, &state)
	}
}

// passMessage publishes one message to a new topic and reads it, both through the listener.
func (s *scene) passMessage(l listener, topic string, size int) {
	s.createTopic(topic)
	group, u, began := s.createGroup(l, topic, 0), s.user(l, 1, plainDial), time.Now()
	if err := u.publish(s.ctx, topic, numbered(0, size)); err != nil {
		s.t.Errorf("%s: %v", topic, err)
		return
	}
	s.readBacklog(l, u, topic, group, []int{size})
	s.t.Logf("%s took %v", topic, time.Since(began).Round(time.Millisecond))
}

// runCrowds runs the given numbers of slow consumers and bulk producers on each listener. The consumers stay slow until
// the producers have finished, and each listener has served a quiet client. Its largest message passes too.
func (s *scene) runCrowds(consumers, producers int) {
	var slow slowLink
	var reading, writing sync.WaitGroup
	defer func() {
		slow.open.Store(true)
		defer time.AfterFunc(await.Limit, s.cancel).Stop()
		reading.Wait()
	}()
	s.createTopic("bulk")
	for _, l := range listeners {
		topic := "backlog-" + l.name
		s.createTopic(topic)
		for i, size := range backlogSizes {
			check(s.t, s.user(listeners[0], 0, plainDial).publish(s.ctx, topic, numbered(i, size)))
		}
	}
	for i := range consumers {
		for _, l := range listeners {
			topic := "backlog-" + l.name
			group := s.createGroup(l, topic, i)
			reading.Go(func() { s.readBacklog(l, s.user(l, i, slow.dial), topic, group, backlogSizes) })
		}
	}
	for i := range producers {
		values := slices.Repeat([][]byte{filler[:10_000]}, 100)
		if i%2 == 0 {
			values = [][]byte{filler[:4_000_000]}
		}
		for _, l := range listeners {
			writing.Go(func() {
				if err := s.user(l, i/2, plainDial).publish(s.ctx, "bulk", values...); err != nil {
					s.t.Errorf("%s producer %d: %v", l.name, i, err)
				}
			})
		}
	}
	await.True(s.t, "the crowds hold memory", func() bool { return s.report(s.leader()).BudgetsUsedBytes > 32<<20 })
	for _, l := range listeners {
		writing.Go(func() { s.passMessage(l, "quiet-"+l.name, 1000) })
		reading.Go(func() { s.passMessage(l, "largest-"+l.name, l.maxValue) })
	}
	writing.Wait()
}

func (s *scene) leader() int {
	if len(s.Nodes) == 1 {
		return 0
	}
	return s.Leader()
}

func (s *scene) report(node int) (m admin.Memory) {
	check(s.t, s.Node(node).FetchJSON("/api/v1/memory", &m))
	return m
}

// expectWithinLimit checks each node's peak, and returns how often clients have had to wait.
func (s *scene) expectWithinLimit(limit int64) (waits uint64) {
	check(s.t, s.Crashed())
	for id := range s.Nodes {
		peak := s.meters[id].sample()
		m, text := s.report(id), new(strings.Builder)
		for _, b := range m.Budgets {
			if waits += b.Waits; b.Waits > 0 {
				fmt.Fprintf(text, " %s %d", b.Name, b.Waits)
			}
		}
		s.t.Logf("node %d: the peak is %v of %d MiB; waits:%s", id, peak, m.LimitBytes>>20, text)
		if m.LimitBytes != limit || m.Warning != "" || peak.resident > limit {
			s.t.Errorf("node %d: the peak is %d bytes, want at most %d: %+v", id, peak.resident, limit, m)
		}
		metrics := s.Metrics(id)
		if n := metrics.Sum("mortarmq_kafka_stalled_total") + metrics.Sum("mortarmq_network_slow_closed_total"); n > 0 {
			s.t.Errorf("node %d has closed %v steady clients", id, n)
		}
	}
	return waits
}

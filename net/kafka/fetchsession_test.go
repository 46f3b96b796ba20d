package kafka

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// sessionConsumer reads one topic in a fetch session. It fails the test if it gets a message out of order.
type sessionConsumer struct {
	*testConn
	// req is the next request, apart from its partitions: those in changed.
	req      *kmsg.FetchRequest
	maxBytes int32
	next     map[int32]int64
	changed  []int32
}

// consume reads some partitions of orders from their start. Its requests wait briefly, and so rely on watches.
func (c *testConn) consume(partitions ...int32) *sessionConsumer {
	s := &sessionConsumer{testConn: c, req: fetchRequest("orders"), maxBytes: 1 << 20, next: map[int32]int64{}}
	s.req.SessionEpoch, s.req.MaxWaitMillis = openingEpoch, 1
	for _, p := range partitions {
		s.seek(p, 0)
	}
	return s
}

func (s *sessionConsumer) useTopicID() *sessionConsumer {
	s.req.Version = firstFetchWithTopicIDs
	s.req.Topics[0].TopicID = ask[*kmsg.MetadataResponse](s.testConn, metadataRequest("orders")).Topics[0].TopicID
	return s
}

func (s *sessionConsumer) seek(partition int32, offset int64) {
	s.next[partition], s.changed = offset, append(s.changed, partition)
}

func (s *sessionConsumer) forget(partitions ...int32) {
	s.req.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: "orders", Partitions: partitions}}
}

func (s *sessionConsumer) request() {
	t := &s.req.Topics[0]
	for _, index := range s.changed {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = index, s.next[index], s.maxBytes
		t.Partitions = append(t.Partitions, p)
	}
	s.send(s.req)
	t.Partitions, s.changed, s.req.ForgottenTopics = nil, nil, nil
}

// response describes each partition by its error, the node to read from, or its number of new messages.
func (s *sessionConsumer) response() string {
	s.t.Helper()
	resp := s.receive(s.req).(*kmsg.FetchResponse)
	s.req.SessionID, s.req.SessionEpoch = resp.SessionID, s.req.SessionEpoch+1
	if resp.SessionID == 0 {
		s.req.SessionEpoch, s.changed = openingEpoch, slices.Sorted(maps.Keys(s.next))
	}
	if resp.ErrorCode != 0 {
		return fmt.Sprint("error", resp.ErrorCode)
	}
	var list []string
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			messages := decode(s.t, p.RecordBatches)
			for _, m := range messages {
				if m.offset != s.next[p.Partition] {
					s.t.Fatalf("partition %d has offset %d in place of %d", p.Partition, m.offset, s.next[p.Partition])
				}
				s.seek(p.Partition, m.offset+1)
			}
			outcome := strconv.Itoa(len(messages))
			if p.ErrorCode != 0 {
				outcome = fmt.Sprint("error", p.ErrorCode)
			} else if p.PreferredReadReplica >= 0 {
				outcome = fmt.Sprint("node", p.PreferredReadReplica)
			}
			list = append(list, fmt.Sprintf("%d:%s", p.Partition, outcome))
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

func (s *sessionConsumer) poll() string {
	s.t.Helper()
	s.request()
	return s.response()
}

// gets requires the next responses.
func (s *sessionConsumer) gets(responses ...string) {
	s.t.Helper()
	for i, want := range responses {
		if got := s.poll(); got != want {
			s.t.Fatalf("response %d is %q, want %q", i, got, want)
		}
	}
}

// waitsFor requires the response to a request that is waiting when an event happens.
func (s *sessionConsumer) waitsFor(b *testBroker, want string, event func()) {
	s.t.Helper()
	before := b.kafka.Stats().FetchSessions.Incremental
	s.req.MaxWaitMillis = 50_000
	s.request()
	s.req.MaxWaitMillis = 1
	await.True(s.t, "the request arrives", func() bool { return b.kafka.Stats().FetchSessions.Incremental > before })
	event()
	if got := s.response(); got != want {
		s.t.Fatalf("the response is %q, want %q", got, want)
	}
}

// storeVisibly is storeIn, and returns when the partition's watches have fired.
func (c *testConn) storeVisibly(partition int32, list ...string) {
	c.t.Helper()
	c.storeIn(partition, list...)
	c.awaitWatches(partition)
}

// awaitWatches reads a partition twice. Its watches fire at the latest in the turn that serves the first read.
func (c *testConn) awaitWatches(partition int32) {
	req := fetchRequest("orders", 0)
	req.Topics[0].Partitions[0].Partition = partition
	c.fetch(req)
	c.fetch(req)
}

func startWithOrders(t *testing.T, partitions int32) (*testBroker, *testConn) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("orders", partitions)
	return b, c
}

func TestFetchSession_ReportsOnlyChanges(t *testing.T) {
	b, producer := startWithOrders(t, 3)
	s := b.dial().consume(0, 1, 2)
	s.gets("0:0 1:0 2:0", "")
	s.waitsFor(b, "1:2", func() { producer.storeIn(1, "a", "b") })
	s.gets("")
	s.seek(1, 0)
	s.gets("1:2")
	s.next[1], s.changed = 0, nil // only the consumer moves its position
	s.gets("1:2", "")

	s.seek(2, 9)
	s.gets("2:error1", "2:error1")
	s.seek(2, 0)
	s.gets("2:0", "")

	s.forget(0)
	producer.storeVisibly(0, "a")
	s.gets("")
	s.seek(0, 0)
	s.gets("0:1", "")

	s.testConn = b.dial()
	s.waitsFor(b, "2:1", func() { producer.storeIn(2, "a") })
	s.forget(0, 1, 2)
	s.gets("")
	if n := b.kafka.Stats().FetchSessions; s.req.SessionID != 0 || n.Opened != 1 || n.Open != 0 || n.Slots != 0 {
		t.Errorf("without partitions, the session is %d: %+v", s.req.SessionID, n)
	}
}

func TestFetchSession_RefusedRequestsLeaveItIntact(t *testing.T) {
	b := startBroker(t, withUsers())
	root, same := b.dial().logIn("root"), b.dial().logIn("consumer")
	root.create("orders", 1)
	s := b.dial().logIn("consumer").consume(0)
	s.gets("0:0", "")
	expect := func(what string, c *testConn, version int16, id, epoch int32, want int16) {
		resp := ask[*kmsg.FetchResponse](c, &kmsg.FetchRequest{Version: version, SessionID: id, SessionEpoch: epoch})
		if resp.ErrorCode != want || resp.SessionID != 0 || len(resp.Topics) > 0 {
			t.Errorf("%s: %+v, want error %d", what, resp, want)
		}
	}
	id := s.req.SessionID
	expect("another id", same, 12, id^1, 2, api.ErrFetchSessionIDNotFound)
	expect("no id", same, 12, 0, 2, api.ErrFetchSessionIDNotFound)
	for _, epoch := range []int32{-2, 1, 3} {
		expect("another epoch", same, 12, id, epoch, api.ErrInvalidFetchSessionEpoch)
	}
	expect("topic ids", same, 13, id, 2, api.ErrFetchSessionTopicIDError)
	expect("another user", root, 12, id, 2, api.ErrFetchSessionIDNotFound)
	expect("another user closes it", root, 12, id, sessionlessEpoch, 0)
	s.waitsFor(b, "0:1", func() {
		expect("two requests at once", same, 12, id, 3, api.ErrInvalidFetchSessionEpoch)
		root.storeIn(0, "a")
	})
	expect("its user closes it", same, 12, id, sessionlessEpoch, 0)
	s.gets("error70", "0:0")

	s.req.Topics[0].Topic = strings.Repeat("x", api.MaxTopicLen+1)
	s.seek(0, 0)
	s.gets("error70", "0:error29")
	if s.req.SessionID != 0 {
		t.Error("a session keeps a name that is too long for a topic")
	}
}

func TestFetchSession_FollowsItsGrants(t *testing.T) {
	b := startBroker(t, withUsers())
	root := b.dial().logIn("root")
	root.create("orders", 1)
	withdrawn := rules(map[string]string{"root": grants["root"], "consumer": `"consume":["other"]`})
	s := b.dial().logIn("consumer").consume(0)
	s.gets("0:0", "")
	b.opts.Access.Update(withdrawn)
	s.gets("0:error29", "0:error29")
	b.opts.Access.Update(rules(grants))
	s.gets("0:0", "")

	s.req.MaxWaitMillis = 50_000
	s.request()
	root.awaitWatches(0) // gives the Fetch time to start waiting
	b.opts.Access.Update(withdrawn)
	root.storeIn(0, "a")
	if got := s.response(); got != "0:error29" && got != "" {
		t.Fatalf("a waiting request got %q after its grant was withdrawn", got)
	}
	s.gets("0:error29")
	b.opts.Access.Update(rules(grants))
	s.gets("0:1")
}

func TestFetchSession_FollowsItsTopic(t *testing.T) {
	b, admin := startWithOrders(t, 1)
	byName, byID := b.dial().consume(0), b.dial().consume(0).useTopicID()
	byName.gets("0:0", "")
	byID.gets("0:0", "")
	byName.seek(1, 0)
	byName.gets("1:error3")
	admin.expect(&kmsg.CreatePartitionsRequest{
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "orders", Count: 2}},
	})
	admin.storeVisibly(1, "a")
	byID.seek(1, 0)
	byName.gets("1:1", "")
	byID.gets("1:1", "")

	admin.expect(&kmsg.DeleteTopicsRequest{TopicNames: []string{"orders"}})
	admin.create("orders", 2)
	admin.storeVisibly(0, "b")
	byName.gets("0:1 1:error1")
	byID.gets("0:error100 1:error100", "error70")
	byID.useTopicID().seek(1, 0)
	byID.gets("0:1 1:0", "")
}

func TestFetchSession_FollowsTheNodesRole(t *testing.T) {
	b, producer := startInRack(t, "a")
	producer.create("orders", 2)
	plain, near, far := b.dial().consume(0, 1), b.dial().consume(0, 1), b.dial().consume(0, 1)
	near.req.Rack, far.req.Rack = "a", "b"
	for _, s := range []*sessionConsumer{plain, near, far} {
		s.gets("0:0 1:0", "")
	}
	b.hear(rackReport{Node: 1, Rack: "b", Serves: true})
	far.gets("0:node1 1:node1")

	producer.storeVisibly(1, "a")
	b.follow(2, true)
	plain.gets("0:error6 1:error6")
	near.gets("1:1", "")
	b.follow(2, false)
	near.gets("0:node2 1:node2", "0:node2 1:node2")
	b.distort.Store(new(func(v *engine.View) { v.Epoch++ }))
	plain.gets("0:0 1:1", "")

	b.restart()
	plain.testConn = b.dial()
	plain.storeVisibly(1, "b")
	plain.gets("error70", "0:0 1:1", "")
}

func TestFetchSession_ReadsASpreadTopic(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	producer := g.secondary.dial()
	producer.awaitLeaders("orders", allLed)
	s := g.secondary.dial().consume(2, 3, 4).useTopicID()
	s.gets("2:0 3:0 4:0", "")
	s.waitsFor(g.secondary, "4:1", func() { producer.storeIn(4, "a") })
	s.seek(0, 0)
	s.gets("0:error6")
}

func TestFetchSession_AnEvictedConsumerContinues(t *testing.T) {
	b, producer := startWithOrders(t, 1)
	s := b.dial().consume(0)
	s.gets("0:0", "")
	_ = s.Close()
	cache, filler := &b.kafka.fetchSessions, sessionRequestInfo{user: controller.User(), now: time.Now()}
	var last *cachedSession
	await.True(t, "other sessions fill the cache", func() bool {
		last = cache.open(filler, sessionCacheSlots/4-sessionOverheadSlots)
		return cache.currentStats(filler.now).Slots == sessionCacheSlots
	})
	producer.storeVisibly(0, "a")
	s.testConn = b.dial()
	s.gets("error70", "0:1", "0:0") // without a session
	cache.close(last.user, last.id)
	s.gets("0:0", "")
}

func TestFetchSession_NoPartitionStarves(t *testing.T) {
	b, producer := startWithOrders(t, 4)
	for i := range int32(40) {
		producer.storeIn(i%4, strings.Repeat("x", []int{100, 100, 100, 5000}[i%4]))
	}
	// With the last limits, the batches of partition 3 are sent only if nothing precedes them, not even a read-ahead.
	for _, limits := range [][2]int32{{1, 1}, {1 << 20, 300}, {300, 1 << 20}} {
		s := b.dial().consume(0, 1, 2, 3)
		s.maxBytes, s.req.MaxBytes = limits[0], limits[1]
		for round := range int64(10) {
			for range 4 {
				s.poll()
			}
			if slices.Min(slices.Collect(maps.Values(s.next))) <= round {
				t.Fatalf("limits %v: after round %d the positions are %v", limits, round, s.next)
			}
		}
	}
}

func TestFetchSession_RandomStepsSkipNothing(t *testing.T) {
	const partitions = 6
	b, producer := startWithOrders(t, partitions)
	s, random := b.dial().consume(0, 1, 2, 3, 4, 5), rand.New(rand.NewPCG(1, 2))
	ends := maps.Clone(s.next)
	for step := range 400 {
		switch p := random.Int32N(partitions); random.IntN(8) {
		case 0:
			s.seek(p, random.Int64N(s.next[p]+1))
		case 1:
			s.forget(p)
			s.poll()
			s.seek(p, s.next[p])
		case 2:
			s.req.MaxBytes, s.req.IsolationLevel = random.Int32N(1000), int8(random.IntN(2))
		case 3: // a Fetch outside the session moves the connection's watches
			other := fetchRequest("orders", ends[0], ends[1], ends[2])
			other.MaxWaitMillis = 1
			s.fetch(other)
		case 4:
			s.request()
			producer.storeVisibly(p, "a")
			ends[p]++
			s.response()
		case 5:
			producer.storeVisibly(p, "a")
			ends[p]++
		default:
			before := maps.Clone(s.next)
			s.poll()
			if maps.Equal(s.next, before) && !maps.Equal(s.next, ends) {
				t.Fatalf("step %d: the consumer stays at %v of %v", step, s.next, ends)
			}
		}
	}
}

package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	quietTopic, quietGroup = 2, 2
	firstCrowdGroup        = 3
	// Each partition of the crowd's topic has a backlog of this shape.
	backlogMessages, backlogMessageBytes = 80, 8 << 10
	// leaderReadSlots is how many disk reads a leader's loop has in progress at most.
	leaderReadSlots = 24
)

// crowdRig has backlogs in the rig's topic, and a second topic with a few small messages.
type crowdRig struct {
	*rig
	partitions uint16
}

func newCrowdRig(t *testing.T, partitions uint16, onDisk bool) *crowdRig {
	r := &crowdRig{newRig(t, partitions, func(c *Config) { c.Replica = new(Replica) }), partitions}
	r.opts.Replica.SetRole(protocol.NodeLeading, true)
	r.apply(&metadata.TopicCreated{Topic: quietTopic, Partitions: 1, Name: "quiet"})
	r.apply(&metadata.GroupCreated{Group: quietGroup, Topic: quietTopic, Name: "quiet"})
	r.publishTopics()
	r.s.OnGroupCreated(quietGroup, quietTopic, protocol.StartEarliest)
	backlog := make([][]byte, backlogMessages)
	for i := range backlog {
		backlog[i] = make([]byte, backlogMessageBytes)
	}
	for partition := range partitions {
		r.publish(partition, backlog...)
	}
	quiet := []wal.Record{{Sequence: 1, LeaderEpoch: r.epoch, Value: []byte("quiet")}}
	r.store.letters[quietTopic] = quiet
	r.round(wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: quietTopic}, Records: quiet})
	r.turn()
	r.commit()
	r.d.onRoundsWritten(r.journal.number)
	for onDisk && r.d.tail.Evict() {
	}
	return r
}

func (r *crowdRig) becomeFollower() {
	r.opts.Replica.SetRole(protocol.NodeFollowing, true)
	r.s.SetState(State{Epoch: r.epoch, IsFollower: true})
}

// forBothRoles runs a test on a leader and on a follower.
func forBothRoles(t *testing.T, partitions uint16, onDisk bool, test func(t *testing.T, r *crowdRig)) {
	t.Run("leader", func(t *testing.T) { test(t, newCrowdRig(t, partitions, onDisk)) })
	t.Run("follower", func(t *testing.T) {
		r := newCrowdRig(t, partitions, onDisk)
		r.becomeFollower()
		test(t, r)
	})
}

func (r *crowdRig) connect() *fakeClient {
	r.lastClientID++
	return &fakeClient{rig: r.rig, id: r.lastClientID, responses: map[uint64][]byte{}}
}

// completeOldestRead is a disk that serves one read at a time, in the order of arrival.
func (r *crowdRig) completeOldestRead() {
	req := r.store.reads[0]
	r.store.reads = r.store.reads[1:]
	r.complete(req)
	r.turn()
}

// openPuller returns the consumer of the quiet topic, which has not pulled yet.
func (r *crowdRig) openPuller() (*fakeClient, *Subscription) {
	return r.subscribe(quietGroup, false, func(s *Subscription) { s.Topic = quietTopic })
}

func greedy(s *Subscription) { s.WindowMessages, s.WindowBytes = 65535, maxCreditBytes }

// wantBacklogs checks that messages are the whole backlog of each partition, in order.
func (r *crowdRig) wantBacklogs(messages []protocol.Msg) {
	r.t.Helper()
	last := map[uint16]uint64{}
	for _, m := range messages {
		if last[m.Partition]++; m.Sequence != last[m.Partition] {
			r.t.Fatalf("partition %d: got sequence %d, want %d", m.Partition, m.Sequence, last[m.Partition])
		}
	}
	if want := int(r.partitions) * backlogMessages; len(messages) != want {
		r.t.Fatalf("got %d of %d messages", len(messages), want)
	}
}

func (c *fakeClient) fetch(topic, partition uint16, from uint64) (req uint64) {
	m := protocol.Fetch{
		TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Partition: partition, Position: from,
		MaxBytes: 256 << 10, Accept: protocol.NodeFollowing, Gaps: true,
	}
	return c.send(protocol.OpFetch, m.AppendFrame(nil))
}

// backlogFetcher reads one partition of the crowd's topic with FETCH.
type backlogFetcher struct {
	*fakeClient
	partition uint16
	request   uint64 // the latest one
}

// fetchMore sends the next request if the previous one is answered. It reports whether the backlog is unfinished.
func (f *backlogFetcher) fetchMore() bool {
	if f.request != 0 && f.responses[f.request] == nil {
		return true
	}
	if f.request != 0 {
		f.wantResponse(f.request, nil)
	}
	next := f.lastFetched[f.partition] + 1
	if next > backlogMessages {
		return false
	}
	f.request = f.fetch(rigTopic, f.partition, next)
	return true
}

type fetchCrowd []*backlogFetcher

func (c fetchCrowd) fetchMore() (unfinished bool) {
	for _, f := range c {
		unfinished = f.fetchMore() || unfinished
	}
	return unfinished
}

// newFetchCrowd returns n fetchers, each on the connection that connect returns.
func (r *crowdRig) newFetchCrowd(n int, connect func() *fakeClient) (crowd fetchCrowd) {
	for i := range n {
		crowd = append(crowd, &backlogFetcher{fakeClient: connect(), partition: uint16(i) % r.partitions})
	}
	return crowd
}

// finish runs the crowd to the end of its backlogs without moving the clock. drain is called between its requests.
func (r *crowdRig) finish(crowd fetchCrowd, drain func()) {
	r.t.Helper()
	for i := 0; crowd.fetchMore(); i++ {
		if i > len(crowd)*backlogMessages {
			r.t.Fatal("the fetches make no progress")
		}
		r.turn()
		r.completeReads()
		drain()
	}
}

func TestCrowd_GreedyGroupsLeaveDiskReadsForAQuietTopic(t *testing.T) {
	r := newCrowdRig(t, 100, true)
	quiet, sub := r.openPuller()
	crowd, _ := r.subscribe(rigGroup, true, greedy)
	for range 2 * leaderReadSlots {
		r.completeOldestRead()
	}
	quiet.pull(sub, nil)
	r.turn()
	for reads := 0; len(quiet.msgs) == 0; reads++ {
		if reads > leaderReadSlots+1 {
			t.Fatalf("the quiet consumer still waits after %d reads", reads)
		}
		r.completeOldestRead()
	}
	r.completeReads()
	r.wantBacklogs(crowd.take())
}

func TestCrowd_GreedyFetchesLeaveDiskReadsForAQuietTopic(t *testing.T) {
	forBothRoles(t, 10, true, func(t *testing.T, r *crowdRig) {
		slots := leaderReadSlots
		if r.s.state.IsFollower {
			slots = maxFollowerFetchReads
		}
		crowd, quiet := r.newFetchCrowd(100, r.connect), r.connect()
		crowd.fetchMore()
		r.turn()
		if len(r.store.reads) != slots {
			t.Fatalf("%d reads are in progress, want %d", len(r.store.reads), slots)
		}
		quiet.fetch(quietTopic, 0, 1)
		r.turn()
		for reads := 0; quiet.lastFetched[0] == 0; reads++ {
			if reads > slots+1 {
				t.Fatalf("the quiet consumer still waits after %d reads", reads)
			}
			crowd.fetchMore()
			r.completeOldestRead()
		}
		r.finish(crowd, func() {})
	})
}

func TestCrowd_GreedyGroupsLeaveTheNextTurnToAQuietTopic(t *testing.T) {
	r := newCrowdRig(t, 2, false)
	quiet, quietSub := r.openPuller()
	var crowd []worker
	for group := range uint16(40) {
		r.addGroup(firstCrowdGroup+group, protocol.StartEarliest)
		c, sub := r.subscribe(firstCrowdGroup+group, true, func(s *Subscription) { s.WindowMessages = 0 })
		crowd = append(crowd, worker{c, sub})
	}
	for _, w := range crowd {
		w.credit(w.sub, protocol.CreditSet, 65535, maxCreditBytes)
	}
	quiet.pull(quietSub, nil)
	if r.step() != 0 || len(crowd[len(crowd)-1].msgs) > 0 {
		t.Fatal("the crowd does not exhaust the turn")
	}
	quiet.want(1)
	r.turn()
	for _, w := range crowd {
		r.wantBacklogs(w.take())
	}
}

func TestCrowd_GreedyFetchesLeaveTheNextTurnToAQuietTopic(t *testing.T) {
	forBothRoles(t, 1, false, func(t *testing.T, r *crowdRig) {
		crowd, quiet := r.newFetchCrowd(100, r.connect), r.connect()
		crowd.fetchMore()
		quiet.fetch(quietTopic, 0, 1)
		if r.step() != 0 || len(crowd[len(crowd)-1].responses) > 0 {
			t.Fatal("the turn does not end before the whole crowd is served")
		}
		if quiet.lastFetched[0] != 1 {
			t.Fatal("the quiet consumer was not served in the first turn")
		}
		r.finish(crowd, func() {})
	})
}

func TestCrowd_AFrozenConnectionHoldsFewBuffersAndIsNotPolled(t *testing.T) {
	forBothRoles(t, 100, true, func(t *testing.T, r *crowdRig) {
		slow, quiet := r.connect(), r.connect()
		slow.stuck = true
		crowd := r.newFetchCrowd(100, func() *fakeClient { return slow })
		crowd.fetchMore()
		r.turn()
		r.completeReads()
		if slow.outstanding > 5<<20 {
			t.Errorf("the frozen connection holds %d bytes", slow.outstanding)
		}
		if next := r.step(); next < time.Second {
			t.Errorf("the loop wakes up after %v", next)
		}
		quiet.fetch(quietTopic, 0, 1)
		r.turn()
		if reads := r.completeReads(); reads != 1 || quiet.lastFetched[0] != 1 {
			t.Fatalf("after %d reads, the quiet consumer has got up to sequence %d", reads, quiet.lastFetched[0])
		}
		r.finish(crowd, func() {
			slow.unstick()
			slow.stuck = true
		})
	})
}

func TestCrowd_BlockedFetchesEndAfterTheirDeadline(t *testing.T) {
	forBothRoles(t, 10, false, func(t *testing.T, r *crowdRig) {
		frozen := r.connect()
		frozen.stuck = true
		r.newFetchCrowd(10, func() *fakeClient { return frozen }).fetchMore()
		r.turn()
		if !r.d.fetcher.HasBlockedFetches() {
			t.Fatal("no fetch is blocked")
		}
		r.advanceTime(time.Second)
		if len(frozen.responses) != 10 || r.d.fetcher.HasBlockedFetches() || r.d.fetcher.OpenCount() != 0 {
			t.Errorf("%d fetches are answered, and %d are open", len(frozen.responses), r.d.fetcher.OpenCount())
		}
	})
}

// completeReadsWithin is completeReads for a store whose pool has limit bytes.
func (r *crowdRig) completeReadsWithin(limit int64) (refused int) {
	for len(r.store.reads) > 0 {
		if r.pool.InUse() >= limit {
			r.store.err, refused = wal.ErrNoMemory, refused+1
		}
		r.completeOldestRead()
		r.store.err = nil
	}
	return refused
}

// An ordered consumer that acknowledges nothing still has credit, and a chunk for each of its partitions.
func TestCrowd_FrozenGroupsGiveUpReadBuffersBeforeTheTail(t *testing.T) {
	const limit = 4 << 20
	r := newCrowdRig(t, 100, true)
	r.d.diskReads.PrefetchLimit = limit / 4
	r.apply(&metadata.GroupCreated{
		Group: firstCrowdGroup, Topic: rigTopic, Name: "ordered", Settings: metadata.GroupSettings{Ordered: true},
	})
	r.s.OnGroupCreated(firstCrowdGroup, rigTopic, protocol.StartEarliest)
	r.turn()
	r.commit()
	quiet, sub := r.openPuller()
	slow, slowSub := r.subscribe(firstCrowdGroup, true, greedy)
	if r.completeReadsWithin(limit) == 0 {
		t.Fatal("the crowd does not exhaust the memory")
	}

	// The store keeps a reserve for reads that are not marked as bulk.
	quiet.pull(sub, nil)
	r.turn()
	if len(r.store.reads) != 1 || r.store.reads[0].Bulk {
		t.Fatalf("the quiet consumer's read is missing or may not use the reserve: %+v", r.store.reads)
	}
	r.completeOldestRead()
	quiet.want(1)

	recent := []wal.Record{{Sequence: 2, LeaderEpoch: r.epoch}}
	round := r.round(wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: quietTopic}, Records: recent})
	r.d.onRoundsWritten(round.Number)
	r.advanceTime(noMemoryRetryDelay)
	if !r.store.reads[0].Bulk {
		t.Error("the crowd may use the reserve")
	}
	r.store.err = wal.ErrNoMemory
	r.completeOldestRead()
	r.store.err = nil
	if r.pool.InUse() > limit/4 || r.d.tail.RoundCount() == 0 {
		t.Fatalf("%d bytes are in use, and the tail has %d rounds", r.pool.InUse(), r.d.tail.RoundCount())
	}

	var got []protocol.Msg
	for i := 0; i < 20*backlogMessages && len(got) < int(r.partitions)*backlogMessages; i++ {
		r.completeReadsWithin(limit)
		for _, m := range slow.take() {
			got = append(got, m)
			slow.ack(&m, 0)
		}
		slow.credit(slowSub, protocol.CreditSet, 65535, maxCreditBytes)
		r.advanceTime(noMemoryRetryDelay)
		r.commit()
	}
	r.wantBacklogs(got)
}

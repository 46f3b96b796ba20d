package cluster

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// These tests assert the order of events, and only log how long they took.

// sickLeader is a cluster with the topic t, whose leader's disk a test can make slow or hung.
type sickLeader struct {
	*rig
	leader int
	disk   *sickdisk.Disk // the leader's
	disks  []*sickdisk.Disk
	topic  uint16
}

// startSickLeader gives every node the same kind of disk, so that none is slower until the test says so.
func startSickLeader(t *testing.T, config site.Config) *sickLeader {
	return startOnSickDisks(t, config, ext4Dir)
}

func ext4Dir(_ *testing.T, d *sickdisk.Disk) string { return d.Dir() }

// startOnSickDisks puts each node's data in the directory that dirOn returns for its disk.
func startOnSickDisks(t *testing.T, config site.Config, dirOn func(*testing.T, *sickdisk.Disk) string) *sickLeader {
	t.Parallel()
	var dirs []string
	var disks []*sickdisk.Disk
	for range harness.ClusterSize {
		d := sickdisk.Mount(t, 1<<30)
		disks, dirs = append(disks, d), append(dirs, dirOn(t, d))
	}
	r := prepare(t, site.Options{Kafka: true, Config: config})
	for i, n := range r.Nodes {
		n.LogPath, n.DataDir = n.DataDir+".log", filepath.Join(dirs[i], n.Name)
		t.Cleanup(func() { harness.Check(t, disks[i].Heal()) })
	}
	r.Start().AwaitFeatures()
	s := &sickLeader{rig: r, disks: disks, topic: r.declare(r.client(), "t"), leader: r.Leader()}
	s.disk = disks[s.leader]
	return s
}

func (s *sickLeader) diskStats() sickdisk.Stats {
	stats, err := s.disk.Stats()
	harness.Check(s.t, err)
	return stats
}

func TestSlowLeader_CommitsOnTheOtherDisksAndStepsDown(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{80 * time.Millisecond, 300 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			s := startSickLeader(t, nil)
			c, value := s.conn(s.leader), fmt.Sprintf("%100d", 0)
			harness.Check(t, s.disk.Slow(delay))
			began, confirmed, overtaking := time.Now(), 0, 0
			for flushes := int64(-1); ; confirmed++ {
				if code, err := answer(c, s.topic, value); code != 0 || err != nil {
					break
				} else if time.Since(began) > await.Limit {
					t.Fatalf("the node still leads after %d publishes", confirmed)
				}
				// The leader's disk cannot have this message if no flush has begun since it was sent.
				before := flushes
				if flushes = s.diskStats().Flushes; flushes == before {
					overtaking++
				}
				// Slow means ten times slower than the followers, which an overloaded machine slows down too.
				harness.Check(t, s.disk.Slow(min(delay<<(time.Since(began)/(30*time.Second)), 600*time.Millisecond)))
				time.Sleep(5 * time.Millisecond)
			}
			next := s.Leader(others(s.leader)...)
			t.Logf("another node led after %v; %d of %d publishes overtook the slow disk",
				time.Since(began), overtaking, confirmed)
			if overtaking == 0 {
				t.Error("every publish waited for the leader's disk")
			}
			await.True(t, "the new leader has every confirmed message", func() bool {
				stored, _ := s.Node(next).Stored("t")
				return stored >= uint64(confirmed)
			})
		})
	}
}

func TestSlowLeader_TheStableOffsetCoversAcknowledgedMessages(t *testing.T) {
	s := startSickLeader(t, nil)
	c := s.conn(s.leader)
	latest := &kmsg.ListOffsetsRequest{Version: 2, IsolationLevel: 1, Topics: []kmsg.ListOffsetsRequestTopic{{
		Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}},
	}}}
	harness.Check(t, s.disk.Slow(150*time.Millisecond))
	var confirmed int64
	for ; confirmed < 6; confirmed++ {
		if code, err := answer(c, s.topic, "m"); code != 0 || err != nil {
			break // it has stepped down
		}
	}
	node := s.leader
	await.True(t, "the leader lists the offset", func() bool {
		resp, err := askKafka(site.Context(t), s.Node(node).KafkaAddr, latest)
		if err != nil || resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].ErrorCode != 0 {
			t.Logf("node %d: %v %v", node, resp, err)
			node = s.Leader()
			return false
		}
		if got := resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset; got < confirmed {
			t.Errorf("the stable offset is %d after %d acknowledged messages", got, confirmed)
		}
		return true
	})
}

func TestSlowLeader_PurgeAndResetCoverAcknowledgedMessages(t *testing.T) {
	s := startSickLeader(t, nil)
	ctx, admin, c := site.Context(t), s.client(), s.conn(s.leader)
	_, err := admin.DeclareGroup(ctx, "t", "g", client.GroupOptions{})
	harness.Check(t, err)
	harness.Check(t, s.disk.Slow(150*time.Millisecond))
	var confirmed uint64
	publish := func() {
		for range 4 {
			if code, err := answer(c, s.topic, "m"); code != 0 || err != nil {
				return // it has stepped down
			}
			confirmed++
		}
	}
	publish()
	var moves []client.CursorMove
	await.True(t, "the group is reset", func() bool {
		moves, err = admin.ResetGroup(ctx, "t", "g", client.Latest(), client.ResetOptions{})
		return err == nil
	})
	if moves[0].To < confirmed {
		t.Errorf("the group moved to %d after %d acknowledged messages", moves[0].To, confirmed)
	}
	publish()
	var purged client.PurgeResult
	await.True(t, "the purge is planned", func() bool {
		purged, err = admin.PurgeTopic(ctx, "t", client.PurgeOptions{DryRun: true})
		return err == nil
	})
	if purged.Messages < confirmed {
		t.Errorf("the purge covers %d of %d acknowledged messages", purged.Messages, confirmed)
	}
}

// waitingRequest is a Kafka request that may wait for the leader's disk, or for another request that does.
type waitingRequest struct {
	name        string
	req         kmsg.Request
	viaFollower bool
}

func waitingRequests() []waitingRequest {
	create := func(topic string) kmsg.Request {
		return &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{
			{Topic: topic, NumPartitions: 1, ReplicationFactor: 3},
		}}
	}
	const long = 600_000 // ms
	return []waitingRequest{
		{name: "Produce", req: smallProduce("t")},
		{name: "CreateTopics", req: create("u")},
		{name: "OffsetCommit", req: offsetCommit("t")},
		{name: "another Produce", req: smallProduce("t")},
		{name: "OffsetFetch", req: &kmsg.OffsetFetchRequest{Version: 2, Group: "g"}},
		{name: "ListGroups", req: &kmsg.ListGroupsRequest{}},
		{name: "JoinGroup", req: &kmsg.JoinGroupRequest{
			Group: "j", SessionTimeoutMillis: long, ProtocolType: "other",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "p"}},
		}},
		{name: "InitProducerID", req: &kmsg.InitProducerIDRequest{
			TransactionalID: new("x"), TransactionTimeoutMillis: long,
		}},
		{name: "Fetch", req: fetchFromStart("t")},
		{name: "ListOffsets", req: &kmsg.ListOffsetsRequest{Version: 1, Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}},
		}}}},
		{name: "DeleteRecords", req: &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{
			Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1),
		}}}},
		{name: "relayed CreateTopics", req: create("v"), viaFollower: true},
		{name: "relayed Metadata", req: &kmsg.MetadataRequest{}, viaFollower: true},
	}
}

// The first request causes the write that hangs. The disk stays hung until every request has ended.
func TestHungLeader_EveryKafkaRequestEnds(t *testing.T) {
	t.Parallel()
	for first, r := range waitingRequests()[:2] {
		t.Run(r.name, func(t *testing.T) {
			requests := waitingRequests()
			requests[0], requests[first] = requests[first], requests[0]
			startSickLeader(t, shortLease(site.Config{"shards": 1 + first})).hangDuring(requests)
		})
	}
}

func TestHungLeader_AFetchFromItsDiskEndsWithoutPublishes(t *testing.T) {
	s := startSickLeader(t, shortLease(site.Config{"tail_bytes": 1 << 20}))
	s.publish(s.client(), "t", "m", 200, 20_000)
	s.awaitRoute(s.leader, "/metrics", 200, `mortarmq_shard_pending_bytes{shard="0"} 0`)
	await.True(t, "the disk is idle", func() bool {
		before := s.diskStats().Flushes
		time.Sleep(time.Second)
		return s.diskStats().Flushes == before
	})
	harness.Check(t, s.disk.Hang())
	began, ctx := time.Now(), site.Context(t)
	_, err := askKafka(ctx, s.Node(s.leader).KafkaAddr, fetchFromStart("t"))
	t.Logf("Fetch ended after %v: %v", time.Since(began), err)
	harness.Check(t, ctx.Err())
	s.Leader(others(s.leader)...)
}

func (s *sickLeader) hangDuring(requests []waitingRequest) {
	type outcome struct {
		name string
		resp kmsg.Response
		err  error
	}
	t, outcomes := s.t, make(chan outcome, len(requests))
	harness.Check(t, s.disk.Hang())
	began := time.Now()
	for _, r := range requests {
		node := s.leader
		if r.viaFollower {
			node = others(node)[0]
		}
		go func() {
			resp, err := askKafka(t.Context(), s.Node(node).KafkaAddr, r.req)
			outcomes <- outcome{r.name, resp, err}
		}()
		await.True(t, "a write hangs", func() bool { return s.diskStats().Held > 0 || len(outcomes) > 0 })
	}
	var confirmed, unknown uint64
	for range requests {
		select {
		case o := <-outcomes:
			t.Logf("%s ended after %v: %.70s %v", o.name, time.Since(began), fmt.Sprint(o.resp), o.err)
			if resp, ok := o.resp.(*kmsg.ProduceResponse); !ok {
				continue
			} else if o.err != nil || resp.Topics[0].Partitions[0].ErrorCode == requestTimedOut {
				unknown++
			} else if resp.Topics[0].Partitions[0].ErrorCode == 0 {
				confirmed++
			}
		case <-time.After(await.Limit):
			t.Fatal("a request waits for the hung disk")
		}
	}
	s.Leader(others(s.leader)...)
	harness.Check(t, s.disk.Heal())
	s.AwaitHealthy()
	await.Until(t, "the log agrees with the responses", func() error {
		stored, err := s.Node(s.Leader()).Stored("t")
		if err == nil && (stored < confirmed || stored > confirmed+unknown) {
			err = fmt.Errorf("%d messages are stored; %d were confirmed and %d unknown", stored, confirmed, unknown)
		}
		return err
	})
}

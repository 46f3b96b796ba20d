package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const notLeaderOrFollower = 6 // a Kafka error code

func TestStoppedDevice_ReachesNoClientOnExt4(t *testing.T) { testStoppedDevice(t, ext4Dir) }

func testStoppedDevice(t *testing.T, dirOn func(*testing.T, *sickdisk.Disk) string) {
	t.Parallel()
	for _, backend := range []string{"auto", "pread"} {
		t.Run(backend, func(t *testing.T) {
			s := startOnSickDisks(t, site.Config{"io_backend": backend}, dirOn)
			// On an overloaded machine the followers may lag, so that the leader rightly waits for its lease to end.
			await.Until(t, "a leader serves without its device and hands over", func() error {
				s.healAll()
				s.stopDevice(s.leader)
				return s.serveUntilHandover()
			})
			next := s.Leader(others(s.leader)...)
			s.checkNativeReferral(next)
			s.checkKafkaReferral(next)
			s.checkHTTPReferral(next)

			s.healAll()
			s.checkServiceWithoutAFollower()
			s.healAll()
		})
	}
}

// healAll ends all faults, and finds the leader of the recovered cluster.
func (s *sickLeader) healAll() {
	for _, d := range s.disks {
		harness.Check(s.t, d.Heal())
	}
	s.AwaitHealthy()
	s.leader = s.Leader()
	s.disk = s.disks[s.leader]
}

// stopDevice hangs a node's disk in a commit of its file system, which can block even the update of a file's time.
func (s *sickLeader) stopDevice(node int) {
	dir, err := os.Open(s.Nodes[node].DataDir)
	harness.Check(s.t, err)
	harness.Check(s.t, s.disks[node].Hang())
	go func() {
		defer dir.Close()
		_ = unix.Syncfs(int(dir.Fd())) // returns when the disk heals
	}()
}

// publishAndFetch sends a message to the leader's native port, and reads it from its Kafka port.
func (s *sickLeader) publishAndFetch(c *harness.Conn) error {
	value := fmt.Append(nil, time.Now().UnixNano())
	result, err := c.Publish(&protocol.Pub{TopicID: s.topic, Value: value})
	if err != nil {
		return err
	}
	fetch := fetchFromStart("t").(*kmsg.FetchRequest)
	fetch.MinBytes, fetch.Topics[0].Partitions[0].FetchOffset = 1, int64(result.Sequence)-1
	resp, err := askKafka(site.Context(s.t), s.Node(s.leader).KafkaAddr, fetch)
	if err != nil {
		return err
	}
	if p := resp.(*kmsg.FetchResponse).Topics[0].Partitions[0]; !bytes.Contains(p.RecordBatches, value) {
		return fmt.Errorf("the fetch lacks message %d, and has error code %d", result.Sequence, p.ErrorCode)
	}
	return nil
}

func (s *sickLeader) serveUntilHandover() error {
	c, served := s.conn(s.leader), 0
	await.True(s.t, "the leader stops serving", func() bool {
		err := s.publishAndFetch(c)
		if err == nil {
			served++
		}
		return err != nil
	})
	s.t.Logf("node %d delivered %d messages without its device", s.leader, served)
	switch {
	case served < 2 || s.diskStats().Held == 0:
		return errors.New("it did not serve while a write hung")
	case !strings.Contains(s.Node(s.leader).Log(), "its disk is stalled"):
		return errors.New("it did not hand over")
	}
	return nil
}

func (s *sickLeader) checkNativeReferral(next int) {
	// After this, the node no longer names its successor merely because it chose it.
	s.awaitRoute(s.leader, "/leader?leader=required", http.StatusMisdirectedRequest, fmt.Sprint("ask node ", next))
	_, err := s.conn(s.leader).Publish(&protocol.Pub{TopicID: s.topic, Value: []byte("m")})
	hint := fmt.Sprintf("leader=%d %s", next, s.Nodes[next].ClientAddr)
	if !errors.Is(err, protocol.CodeStaleLeaderEpoch) || !strings.Contains(err.Error(), hint) {
		s.t.Errorf("got %v, want a redirect with %q", err, hint)
	}
}

func (s *sickLeader) checkKafkaReferral(next int) {
	ask := func(req kmsg.Request) kmsg.Response {
		resp, err := askKafka(site.Context(s.t), s.Node(s.leader).KafkaAddr, req)
		harness.Check(s.t, err)
		return resp
	}
	produced := ask(smallProduce("t")).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
	fetched := ask(fetchFromStart("t")).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode
	if produced != notLeaderOrFollower || fetched != notLeaderOrFollower {
		s.t.Errorf("Produce has error code %d, and Fetch %d", produced, fetched)
	}
	leader := ask(&kmsg.MetadataRequest{}).(*kmsg.MetadataResponse).Topics[0].Partitions[0].Leader
	coordinator := ask(&kmsg.FindCoordinatorRequest{CoordinatorKey: "g"}).(*kmsg.FindCoordinatorResponse).NodeID
	if int(leader) != next || int(coordinator) != next {
		s.t.Errorf("the leader is %d and the coordinator %d, want %d", leader, coordinator, next)
	}
}

func (s *sickLeader) checkHTTPReferral(next int) {
	s.awaitRoute(s.leader, "/api/v1/cluster?node=leader", http.StatusOK, fmt.Sprintf(`"leader_id":%d`, next))
	url := "http://" + s.Node(s.leader).AdminAddr + "/api/v1/topics/t/messages"
	sendAsOps(s.t, http.DefaultClient, http.MethodPost, url, `{"messages": [{"value": "v"}]}`)
	s.awaitRoute(s.leader, "/healthz", http.StatusServiceUnavailable, "disk is stalled")
	s.awaitRoute(s.leader, "/metrics", http.StatusOK, "mortarmq_unfit_to_lead")
}

// checkServiceWithoutAFollower sends more than the sockets and the journal of a follower with a stopped device hold.
func (s *sickLeader) checkServiceWithoutAFollower() {
	follower := others(s.leader)[0]
	s.stopDevice(follower)
	c := s.dialWith(s.Node(s.leader).ClientAddr)
	s.declare(c, "bulk")
	s.publish(c, "bulk", "m", 100, 200_000)
	s.awaitRoute(follower, "/healthz", http.StatusServiceUnavailable, "stalled")
	harness.Check(s.t, s.publishAndFetch(s.conn(s.leader)))
}

func (s *sickLeader) epoch() int {
	var leader struct {
		Epoch int `json:"leader_epoch"`
	}
	await.Until(s.t, "the leader has an epoch", func() error { return s.Node(s.Leader()).FetchJSON("/leader", &leader) })
	return leader.Epoch
}

// A busy machine can make one disk look slower than the others once, so a single change of leader is allowed.
func TestSharedFaults_CauseNoSeriesOfLeaderChanges(t *testing.T) {
	t.Parallel()
	for name, suffer := range map[string]func(*sickLeader){
		"slow disks": func(s *sickLeader) {
			s.slowAll(600 * time.Millisecond)
			c := s.client()
			for range 6 {
				s.publish(c, "t", "m", 1, 100)
			}
		},
		"saturation": func(s *sickLeader) {
			s.slowAll(100 * time.Millisecond)
			s.publish(s.client(), "t", "m", 200, 200_000)
		},
		"paused machine": func(s *sickLeader) {
			for range 4 {
				s.pauseAllDuringAWrite(700 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := startSickLeader(t, nil)
			before := s.epoch()
			suffer(s)
			s.healAll()
			after := s.epoch()
			t.Logf("the epoch went from %d to %d", before, after)
			if before == 0 || after > before+1 {
				t.Error("want at most one change of leader")
			}
		})
	}
}

func (s *sickLeader) slowAll(delay time.Duration) {
	for _, d := range s.disks {
		harness.Check(s.t, d.Slow(delay))
	}
}

// pauseAllDuringAWrite suspends the nodes when both followers have flushed a round and the leader has not.
func (s *sickLeader) pauseAllDuringAWrite(pause time.Duration) {
	signalAll := func(signal syscall.Signal) {
		for i := range s.Nodes {
			harness.Check(s.t, s.Node(i).Signal(signal))
		}
	}
	c := s.client()
	harness.Check(s.t, s.disk.Hang())
	s.publish(c, "t", "m", 1, 100)
	signalAll(syscall.SIGSTOP)
	time.Sleep(pause)
	signalAll(syscall.SIGCONT)
	s.healAll()
	s.publish(c, "t", "m", 1, 100) // a series of slow writes would rightly cost the leadership
}

func TestStop_ALeaderHandsOverToTheFasterFollower(t *testing.T) {
	s := startSickLeader(t, nil)
	followers := others(s.leader)
	slow, fast := min(followers[0], followers[1]), max(followers[0], followers[1]) // the lower id is preferred
	harness.Check(t, s.disks[slow].Slow(600*time.Millisecond))
	c := s.client()
	for published := uint64(1); published <= 4; published++ {
		s.publish(c, "t", "m", 1, 100)
		await.True(t, "the slow follower has the message", func() bool {
			stored, _ := s.Node(slow).Stored("t")
			return stored == published
		})
	}
	s.Stop(s.leader)
	if next := s.Leader(followers...); next != fast {
		t.Errorf("node %d leads, want node %d", next, fast)
	}
}

package rocketmq

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// startCluster returns three nodes and the addresses of their listeners.
func startCluster(t *testing.T, config map[string]any) (*harness.Cluster, []string) {
	t.Helper()
	addrs := []string{harness.LastingAddr(), harness.LastingAddr(), harness.LastingAddr()}
	config["journal_file_bytes"], config["tail_bytes"] = "8MiB", "8MiB"
	c, err := harness.NewCluster(harness.ClusterOptions{
		Binary: mortard, Dir: t.TempDir(), Config: config,
		Env: func(node int) []string { return []string{"MORTAR_LISTEN_ROCKETMQ=" + addrs[node]} },
	})
	check(t, err)
	t.Cleanup(c.Close)
	check(t, c.Start(t.Context()))
	return c, addrs
}

func TestCluster_AFollowerRelaysAndHoldsSendsThroughAnElection(t *testing.T) {
	t.Parallel()
	c, addrs := startCluster(t, map[string]any{})
	native(t, c.Addrs(), "", "jobs")
	leader, err := c.Leader(t.Context())
	check(t, err)
	one, two := dial(t, addrs[(leader+1)%3], ""), dial(t, addrs[(leader+2)%3], "")
	one.send("before", inGroup("k"))
	transaction := dial(t, addrs[leader], "").send("prepared", inGroup("k"), transactional).TransactionId
	held := one.expect("before", 1)
	want(t, two.ack(held), pb.Code_INVALID_RECEIPT_HANDLE)

	c.Node(leader).Kill()
	if r := one.send("during", inGroup("k")); r.Offset != 1 {
		t.Errorf("the send has the offset %d", r.Offset)
	}
	want(t, two.end(transaction, commit), pb.Code_OK)
	want(t, one.ack(held), pb.Code_INVALID_RECEIPT_HANDLE)
	for _, body := range []string{"before", "during", "prepared"} {
		want(t, one.ack(one.expect(body, 1)), pb.Code_OK)
	}

	c.Node((leader + 2) % 3).Kill()
	harness.Eventually(t, patience, func() error { // an overloaded machine may miss a deadline
		ctx, cancel := context.WithTimeout(one.ctx, 2*time.Second)
		defer cancel()
		r, err := one.SendMessage(ctx, &pb.SendMessageRequest{Messages: []*pb.Message{one.message("no quorum")}})
		if err == nil {
			want(t, r.Status, pb.Code_HA_NOT_AVAILABLE)
		}
		return err
	})
}

func TestSpreadTopic_IsServedWholeByOneNode(t *testing.T) {
	t.Parallel()
	groups, err := harness.StartGroups(t.Context(), harness.GroupsOptions{
		Binary: mortard, Dir: t.TempDir(), Count: 2,
		Config: map[string]any{"journal_file_bytes": "8MiB", "tail_bytes": "8MiB", "listen_rocketmq": "127.0.0.1:0"},
	})
	check(t, err)
	t.Cleanup(groups.Close)
	_, err = groups.Spread(t.Context(), "jobs", 1, 1)
	check(t, err)
	var addr []string
	harness.Await(t, patience, "the broker names its port", func() bool {
		addr = regexp.MustCompile(` rocketmq=(\S+)`).FindStringSubmatch(groups[0].Broker.Log())
		return addr != nil
	})
	p, partitions := dial(t, addr[1], ""), map[int32]bool{}
	want(t, p.route(), pb.Code_OK)
	for i := range 8 {
		key := fmt.Sprint("key-", i)
		want(t, p.end(p.send(key, inGroup(key), transactional).TransactionId, commit), pb.Code_OK)
		want(t, p.forward(p.expect(key, 1)), pb.Code_OK)
		letters := p.on("%DLQ%workers", "auditors")
		want(t, letters.ack(letters.expect(key, 1)), pb.Code_OK)
		p.send(key, inGroup(key))
		m := p.expect(key, 1)
		want(t, p.ack(m), pb.Code_OK)
		partitions[m.SystemProperties.QueueId] = true
	}
	if len(partitions) != 2 {
		t.Errorf("the messages came from the partitions %v", partitions)
	}
	other := dial(t, addr[1], "")
	other.filter = "tag"
	want(t, other.pollStatus(), pb.Code_ILLEGAL_FILTER_EXPRESSION)
}

func TestClusterDev_TurnsTheListenerOn(t *testing.T) {
	t.Parallel()
	cmd := exec.Command(mortarmq, "cluster", "dev", "--port", "0", "--mortard", mortard, "--dir", t.TempDir())
	stderr, err := cmd.StderrPipe()
	check(t, err)
	check(t, cmd.Start())
	defer func() { check(t, errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait())) }()
	defer time.AfterFunc(patience, func() { _ = stderr.Close() }).Stop()
	var endpoints string
	for lines := bufio.NewScanner(stderr); endpoints == "" && lines.Scan(); {
		_, endpoints, _ = strings.Cut(lines.Text(), "RocketMQ clients connect to ")
	}
	if strings.Count(endpoints, ";") != 2 {
		t.Fatalf("the endpoints are %q", endpoints)
	}
	for addr := range strings.SplitSeq(endpoints, ";") {
		p := dial(t, addr, "")
		harness.Await(t, patience, addr+" reaches the leader", func() bool {
			r, _ := p.QueryAssignment(p.ctx, p.assignmentRequest())
			return r.GetStatus().GetCode() == pb.Code_TOPIC_NOT_FOUND
		})
	}
}

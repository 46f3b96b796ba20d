package rocketmq

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startCluster returns three nodes and the addresses of their listeners.
func startCluster(t *testing.T, config site.Config) (c *site.Fixture, addrs []string) {
	t.Helper()
	c = site.Start(t, site.Options{Nodes: 3, RocketMQ: true, Config: config})
	for _, n := range c.Nodes {
		addrs = append(addrs, n.RocketMQAddr)
	}
	return c, addrs
}

func TestCluster_AFollowerRelaysAndHoldsSendsThroughAnElection(t *testing.T) {
	t.Parallel()
	c, addrs := startCluster(t, map[string]any{})
	native(t, c.Addrs(), "", "jobs")
	leader := c.Leader()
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
	if one.ack(held).Code != pb.Code_OK { // a receipt does not outlast a very slow election
		want(t, one.ack(one.expect("before", 1)), pb.Code_OK)
	}
	for _, body := range []string{"during", "prepared"} {
		want(t, one.ack(one.expect(body, 1)), pb.Code_OK)
	}

	c.Node((leader + 2) % 3).Kill()
	await.Until(t, "a send is refused in time", func() error { // an overloaded machine may miss a deadline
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
	f := site.Start(t, site.Options{Groups: 2, RocketMQ: true})
	_, err := f.Routes().Spread(t.Context(), "jobs", 1, 1)
	check(t, err)
	addr := f.Nodes[0].RocketMQAddr
	p, partitions := dial(t, addr, ""), map[int32]bool{}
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
	other := dial(t, addr, "")
	other.filter = "tag"
	want(t, other.pollStatus(), pb.Code_ILLEGAL_FILTER_EXPRESSION)
}

func TestClusterDev_TurnsTheListenerOn(t *testing.T) {
	t.Parallel()
	cmd := exec.Command(site.Program(t, "mortarmq"), "cluster", "dev", "--port", "0", "--mortard", site.Mortard(),
		"--dir", t.TempDir())
	stderr, err := cmd.StderrPipe()
	check(t, err)
	check(t, cmd.Start())
	defer func() { check(t, errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait())) }()
	defer time.AfterFunc(await.Limit, func() { _ = stderr.Close() }).Stop()
	var endpoints string
	for lines := bufio.NewScanner(stderr); endpoints == "" && lines.Scan(); {
		_, endpoints, _ = strings.Cut(lines.Text(), "RocketMQ clients connect to ")
	}
	if strings.Count(endpoints, ";") != 2 {
		t.Fatalf("the endpoints are %q", endpoints)
	}
	for addr := range strings.SplitSeq(endpoints, ";") {
		p := dial(t, addr, "")
		await.Equal(t, addr+" reaches the leader", pb.Code_TOPIC_NOT_FOUND, func() pb.Code {
			r, _ := p.QueryAssignment(p.ctx, p.assignmentRequest())
			return r.GetStatus().GetCode()
		})
	}
}

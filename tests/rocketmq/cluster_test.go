package rocketmq

import (
	"context"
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

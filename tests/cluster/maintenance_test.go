package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// transfer makes a node the leader. On a busy machine the node may be refused for a while.
func (r *rig) transfer(c *client.Client, to int) (result client.Leadership) {
	r.t.Helper()
	await.Until(r.t, fmt.Sprintf("node %d takes over", to), func() (err error) {
		if result, err = c.TransferLeader(site.Context(r.t), to); errors.Is(err, client.ErrTransferRefused) {
			return err
		}
		return await.Permanent(err)
	})
	return result
}

// awaitLog waits until one of the nodes has logged a line with all the parts.
func (r *rig) awaitLog(nodes []int, parts ...string) {
	r.t.Helper()
	await.True(r.t, fmt.Sprintf("%q is logged", parts), func() bool {
		return slices.ContainsFunc(nodes, func(i int) bool { return logged(r.t, r, i, parts...) })
	})
}

func TestTransfer_UnderLoadNothingIsLostOrDoubled(t *testing.T) {
	t.Parallel()
	r := start(t, site.Config{"leader_priority": []int{0, 1, 2}})
	o := DefaultLoad
	o.Addrs, o.Topic = r.Addrs(), "load"
	l, err := StartLoad(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	c := r.client()
	// Every node takes its turn, whatever its priority. An election that nobody asked for may do the work of a transfer; that one is repeated.
	for to, moves := r.Leader(), 0; moves < harness.ClusterSize; {
		to = (to + 1) % harness.ClusterSize
		r.do("publish", func(ctx context.Context) error { return l.AwaitMore(ctx, 100) })
		result := r.transfer(c, to)
		if !result.Moved {
			continue
		}
		moves++
		r.awaitLog([]int{to}, "event=cluster.elected", fmt.Sprintf("epoch=%d", result.Epoch))
		r.awaitLog(others(to), "event=audit.change", "op=leader.transfer", fmt.Sprintf("to=%d", to))
		if again := r.transfer(c, to); again.Moved && again.Epoch == result.Epoch {
			t.Errorf("repeating the transfer reports a move within epoch %d", again.Epoch)
		}
	}
	if err := l.Finish(t.Context(), NothingLeft(t.Context(), r.Nodes, o.Topic)); err != nil {
		t.Fatal(err)
	}
}

func TestMaintenance_ANodeMovesWhileTheOthersKeepRunning(t *testing.T) {
	t.Parallel()
	const moved = 2 // the others dial it, so they must learn its address
	r := start(t, nil)
	c := r.dialWith(r.Nodes[:moved].Addrs())
	r.transfer(c, 0)
	r.declare(c, "t")
	r.publish(c, "t", "before", 10, 100)
	r.Stop(moved)

	for node, want := range map[int]string{moved: "node 2 is down", 7: "there is no node 7"} {
		r.do("a refused transfer", func(ctx context.Context) error {
			if _, err := c.TransferLeader(ctx, node); !errors.Is(err, client.ErrTransferRefused) || !strings.Contains(err.Error(), want) {
				return fmt.Errorf("want %q, got: %w", want, err)
			}
			return nil
		})
	}

	// A mistake in the file changes nothing, and the next edit is still picked up.
	setID := func(id int) {
		if err := r.Nodes[0].EditConfig(func(config map[string]any) {
			config["peers"].([]any)[moved].(map[string]any)["node_id"] = id
		}); err != nil {
			t.Fatal(err)
		}
	}
	setID(9)
	r.awaitLog([]int{0}, "event=config.reload_failed", "the same 3 node_ids")
	r.publish(c, "t", "meanwhile", 10, 100)
	setID(moved)

	if err := r.Move(moved); err != nil {
		t.Fatal(err)
	}
	r.Launch(moved)
	for _, i := range others(moved) {
		r.awaitLog([]int{i}, "event=config.peers_reloaded", "client_addr="+r.Nodes[moved].ClientAddr)
	}
	r.AwaitHealthy()
	r.transfer(c, moved) // only a redirect can have told the client the new address
	r.publish(c, "t", "after", 10, 100)
	if found, err := ReadAll(t.Context(), c, "t", 30); err != nil || len(found) != 30 {
		t.Fatalf("%d of 30 messages: %v", len(found), err)
	}
}

func TestStats_AFollowerRedirectsToTheLeader(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	c := r.client()
	r.declare(c, "t")
	query := protocol.Stats{Topic: "t"}
	leader := r.Leader()
	conn, err := harness.DialRoutes(r.Nodes[others(leader)[0]].ClientAddr, "")
	harness.Check(t, err)
	defer conn.Close()
	_, err = conn.Request(protocol.OpStats, query.AppendFrame(nil))
	hint := fmt.Sprintf("leader=%d %s", leader, r.Nodes[leader].ClientAddr)
	if !errors.Is(err, protocol.CodeStaleLeaderEpoch) || !strings.Contains(err.Error(), hint) {
		t.Errorf("got %v, want a redirect with %q", err, hint)
	}
	r.do("statistics", func(ctx context.Context) error {
		report, err := c.ShareStats(ctx, query)
		if err == nil && !strings.Contains(string(report), `"name":"t"`) {
			err = fmt.Errorf("the topic is missing from %s", report)
		}
		return err
	})
}

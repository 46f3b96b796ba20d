package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// transfer makes a node the leader. On a busy machine the node may be refused for a while.
func (r *rig) transfer(c *client.Client, to int) (result client.Leadership) {
	r.t.Helper()
	r.do("transfer", func(ctx context.Context) (err error) {
		for result, err = c.TransferLeader(ctx, to); errors.Is(err, client.ErrTransferRefused); result, err = c.TransferLeader(ctx, to) {
			r.t.Log(err)
		}
		return err
	})
	return result
}

// awaitLog waits until one of the nodes has logged a line with all the parts.
func (r *rig) awaitLog(nodes []int, parts ...string) {
	r.t.Helper()
	r.do(fmt.Sprintf("waiting for %q in the log", parts), func(ctx context.Context) error {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			for _, i := range nodes {
				text, err := os.ReadFile(r.DataDir(i) + ".log")
				if err != nil {
					return err
				}
			lines:
				for line := range strings.Lines(string(text)) {
					for _, part := range parts {
						if !strings.Contains(line, part) {
							continue lines
						}
					}
					return nil
				}
			}
		}
		return ctx.Err()
	})
}

func TestTransfer_UnderLoadNothingIsLostOrDoubled(t *testing.T) {
	t.Parallel()
	r := start(t, harness.ClusterOptions{Config: with(map[string]any{"leader_priority": []int{0, 1, 2}})})
	o := DefaultLoad
	o.Addrs, o.Topic = r.Addrs(), "load"
	l, err := StartLoad(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	c := r.client()
	// Every node takes its turn, whatever its priority. An election that nobody asked for may do the work of a transfer; that one is repeated.
	for to, moves := r.leader(), 0; moves < harness.ClusterSize; {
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
	if err := l.Finish(t.Context(), nothingLeft(t.Context(), r.Cluster, o.Topic)); err != nil {
		t.Fatal(err)
	}
}

func TestMaintenance_ANodeMovesWhileTheOthersKeepRunning(t *testing.T) {
	t.Parallel()
	const moved = 2 // the others dial it, so they must learn its address
	r := start(t, harness.ClusterOptions{Config: small})
	var c *client.Client
	r.do("connect", func(ctx context.Context) (err error) {
		c, err = client.Dial(ctx, r.ClientAddr(0)+","+r.ClientAddr(1), client.WithBackoff(100*time.Millisecond, time.Second))
		return err
	})
	defer c.Close()
	r.transfer(c, 0)
	r.declare(c, "t")
	r.publish(c, "t", "before", 10, 100)
	r.stop(moved)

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
		if err := r.EditConfig(0, func(config map[string]any) { config["peers"].([]any)[moved].(map[string]any)["node_id"] = id }); err != nil {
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
	r.launch(moved)
	for _, i := range others(moved) {
		r.awaitLog([]int{i}, "event=config.peers_reloaded", "client_addr="+r.ClientAddr(moved))
	}
	r.healthy()
	r.transfer(c, moved) // only a redirect can have told the client the new address
	r.publish(c, "t", "after", 10, 100)
	if found, err := ReadAll(t.Context(), c, "t", 30); err != nil || len(found) != 30 {
		t.Fatalf("%d of 30 messages: %v", len(found), err)
	}
}

func TestStats_AFollowerRedirectsToTheLeader(t *testing.T) {
	t.Parallel()
	r := start(t, harness.ClusterOptions{Config: small})
	c := r.client()
	r.declare(c, "t")
	query := protocol.Stats{Topic: "t"}
	r.do("statistics", func(ctx context.Context) error {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			leader := r.leader()
			conn, err := harness.DialRoutes(r.ClientAddr(others(leader)[0]), "")
			if err != nil {
				return err
			}
			_, err = conn.Request(protocol.OpStats, query.AppendFrame(nil))
			conn.Close()
			if errors.Is(err, protocol.CodeStaleLeaderEpoch) && strings.Contains(err.Error(), fmt.Sprintf("leader=%d %s", leader, r.ClientAddr(leader))) {
				break
			}
		}
		report, err := c.ShareStats(ctx, query)
		if err == nil && !strings.Contains(string(report), `"name":"t"`) {
			err = fmt.Errorf("the topic is missing from %s", report)
		}
		return err
	})
}

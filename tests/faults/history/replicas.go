package history

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// readReplicas records which replica group has each partition, and the log of every follower. After a redrive,
// it also records what every node shows an ordinary reader.
func (a *auditor) readReplicas(ctx context.Context) error {
	homes := map[int]string{}
	var replicas, readers []check.Replica
	for _, g := range a.site.groups {
		leader := g.lastLeader()
		var first int
		err := retry(ctx, "locating the partitions of "+g.Name, func() (err error) {
			first, err = locate(g, homes)
			return err
		})
		if err != nil {
			return err
		}
		followers := filter(g.Nodes, func(n *node) bool { return n.ID != leader })
		logs, err := a.readNodes(ctx, g, followers, first, withCopies)
		if err != nil {
			return err
		}
		replicas = append(replicas, logs...)
		if a.plan.redrives() && a.plan.mixedWith == "" {
			if logs, err = a.readNodes(ctx, g, g.Nodes, first, withoutCopies); err != nil {
				return err
			}
			readers = append(readers, logs...)
		}
	}
	a.rec.update(func(h *check.History) { h.Homes, h.Replicas, h.Readers = homes, replicas, readers })
	return nil
}

// readNodes reads the log of each of the given nodes of a replica group.
func (a *auditor) readNodes(ctx context.Context, g *replicaGroup, nodes []*node, first int, view logView) (
	[]check.Replica, error,
) {
	logs := make([]check.Replica, len(nodes))
	for i, n := range nodes {
		err := retry(ctx, "reading the log of "+n.Name, func() (err error) {
			logs[i], err = a.readReplica(ctx, g, n, topic, first, view)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return logs, nil
}

// locate adds the partitions of a replica group to homes, and returns the number of its first.
func locate(g *replicaGroup, homes map[int]string) (first int, err error) {
	var report stat.Report
	if err := leaderStats(g, &report); err != nil {
		return 0, err
	}
	for _, t := range report.Topics {
		if t.Spread != nil {
			first = t.Spread.FirstPartition
		}
		for _, p := range t.PartitionStats {
			homes[first+p.Partition] = g.Name
		}
	}
	return first, nil
}

// readReplica reads one node's log of a topic. first is the topic's number for the node's partition 0.
func (a *auditor) readReplica(ctx context.Context, g *replicaGroup, n *node, name string, first int, view logView) (
	r check.Replica, err error,
) {
	if name == topic && a.plan.compacted && len(g.Nodes) > 1 { // only a leader serves such a topic
		if _, err := a.site.mortarmq(ctx, g, "leader", "transfer", fmt.Sprint(n.ID)); err != nil {
			return r, err
		}
	}
	if err := g.probe(); err != nil {
		return r, err
	}
	leader := g.Nodes[g.lastLeader()]
	addrs, preference := n.ClientAddr, client.ReadLeader
	if leader != n {
		addrs, preference = leader.ClientAddr+","+n.ClientAddr, client.ReadFollower
	}
	// The client warns when it falls back to the leader, and that ends the attempt.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	warnings := slog.New(slog.NewTextHandler(cancelOnWrite(cancel), &slog.HandlerOptions{Level: slog.LevelWarn}))
	var asked atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == n.ClientAddr {
			asked.Store(true)
		} else if addr != leader.ClientAddr {
			return nil, errors.New("not the wanted follower") // the warning says what was wrong with that one
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	c, err := a.site.dial(ctx, addrs, client.WithLogger(warnings), client.WithDialer(dial),
		client.WithReadPreference(preference), client.WithLocalShares([16]byte{}),
		client.WithBackoff(pollPause, time.Second))
	if err != nil {
		return r, errors.Join(err, context.Cause(ctx))
	}
	defer c.Close()
	r = check.Replica{Node: n.Name, Removed: map[int]uint64{}}
	removed, err := readAll(ctx, c, name, view, func(m client.StoredMessage) error {
		m.Partition += uint16(first)
		r.Log = append(r.Log, a.entryOf(m))
		return nil
	})
	for partition, count := range removed {
		r.Removed[first+partition] = count
	}
	if err := errors.Join(err, context.Cause(ctx), g.probe()); err != nil {
		return r, err
	}
	if len(r.Log) > 0 && !asked.Load() {
		return r, errors.New("the client has read from the leader")
	}
	return r, when(g.lastLeader() != leader.ID, errors.New("the leader has changed"))
}

// cancelOnWrite cancels a context, with the text as the cause.
type cancelOnWrite context.CancelCauseFunc

func (cancel cancelOnWrite) Write(text []byte) (int, error) {
	cancel(errors.New(string(text)))
	return len(text), nil
}

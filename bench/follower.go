package bench

import (
	"bytes"
	"context"

	"github.com/mortarmq/mortarmq/tests/harness"
)

const followerBacklogName = "follower-backlog"

// Names in Sample.Values of that workload.
const (
	leaderCPUKey = "leader_cpu_s_per_gb"
	offloadedKey = "offloaded_percent"
)

// followerCases adds a backlog read on three nodes, with the leader sending the data and with a follower doing so.
func (l *caseList) followerCases(w string) {
	nodes := mortardTarget(3)
	l.each([]*target{nodes.with(map[string]any{"follower_offload_bytes": 0})}, w, "leader", kib, readClusterBacklog)
	// One reader alone does not make the leader busy at the default threshold.
	l.each([]*target{nodes.with(map[string]any{"follower_offload_bytes": 1})}, w, "follower", kib, readClusterBacklog)
}

// readClusterBacklog stores a backlog and has one new group after the other read it through the Go client. Other traffic first pushes it out
// of the leader's memory, and the first pass is the warm-up.
func readClusterBacklog(ctx context.Context, r *runner, s *Sample, srv server) error {
	m := srv.(*mortardServer)
	b := &backlog{count: uint64(r.cfg.CatchupMessages)}
	for _, fill := range []struct {
		topic string
		count uint64
	}{{backlogTopic, b.count}, {topicName, tailMessages}} {
		t, err := openGoTopic(ctx, m.addr, fill.topic, 1)
		if err != nil {
			return err
		}
		defer t.close()
		g, err := t.sender(ctx, s, nil)
		if err == nil {
			err = g.Run(fill.count, nil)
		}
		if err != nil {
			return err
		}
		if b.topic == nil {
			b.topic = t
		}
	}
	if err := b.consume(ctx); err != nil {
		return err
	}
	before, err := readLeader(m.nodes[0])
	if err != nil {
		return err
	}
	err = r.measure(m, s, b.received.Load, func() error {
		for end := now() + int64(r.cfg.loadTime()); ; {
			if err := b.consume(ctx); err != nil || now() >= end {
				return err
			}
		}
	})
	if err != nil {
		return err
	}
	after, err := readLeader(m.nodes[0])
	messages := float64(b.received.Load() - b.count)
	s.Values = map[string]float64{
		leaderCPUKey: (after.cpuSeconds - before.cpuSeconds) / (messages * float64(s.Size) / 1e9),
		offloadedKey: 100 * (after.offloaded - before.offloaded) / messages,
	}
	return err
}

// tailMessages of 1 KiB are more than a broker keeps in memory by default.
const tailMessages = 80 << 10

// leaderReading is what the leader has used and offloaded so far.
type leaderReading struct{ cpuSeconds, offloaded float64 }

func readLeader(d *harness.Daemon) (leaderReading, error) {
	var text bytes.Buffer
	if err := d.Fetch("/metrics", &text); err != nil {
		return leaderReading{}, err
	}
	usage, err := d.Usage()
	return leaderReading{usage.CPU().Seconds(), sumMetrics(text.Bytes())["mortarmq_replica_offloaded_messages_total"]}, err
}

// followerGoals are the goals for follower reads.
func followerGoals() []goal {
	return []goal{{what: "backlog moved to a follower: leader CPU per GB / not moved", bound: 0.3, most: true, value: func(m *medians) (float64, bool) {
		of := func(variant string) float64 {
			return m.of(followerBacklogName, variant, cluster, kib, value(leaderCPUKey))
		}
		return of("follower") / of("leader"), !m.bad
	}}}
}

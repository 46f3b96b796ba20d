package engine

import (
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/shard"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A slow disk in a cluster goes unnoticed until another node fails, because the others commit without it. The leader
// therefore compares how long rounds take to reach each node's disk, its own included.
const (
	// A node's flush latency is compared with the median of all nodes. The node becomes slow above
	// slowDiskLatencyFactor times the median, and recovers at recoveredLatencyFactor times the median. A latency of at
	// most minSlowLatency never counts as slow.
	slowDiskLatencyFactor, recoveredLatencyFactor = 10, 4
	minSlowLatency                                = 2 * time.Millisecond
	// slowLeaderTimeout is how long a leader's own disk must be slow before it hands over.
	slowLeaderTimeout = 3 * time.Second
	// diskCompareInterval is how often a leader compares the disks.
	diskCompareInterval = time.Second
	// sendTrimsEvery is how often a leader tells followers with full disks what retention has removed.
	sendTrimsEvery = 5 * time.Second
)

// diskMonitor tracks the speed and free space of the cluster's disks, and reports them to the state machine and to
// operators. It belongs to the control loop.
type diskMonitor struct {
	log               *slog.Logger
	stateMachine      *replica.Node
	cluster           *port.Cluster
	spaceReserveBytes int64 // Options.SpaceReserve, or its default

	localSpace         replica.Space    // of this node's disk, as last reported to the state machine
	peersWithFullDisks []replica.NodeID // on a leader, the nodes whose disks are full
	trimsSentAt        time.Duration

	reportedSlowDisks  map[logOnNode]bool // the disks that were logged as slow and have not recovered
	speedsComparedAt   time.Duration
	localDiskSlowSince time.Duration // when this leader's own disk became slow, or 0
}

type logOnNode struct {
	log  int
	node replica.NodeID
}

// compareSpeeds logs disks that become slow or recover, and makes a leader with a slow disk hand over.
func (m *diskMonitor) compareSpeeds(now time.Duration, shards shard.Set, serving bool) {
	if now-m.speedsComparedAt < diskCompareInterval {
		return
	}
	m.speedsComparedAt = now
	if !serving {
		clear(m.reportedSlowDisks) // the next leader reports them
		m.localDiskSlowSince = 0
		return
	}
	selfSlow, fastest := false, m.cluster.Self
	for log, s := range shards {
		if !m.localSpace.Full {
			s.ResampleFlushLatency()
		}
		ids, latencies := s.FlushLatencies()
		wasSlow := make([]bool, len(ids))
		for i, id := range ids {
			wasSlow[i] = m.reportedSlowDisks[logOnNode{log, id}]
		}
		for i, slow := range findSlowNodes(latencies, wasSlow) {
			if slow == wasSlow[i] {
				continue
			}
			names := m.cluster.NodeNames(ids)
			attrs := []any{"slow_node", names[i], "log", log, "takes", latencies[i], "nodes", names, "take", latencies}
			if slow {
				m.reportedSlowDisks[logOnNode{log, ids[i]}] = true
				m.log.Warn("a node persists rounds much more slowly than its peers; check its disk and network",
					append(attrs, logevent.NodeSlow.Attr())...)
			} else {
				delete(m.reportedSlowDisks, logOnNode{log, ids[i]})
				m.log.Info("a slow node persists rounds as fast as its peers again",
					append(attrs, logevent.NodeSpeedRecovered.Attr())...)
			}
		}
		if m.reportedSlowDisks[logOnNode{log, m.cluster.Self}] {
			selfSlow, fastest = true, ids[slices.Index(latencies, slices.Min(latencies))]
		}
	}
	switch {
	case !selfSlow:
		m.localDiskSlowSince = 0
	case m.localDiskSlowSince == 0:
		m.localDiskSlowSince = now
	case now-m.localDiskSlowSince >= slowLeaderTimeout:
		m.stateMachine.Outpaced(now, fastest)
	}
}

// findSlowNodes returns, for each node's flush latency, whether that node is slow. wasSlow is the previous result. A
// latency of 0 is unknown, and with fewer than three known latencies no node is slow.
func findSlowNodes(latencies []time.Duration, wasSlow []bool) []bool {
	known := slices.DeleteFunc(slices.Clone(latencies), func(d time.Duration) bool { return d == 0 })
	slow := make([]bool, len(latencies))
	if len(known) < 3 {
		return slow
	}
	slices.Sort(known)
	median := known[len(known)/2]
	for i, d := range latencies {
		limit := slowDiskLatencyFactor * median
		if wasSlow[i] {
			limit = recoveredLatencyFactor * median
		}
		slow[i] = d > max(limit, minSlowLatency)
	}
	return slow
}

// updateSpace reports this node's free space to the state machine. freeBytes is negative if the disk is nearly full.
// The disk then counts as full until half of spaceReserveBytes is free, so that its state does not flap.
func (m *diskMonitor) updateSpace(now time.Duration, freeBytes int64) {
	space := replica.Space{Full: freeBytes < 0 || (m.localSpace.Full && freeBytes < m.spaceReserveBytes/2)}
	if freeBytes > 0 && freeBytes < math.MaxInt64 {
		space.Room = uint64(freeBytes)
	}
	if space == m.localSpace {
		return
	}
	if space.Full != m.localSpace.Full {
		if space.Full {
			m.log.Warn("this node's disk is nearly full; free space in its data directory",
				logevent.NodeDiskFull.Attr())
		} else {
			m.log.Info("this node's disk has free space again", logevent.NodeDiskRecovered.Attr(), "bytes", freeBytes)
		}
	}
	m.localSpace = space
	m.stateMachine.SetSpace(now, space)
}

// refuseIfMajorityFull makes the shards refuse publishes if no majority of the nodes has disk space, and accept them
// again otherwise.
func (m *diskMonitor) refuseIfMajorityFull(o replica.SetRoom, shards shard.Set) {
	m.peersWithFullDisks = o.Full
	var f *port.Refusal
	if !o.Room {
		f = port.NewRefusal(protocol.CodeStorageHighWatermark, fmt.Sprintf(
			"no majority of the nodes has free space: free space in the data directories of these nodes: %s; "+
				"publishing resumes automatically",
			strings.Join(m.cluster.NodeNames(o.Full), ", ")))
	}
	switch _, was := shards[0].DiskHealth(); {
	case f != nil && !was:
		m.log.Warn("publishes are refused: no majority of the nodes has free space", logevent.MajorityDiskFull.Attr(),
			"full", m.cluster.NodeNames(o.Full))
	case f == nil && was:
		m.log.Info("publishes are accepted again: a majority of the nodes has free space",
			logevent.MajorityDiskRecovered.Attr())
	}
	for _, s := range shards {
		s.SetQuorumDiskFull(f)
	}
}

// sendTrimsToFullPeers tells followers with full disks what retention has removed.
func (m *diskMonitor) sendTrimsToFullPeers(now time.Duration, c *coord.Coordinator) {
	if len(m.peersWithFullDisks) == 0 || now < m.trimsSentAt+sendTrimsEvery || !m.stateMachine.Serving(now) {
		return
	}
	m.trimsSentAt = now
	_, epoch := m.stateMachine.Leader()
	peers := slices.Clone(m.peersWithFullDisks)
	c.Beginnings(func(list []coord.Beginning) {
		for part := range slices.Chunk(list, peerwire.MaxBeginnings) {
			f := &peerwire.Trimmed{Epoch: epoch, Parts: make([]peerwire.Beginning, len(part))}
			for i, b := range part {
				f.Parts[i] = peerwire.Beginning{Topic: b.Topic, Partition: b.Partition, First: uint64(b.First)}
			}
			for _, id := range peers {
				m.cluster.Peers.Bulk(id, f, nil, nil) // if the send is refused, the next interval repeats it
			}
		}
	})
}

// applyLeaderTrims handles a TRIMMED frame. If this node's disk is full, it deletes the segments whose messages the
// leader's retention has removed.
func (m *diskMonitor) applyLeaderTrims(from replica.NodeID, f *peerwire.Trimmed, c *coord.Coordinator) {
	leader, epoch := m.stateMachine.Leader()
	if from != leader || f.Epoch != epoch || !m.localSpace.Full {
		return
	}
	list := make([]coord.Beginning, len(f.Parts))
	for i, b := range f.Parts {
		list[i] = coord.Beginning{Topic: b.Topic, Partition: b.Partition, First: wal.Sequence(b.First)}
	}
	c.Relieve(list)
}

func (m *diskMonitor) fullDisks() (full FullDisks) {
	leader, _ := m.stateMachine.Leader()
	i := 0
	for _, id := range m.cluster.Nodes {
		if (id == m.cluster.Self && m.localSpace.Full) ||
			(leader == m.cluster.Self && slices.Contains(m.peersWithFullDisks, id)) {
			full[i] = id
			i++
		}
	}
	return full
}

// FullDisks lists the nodes whose disks are nearly full, ascending and padded with zeros.
type FullDisks [replica.MaxNodes]replica.NodeID

// Has reports whether a node is in the list.
func (f *FullDisks) Has(id replica.NodeID) bool { return slices.Contains(f[:], id) }

// List returns the nodes, without the padding.
func (f *FullDisks) List() []replica.NodeID {
	return slices.DeleteFunc(slices.Clone(f[:]), func(id replica.NodeID) bool { return id == 0 })
}

// DiskStats says whether a node's disk is nearly full.
type DiskStats struct {
	Node replica.NodeID
	Full bool
}

// Disks returns the state of all disks on a leader, and otherwise of this node's. Any goroutine may call it.
func (n *Node) Disks() (list []DiskStats) {
	st := n.Status()
	for _, id := range n.cluster.Nodes {
		if id == n.opts.Self || st.Serving {
			list = append(list, DiskStats{id, st.FullDisks.Has(id)})
		}
	}
	return list
}

// FollowerFlushTime returns how long a follower of this leader has recently needed to flush a round, in its slowest
// log. It returns 0 if that is unknown. Any goroutine may call it.
func (n *Node) FollowerFlushTime(id replica.NodeID) (slowest time.Duration) {
	for _, s := range n.shards() {
		slowest = max(slowest, s.PeerFlushTime(id))
	}
	return slowest
}

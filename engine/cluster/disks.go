package cluster

import (
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/volume"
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
	// usualDeviceCount is how many devices updateSpace can check without an allocation.
	usualDeviceCount = 8
)

// diskMonitor tracks the speed and free space of the cluster's disks, and reports them to the state machine and to
// operators. It belongs to the control loop.
type diskMonitor struct {
	log               *slog.Logger
	stateMachine      *replica.Node
	cluster           *port.Cluster
	spaceReserveBytes int64 // Options.SpaceReserve, or its default

	localSpace         replica.Space         // of this node's fullest disk, as last reported to the state machine
	devices            []replica.DeviceSpace // of each disk; shared with messages, so it is replaced and never changed
	peersWithFullDisks []replica.NodeID      // on a leader, the nodes whose disks are full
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
		if !m.isFull(log) {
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

// updateSpace reports the free space of this node's devices to the state machine.
func (m *diskMonitor) updateSpace(now time.Duration, shards shard.Set) {
	devices := make([]replica.DeviceSpace, 0, usualDeviceCount)
	full := false
	for d := range shards.Devices() {
		space := m.measureDevice(d)
		devices = append(devices, replica.DeviceSpace{Space: space, Logs: d.Shards})
		full = full || space.Full
	}
	if !slices.EqualFunc(devices, m.devices, func(a, b replica.DeviceSpace) bool { return a.Space == b.Space }) {
		m.devices = make([]replica.DeviceSpace, len(devices))
		copy(m.devices, devices)
		if len(devices) > 1 {
			m.stateMachine.SetDevices(m.devices)
		}
	}
	if space := (replica.Space{Full: full, Room: reportedRoom(shards.MinFreeDiskBytes())}); space != m.localSpace {
		m.localSpace = space
		m.stateMachine.SetSpace(now, space)
	}
}

// measureDevice returns a device's space, and logs when it fills or recovers. A full device stays so until half of
// spaceReserveBytes is free, so that its state does not flap.
func (m *diskMonitor) measureDevice(d port.DeviceStats) replica.Space {
	wasFull := m.isFull(d.Shards[0])
	full := d.Full() || (wasFull && d.BytesForMessages < m.spaceReserveBytes/2)
	switch {
	case full && !wasFull:
		m.log.Warn("this node's disk is nearly full; free space in its directory", logevent.NodeDiskFull.Attr(),
			"dir", d.Dir, "shards", d.Shards)
	case !full && wasFull:
		m.log.Info("this node's disk has free space again", logevent.NodeDiskRecovered.Attr(),
			"dir", d.Dir, "bytes", d.BytesForMessages)
	}
	return replica.Space{Full: full, Room: reportedRoom(d.BytesForMessages)}
}

// reportedRoom converts the free bytes for messages to replica.Space.Room, which is 0 if they are unknown.
func reportedRoom(freeBytes int64) uint64 {
	if freeBytes < 0 || freeBytes == math.MaxInt64 {
		return 0
	}
	return uint64(freeBytes)
}

// isFull reports whether this node's device with the given log is nearly full.
func (m *diskMonitor) isFull(log int) bool {
	return slices.ContainsFunc(m.devices, func(d replica.DeviceSpace) bool {
		return d.Full && slices.Contains(d.Logs, log)
	})
}

// refuseIfMajorityFull makes each shard refuse publishes if no majority of the nodes has disk space for it, and accept
// them again otherwise.
func (m *diskMonitor) refuseIfMajorityFull(o replica.SetRoom, shards shard.Set) {
	m.peersWithFullDisks = o.Full
	var stopped, resumed []int
	for log, s := range shards {
		refusal := m.majorityRefusal(o, log)
		switch was := s.MajorityFull(); {
		case refusal != nil && !was:
			stopped = append(stopped, log)
		case refusal == nil && was:
			resumed = append(resumed, log)
		}
		s.SetQuorumDiskFull(refusal)
	}
	if len(stopped) > 0 {
		m.log.Warn("publishes are refused: no majority of the nodes has free space", logevent.MajorityDiskFull.Attr(),
			"full", m.cluster.NodeNames(o.Full), "shards", stopped)
	}
	if len(resumed) > 0 {
		m.log.Info("publishes are accepted again: a majority of the nodes has free space",
			logevent.MajorityDiskRecovered.Attr(), "shards", resumed)
	}
}

// majorityRefusal returns the error for publishes to a log, or nil if a majority has space for it.
func (m *diskMonitor) majorityRefusal(o replica.SetRoom, log int) *port.Refusal {
	r := o.OfLog(log)
	if r.Room {
		return nil
	}
	where := "the data directories"
	if o.Logs != nil && log > 0 {
		where = "the directory " + volume.Dir("", log)
	}
	return port.NewRefusal(protocol.CodeStorageHighWatermark, fmt.Sprintf(
		"no majority of the nodes has free space: free space in %s of these nodes: %s; publishing resumes automatically",
		where, strings.Join(m.cluster.NodeNames(r.Full), ", ")))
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

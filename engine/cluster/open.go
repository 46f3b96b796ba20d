package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// initialize checks the data directory, opens the control loop's device and the state file, and creates the state
// machine. It also opens the engine if the node belongs to a cluster.
func (n *Node) initialize() error {
	d, err := n.dataDir().Prepare()
	if err != nil {
		return err
	}
	n.disk = d
	n.deviceWaker.Set(d)
	n.stateFileBufferPool = ring.NewPoolFrom(n.opts.Engine.Heap, stateFilePoolBytes)
	n.stateFile, err = wal.OpenReplicaFile(deviceWaiter(d), n.stateFileBufferPool, n.opts.Engine.DataDir,
		uint16(n.opts.Self))
	if err != nil {
		return errors.Join(err, n.closeDevice())
	}
	state, err := n.startupReplicaState()
	if err == nil {
		err = n.opts.Engine.CheckFeatureLevel(filepath.Join(n.opts.Engine.DataDir, wal.ReplicaStateName), state.Level)
	}
	if err == nil {
		err = n.openEngineAndStateMachine(fromStoredReplicaState(state))
	}
	if err == nil && n.cluster.Alone() && state != n.stateFile.State() {
		// Save the state only after the engine has opened, so that a node which fails to open can still rejoin its
		// peers.
		err = n.stateFile.SaveWait(deviceWaiter(d), state)
	}
	if err != nil {
		return errors.Join(err, n.stateFile.Close(deviceWaiter(d)), n.closeDevice())
	}
	return nil
}

// startupReplicaState returns the replication state with which this node starts. A node with peers gets its stored
// state, or an error if it has ever run alone.
//
// A node may run without peers only if it is the last survivor of a cluster and has complete data. It then gets a new
// cluster id, so that it and its former peers reject each other if they return. The caller persists that state once the
// engine is open.
func (n *Node) startupReplicaState() (wal.ReplicaState, error) {
	s := n.stateFile.State()
	switch {
	case !n.cluster.Alone() && !s.Alone:
		return s, nil
	case !n.cluster.Alone():
		return s, errors.New("this node became a single-node cluster and cannot rejoin its former peers: " +
			"use an empty data directory, and republish this directory's messages to the new cluster")
	case s.Cluster == [16]byte{} || s.Forming:
		return s, errors.New("peers lists only this node, " +
			"which is allowed only for the last surviving node of a cluster: list three nodes, or omit peers")
	case s.Learner:
		// A learner has not copied everything yet.
		return s, engine.ErrSurvivorIncomplete
	}
	if err := n.readCatchupFloors(int(s.Logs)); err != nil || n.logStates.any((*logState).hasUnfinishedCatchup) {
		return s, errors.Join(err, engine.ErrSurvivorIncomplete)
	}
	if s.Suspect && (s.Alone || !n.freshlyRestored()) {
		n.log.Error("the last surviving node has a corrupt journal tail; "+
			"the newest acknowledged messages may be missing", logevent.SurvivorSuspect.Attr())
	}
	s.Suspect = false
	s.Diverged = false // without peers, an earlier conflict with their logs no longer matters
	if !s.Alone {
		n.log.Warn("continuing permanently as a single-node cluster; this node cannot rejoin its former peers",
			logevent.ContinuingAlone.Attr())
		for i := 0; i < len(s.Cluster); i += 8 {
			binary.BigEndian.PutUint64(s.Cluster[i:], n.opts.Random()|1)
		}
		s.Alone = true
	}
	return s, nil
}

// stateFilePoolBytes is the memory for the node's state file.
const stateFilePoolBytes = 1 << 20

func (n *Node) closeDevice() error {
	n.deviceWaker.Clear()
	return n.disk.Close()
}

// openEngineAndStateMachine opens the engine, if the node belongs to a cluster, and creates the state machine.
func (n *Node) openEngineAndStateMachine(state replica.Persistent) error {
	if state.Cluster != (replica.ClusterID{}) && !state.Forming {
		n.logShardCountMismatch(int(state.Logs))
		err := n.readCatchupFloors(int(state.Logs))
		if errors.Is(err, wal.ErrCorrupt) {
			err = n.markSuspect(err) // a catch-up has discarded rounds, and its floor cannot be read
		}
		if err != nil {
			return err
		}
		openedBefore := state.Promised > 1 // a cluster forms with epoch 1, and creates its logs then
		known := n.copyLogStartState(int(state.Logs), openedBefore)
		e, err := n.openEngine(int(state.Logs), &known, nil)
		if err != nil {
			return err
		}
		n.reopener.everOpened = true
		n.markLogsIncomplete(int(state.Logs))
		n.engine.Store(e)
		if !n.cluster.Alone() {
			state = fromStoredReplicaState(n.stateFile.State()) // the journals may have been found damaged
		}
	}
	previousLease, err := n.openLeaseRecord()
	if err != nil {
		return errors.Join(err, n.closeEngine(n.engine.Load()))
	}
	m, err := replica.New(replica.Config{
		Self: n.opts.Self, Nodes: n.cluster.Nodes, Rank: n.opts.Rank,
		Logs: cmp.Or(n.opts.Engine.Shards, n.opts.DefaultShards, 1), LogsRequired: n.opts.Engine.Shards != 0,
		MinLevel: uint16(feature.Oldest), MaxLevel: n.opts.Engine.HighestFeatureLevel(),
		Heartbeat: n.opts.Heartbeat, Lease: n.opts.Lease,
		PreviousLease: previousLease, QuorumTimeout: n.opts.QuorumTimeout,
		SoftGap: n.opts.SoftGap, HardGap: n.opts.HardGap,
		SoftGapBytes: n.opts.SoftGapBytes, MinRoom: uint64(n.opts.Engine.SpaceReserveBytes()), Rand: n.opts.Random,
	}, state, n.now())
	if err != nil {
		return errors.Join(err, n.closeEngine(n.engine.Load()))
	}
	n.stateMachine, n.diverged = m, state.Diverged
	n.diskMonitor = diskMonitor{
		log: n.log, stateMachine: m, cluster: &n.cluster, spaceReserveBytes: n.opts.Engine.SpaceReserveBytes(),
		reportedSlowDisks: map[logOnNode]bool{},
	}
	n.catchupSource = catchupSource{
		log: n.log, now: n.now, runOnLoop: n.runOnLoop, cluster: &n.cluster, historyBytes: n.opts.historyBytes(),
		engine: &n.engine, engineLeaderEpoch: &n.engineLeaderEpoch,
		otherPeerInSync: m.Backed, canRepairFromAllCopies: m.Repairs,
		verifiedRanges:        map[verifiedRangeKey]sequenceRange{},
		corruptReadRetryAt:    map[catchupTarget]time.Duration{},
		publishRateLimitByLog: map[int]uint64{},
	}
	if e := n.engine.Load(); e != nil {
		n.diskMonitor.updateSpace(n.now(), e.Control().Shards)
	}
	for log, l := range n.logStates {
		if !l.catchupUnfinished {
			continue
		}
		// Treat the interrupted catch-up as a repair, because it may have emptied damaged partitions. The log's last
		// round does not show whether it did.
		l.repairing = true
		m.GivesUp(log)
	}
	n.publishNodeStatus()
	return nil
}

// openLeaseRecord makes this process's lease durable, and returns the longest one that earlier processes recorded.
func (n *Node) openLeaseRecord() (previous time.Duration, err error) {
	if n.cluster.Alone() {
		return 0, nil
	}
	lease := n.opts.lease()
	if lease <= replica.DefaultLease {
		lease = 0 // every start allows for the default
	}
	n.leaseRecord, err = wal.OpenLeaseRecord(deviceWaiter(n.disk), n.opts.Engine.DataDir, lease)
	if err != nil {
		return 0, err
	}
	previous = n.leaseRecord.Previous()
	if previous > n.opts.lease() {
		n.log.Warn("this node may still be bound by its previous, longer lease; it does not vote until that has passed, "+
			"or a leader has a shorter one", logevent.LeaseInherited.Attr(), "previous", previous, "lease", n.opts.lease())
	}
	return previous, nil
}

// logShardCountMismatch logs an error if the shards setting differs from the cluster's number of logs. The node runs
// anyway, because the setting applies only to a new cluster, and stopping would leave this cluster with one replica
// fewer.
func (n *Node) logShardCountMismatch(logs int) {
	if want := n.opts.Engine.Shards; want != 0 && want != logs {
		n.log.Error("the shards setting is not applied, because the cluster's shard count cannot change in place; "+
			"remove the setting or set it to the cluster's count; for more shards, see docs/operating/add-shards.md",
			logevent.ShardsDiffer.Attr(), "shards", want, "cluster_shards", logs)
	}
}

// openEngine opens the engine. Calls must not overlap. If the data is damaged, it marks the node as suspect, moves the
// data aside, clears known.OpenedBefore and opens an empty engine, which then resyncs from the peers. A node without
// peers returns the error instead, and leaves its data untouched. The parameter scrubbed has the statistics of the
// previous engine.
func (n *Node) openEngine(logs int, known *engine.LogStartState, scrubbed []wal.ScrubStats) (*engine.Engine, error) {
	e, err := n.tryOpenEngine(logs, *known, scrubbed)
	switch {
	case err == nil || !isDataDamage(err):
		return e, err
	case n.cluster.Alone():
		return nil, fmt.Errorf("%w (this node has no peers to resync from: restore a good copy, "+
			"or see docs/operating/repair.md)", err)
	}
	// Become suspect before moving anything, so that a crash cannot leave a voter without its data.
	if err := n.markSuspect(err); err != nil {
		return nil, err
	}
	if err := n.setDamagedDataAside(err); err != nil {
		return nil, err
	}
	known.OpenedBefore = false
	return n.tryOpenEngine(logs, *known, scrubbed)
}

// isDataDamage reports whether an engine failed to open because its data is damaged. A file with a newer format version
// is not damaged if its checksum is valid. If its version is exactly one above the supported one, it does not count as
// damaged even with an invalid checksum, because that version may compute checksums differently.
func isDataDamage(err error) bool {
	if v := (*wal.VersionError)(nil); errors.As(err, &v) {
		return !v.Intact && v.Version != v.Supported+1
	}
	return errors.Is(err, wal.ErrCorrupt)
}

func (n *Node) tryOpenEngine(logs int, known engine.LogStartState, scrubbed []wal.ScrubStats) (*engine.Engine, error) {
	m := engine.MemberOptions{
		Cluster: &n.cluster, LogStartState: known, LogCount: logs,
		HistoryBytes: n.opts.historyBytes(), RandomJournalKey: n.opts.Random,
		Clock: n.WallClock(), DeliveryReplicaState: &n.followerReadState.deliveryReplicaState,
		EarlierScrubStats: scrubbed, MarkSuspect: n.markSuspect, OnDiskFailure: n.reportDiskFailure,
		OnLogDamaged:      func(log int) { n.runOnLoop(func() { n.onLogDamaged(log) }) },
		RaiseFeatureLevel: n.raiseFeatureLevel, CheckNodesSupportNewestLevel: n.checkNodesSupportNewestLevel,
	}
	if n.cluster.Alone() {
		m.BecomingSingleNode = !n.stateFile.State().Alone && !n.stateFile.State().Suspect
		// Damage is handled as on a standalone broker.
		m.MarkSuspect, m.OnLogDamaged = nil, func(int) {}
	}
	return engine.OpenMember(n.opts.Engine, m)
}

func (n *Node) setDamagedDataAside(reason error) error {
	to := fmt.Sprint(wal.SetAsidePrefix, n.wallMs())
	n.log.Error("data cannot be recovered; setting it aside and resyncing from the other nodes",
		logevent.DataSetAside.Attr(), "where", to, "err", reason)
	return n.withDevice(func(d engine.Device) error { return n.dataDir().SetAside(d, to) })
}

func (n *Node) dataDir() engine.NodeDir {
	return engine.NodeDir{Options: &n.opts.Engine, Log: n.log, HasPeers: !n.cluster.Alone()}
}

// withDevice opens a new Device, runs f with it, and closes it.
func (n *Node) withDevice(f func(engine.Device) error) error {
	d, err := n.dataDir().OpenDevice()
	if err != nil {
		return err
	}
	return errors.Join(f(d), d.Close())
}

// readCatchupFloors reads the progress files of interrupted catch-ups, and records each log's floor and that its
// catch-up is unfinished. A corrupt file also marks its log as unfinished, but the floor is then unknown and the error
// wraps wal.ErrCorrupt.
func (n *Node) readCatchupFloors(logs int) error {
	var damaged error
	for log := range logs {
		st, found, err := wal.ReadCatchupState(deviceWaiter(n.disk), n.stateFileBufferPool, n.shardDir(log), log)
		if err != nil && !errors.Is(err, wal.ErrCorrupt) {
			return err
		}
		damaged = errors.Join(damaged, err)
		if found {
			l := n.logStates.getOrCreate(log)
			l.catchupFloor = replica.Point{Epoch: replica.Epoch(st.Target.Epoch), Index: replica.Index(st.Target.Index)}
			l.catchupUnfinished = true
		}
	}
	return damaged
}

// copyLogStartState copies the logs' catch-up state for the goroutine that opens the engine.
func (n *Node) copyLogStartState(logs int, openedBefore bool) engine.LogStartState {
	k := engine.LogStartState{
		CatchupFloors: make([]replica.Point, logs), CatchupUnfinishedByLog: make([]bool, logs),
		OpenedBefore: openedBefore,
	}
	for log := range logs {
		l := n.logStates.getOrCreate(log)
		k.CatchupFloors[log], k.CatchupUnfinishedByLog[log] = l.catchupFloor, l.catchupUnfinished
	}
	return k
}

// markLogsIncomplete marks newly opened logs as incomplete until the leader reports what was committed meanwhile.
func (n *Node) markLogsIncomplete(logs int) {
	for log := range logs {
		n.logStates.getOrCreate(log).mayLackCommittedRounds = true
	}
}

// closeEngine closes e, which may be nil.
func (n *Node) closeEngine(e *engine.Engine) error {
	if e == nil {
		return nil
	}
	if n.opts.Engine.Stepped {
		return e.Close(context.Background()) // no real timers in a simulation
	}
	return closeAndLogIfSlow(e, slowCloseThreshold)
}

// slowCloseThreshold is how long closing an engine may take before the hanging disk is logged.
const slowCloseThreshold = 10 * time.Second

// closeAndLogIfSlow closes e, and logs an error if that takes longer than logAfter. It has no timeout, because a write
// that is still pending must not reach files that the next engine has opened.
func closeAndLogIfSlow(e *engine.Engine, logAfter time.Duration) error {
	log := e.Control().Options.Logger
	logTimer := time.AfterFunc(logAfter, func() {
		log.Error("engine shutdown is waiting for the disk or a stalled loop; "+
			"this node is unavailable until that ends or the node is restarted", logevent.CloseStalled.Attr(),
			"waiting", logAfter, "stacks", loopStackTraces(e.Loops()))
	})
	defer logTimer.Stop()
	return e.Close(context.Background())
}

func fromStoredReplicaState(s wal.ReplicaState) replica.Persistent {
	return replica.Persistent{
		Cluster: s.Cluster, Forming: s.Forming, Logs: s.Logs, Promised: replica.Epoch(s.Promised),
		Candidate: replica.NodeID(s.Candidate), Learner: s.Learner, Suspect: s.Suspect, Diverged: s.Diverged,
		Level: s.Level,
	}
}

func toStoredReplicaState(p replica.Persistent) wal.ReplicaState {
	return wal.ReplicaState{
		Cluster: p.Cluster, Forming: p.Forming, Logs: p.Logs, Promised: wal.Epoch(p.Promised),
		Candidate: uint16(p.Candidate), Learner: p.Learner, Suspect: p.Suspect, Diverged: p.Diverged, Level: p.Level,
	}
}

// deviceWaiter returns a waiter with which synchronous code can wait for the operations that it submits to d.
func deviceWaiter(d engine.Device) runloop.DeviceWaiter { return runloop.DeviceWaiter{Device: d} }

package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// NodeInfo is one of a cluster's nodes.
type NodeInfo struct {
	ID replica.NodeID
	// ClientAddr is the host:port that clients are redirected to when this node leads.
	ClientAddr string
}

// NodeOptions configures a Node.
type NodeOptions struct {
	// Engine configures the node's engine. Engine.Shards applies only when a new cluster forms, and all nodes that set
	// it must agree. An existing cluster keeps its number of shards.
	Engine engine.Options
	// DefaultShards is the number of shards of a cluster that this node forms if no node sets one. 0 means 1.
	DefaultShards int
	Self          replica.NodeID
	// Name returns the name by which operators know a node. It must also accept ids that are not in the cluster. If
	// Name is nil, a node's name is its id.
	Name func(replica.NodeID) string
	// Nodes lists all nodes of the cluster, including this one.
	Nodes []NodeInfo
	// Rank is this node's position in the order of preferred leaders. 0 is the most preferred.
	Rank int
	// These timeouts and limits are passed to the fields of the same names in replica.Config, which describes them. 0
	// selects the default.
	Heartbeat, Lease, QuorumTimeout, SoftGap, HardGap time.Duration
	SoftGapBytes                                      uint64
	// Peers sends to the other nodes.
	Peers port.Peers
	// HistoryBytes bounds the committed rounds that each log keeps in memory. A follower that lags further catches up
	// in bulk. 0 means 48 MiB, or an eighth of Engine.MemoryBytes if that is less.
	HistoryBytes int64
	// OffloadBytes is a threshold for a shard's traffic, in bytes per second that are committed or read from disk.
	// Above it, the leader refers consumers that have a backlog to a follower. 0 disables such referrals.
	OffloadBytes int64
	// Rejoin, if set, is called when the node's cluster id has changed; see Node.Identity.
	Rejoin func()
	// PrepareTransfer, if set, is called repeatedly before a planned leadership transfer until it returns nil. Its
	// error says what the transfer waits for. It must not block.
	PrepareTransfer func() error
	// Random returns random numbers, which must differ between nodes and between starts. nil means the system's source.
	Random func() uint64
}

func (o *NodeOptions) lease() time.Duration { return cmp.Or(o.Lease, replica.DefaultLease) }

func (o *NodeOptions) heartbeat() time.Duration {
	return cmp.Or(o.Heartbeat, replica.HeartbeatFor(o.lease()))
}

// resignTimeout is how long a leader that resigns waits for its rounds in flight to commit.
const resignTimeout = time.Second

// A gap of more than heartbeatGapIntervals heartbeat intervals counts as a silence. The first heartbeats after it may
// have waited in a queue, and then carry outdated commit indexes. A follower therefore distrusts heartbeats for the
// next staleHeartbeatIntervals intervals. If its own process kept running during the silence, only the network can have
// delayed them, and the distrust lasts at most heartbeatBurstWindow.
const (
	heartbeatGapIntervals   = 5
	staleHeartbeatIntervals = 3
	heartbeatBurstWindow    = 300 * time.Millisecond
)

// A recovering follower counts as up to date only if its last heartbeat is at most maxHeartbeatAgeIntervals heartbeat
// intervals old. The limit is below heartbeatGapIntervals, so that one more heartbeat can arrive before the gap counts
// as a silence. That margin is needed because a new leader's first heartbeat has no commit indexes.
const maxHeartbeatAgeIntervals = 2

// frozenLoopThreshold is how long the control loop may go without a turn before the node's status counts as stale.
const frozenLoopThreshold = time.Second

// Node is a broker in a cluster. It runs the replication state machine, replica.Node, and applies that machine's
// outputs to an Engine. At any time the engine is leading, is a standby, or is being reopened. The node's control loop
// is a goroutine locked to its thread. Any goroutine may pass the node requests from clients and frames from other
// nodes.
//
// A node that stops leading reopens its engine, so that recovery discards the state of its uncommitted proposals.
type Node struct {
	opts     NodeOptions
	log      *slog.Logger
	cluster  port.Cluster
	inbox    *mpsc.Queue[nodeEvent]
	loopDone chan struct{}

	// Read by other goroutines.
	engine              atomic.Pointer[engine.Engine]     // nil while none is open
	servingEngine       atomic.Pointer[engine.Engine]     // the engine that accepts clients' requests, or nil
	leaderAddr          atomic.Pointer[nodeClientAddress] // nil if unknown
	latestStatus        atomic.Pointer[NodeStatus]
	deviceWaker         runloop.DeviceRef
	identity            engine.Identity
	lastTurnAt          atomic.Int64 // when the control loop last ran
	leaderLeaseEnd      atomic.Int64 // when the leader lease expires, unless the control loop renews it
	clusterTimekeeper   *clusterTimekeeper
	nodeFeatureLevels   featureLevelReports
	followerReadState   followerReadState
	nomineeHeldRequests nomineeHeldRequests
	leaderTransfer      leaderTransfer
	refusalWatchdog     shardRefusalWatchdog
	fitness             leaderFitness
	leaseMonitor        leaseMonitor
	loopProgressCounter loopwatch.Pulse
	announcer           *leaderAnnouncer

	// The rest belongs to the control loop.
	clientAddrsByNode   map[replica.NodeID]*nodeClientAddress
	disk                engine.Device
	stateFileBufferPool *ring.Pool
	stateFile           *wal.ReplicaFile
	stateMachine        *replica.Node
	leaseRecord         *wal.LeaseRecord // nil on a node without peers

	reopener      engineReopener
	diskMonitor   diskMonitor
	catchupSource catchupSource
	shutdown      shutdownState

	engineLeaderEpoch replica.Epoch // the epoch that the engine leads or led in
	// deposedUntilRestart is set if the engine has stopped leading and will not be reopened before the process
	// restarts. The engine still follows and acknowledges rounds. It cannot request a catch-up, because its partitions'
	// next sequences count messages that were never committed.
	deposedUntilRestart bool
	epochFenceReplies   logReplyCollector
	openingRoundReplies logReplyCollector
	probeRoundReplies   logReplyCollector
	logStates           logStates
	// lastHeartbeatAt is when the leader's last heartbeat was handled. Heartbeats that arrive before
	// heartbeatsStaleUntil may carry outdated commit indexes. resumedFromFreezeAt is when the control loop last resumed
	// after being frozen.
	lastHeartbeatAt, heartbeatsStaleUntil, resumedFromFreezeAt time.Duration
	// diverged is set if this node and the leader have committed different rounds.
	diverged               bool
	takeoverLastPossibleAt time.Duration // when it last seemed that a peer could replace this damaged leader
	lastBulkTransferID     uint32
	writeStalled           bool // a journal write is older than DiskStallTimeout
	diskStalled            bool // as reported to the state machine: writeStalled, or a slow reopening
	diskFailed             bool // the disk has failed; only a restart clears this
	progressBuffer         replica.Progress
	spareEventBuffer       []nodeEvent
	steppedSleepState      runloop.SimulatedSleep // used only in simulations (Options.Stepped)
	fatalErr               error
}

// NodeStatus describes a node for operators.
type NodeStatus struct {
	// LeaderName and LeaderAddr say who leads, as operators and clients know it; empty if unknown.
	LeaderName, LeaderAddr string
	Epoch                  replica.Epoch
	Role                   string
	Standing               replica.Standing
	Quorum                 replica.QuorumState
	Cluster                replica.ClusterID
	Serving                bool
	Reopening              bool
	// Frozen is set if the control loop has not run for a while, because the process was suspended or hangs. The other
	// fields are then stale.
	Frozen bool
	// Stalled is set if a disk flush or the reopening of the engine has taken too long. The node then does not lead,
	// and acknowledges nothing.
	Stalled bool
	// ReopenAwaitsWrite is set with Stalled if the reopening waits for a write of the previous engine.
	ReopenAwaitsWrite bool
	// Behind is set if this follower lacks rounds that were committed before it started, or lacks rounds that the
	// leader no longer has in memory. It can still vote. Behind is also set after several missed heartbeats, until
	// later heartbeats show that the follower is up to date.
	Behind bool
	// Refilling is set if the node's data is incomplete, because the node is not a voter yet or is receiving a
	// catch-up.
	Refilling bool
	// FullDisks lists the nodes whose disks are nearly full. A leader knows about every node, and a follower only about
	// itself.
	FullDisks FullDisks
	// Diverged is set if this node and a leader have committed different rounds (error code 0x6009). Replication has
	// stopped.
	Diverged bool
	// Failed is set in three cases: the disk has failed, the engine cannot be opened, or the engine cannot serve the
	// committed data. The node neither leads nor votes until it is restarted.
	Failed bool
	// Unfit holds the reasons why the node should lead only if no other node can. It is 0 if there are none.
	Unfit replica.Unfitness
	// ReferralName and ReferralAddr name the leader to which clients are referred. Unlike LeaderName and LeaderAddr,
	// they are set from a new leader's first heartbeat on, before this node has stored its epoch.
	ReferralName, ReferralAddr string
	// CatchupStalled is set if a log lacks committed rounds and has stored nothing for a minute, although a leader is
	// known.
	CatchupStalled bool
}

type nodeEventKind uint8

const (
	nodeEventPeerMessage nodeEventKind = iota
	nodeEventPeerConnected
	nodeEventPeerDisconnected
	nodeEventLogFenced
	nodeEventOpeningRoundCommitted
	nodeEventProbeRoundSealed
	nodeEventLeadResult
	nodeEventElectionFetchDone
	nodeEventBulkFrame
	nodeEventDiskFailed
	nodeEventRunFunc
	nodeEventEngineReopened
	nodeEventHandOver
	nodeEventClose
)

type nodeEvent struct {
	kind       nodeEventKind
	from       replica.NodeID
	message    *replica.Message
	epoch      replica.Epoch
	requestID  uint64 // matches a log's reply to its request; see logReplyCollector
	logNumber  int
	logEnd     replica.End
	transferID uint32
	frame      peerwire.BulkFrame
	payload    peerwire.Payload
	engine     *engine.Engine
	err        error
	run        func()
}

// runOnLoop runs f on the control loop.
func (n *Node) runOnLoop(f func()) { n.inbox.Push(nodeEvent{kind: nodeEventRunFunc, run: f}) }

// OpenNode reads the node's persisted replication state, opens its engine if it already belongs to a cluster, and
// starts its control loop. o.Peers must be ready to send. Once OpenNode returns, the transport may deliver frames to
// the node.
func OpenNode(o NodeOptions) (*Node, error) {
	if o.Engine.Logger == nil {
		o.Engine.Logger = slog.Default()
	}
	if o.Random == nil {
		o.Random = rand.Uint64
	}
	if o.Name == nil {
		o.Name = func(id replica.NodeID) string { return strconv.Itoa(int(id)) }
	}
	if err := o.Engine.Validate(); err != nil {
		return nil, err
	}
	if o.DefaultShards < 0 || o.DefaultShards > engine.MaxShardCount {
		return nil, fmt.Errorf("DefaultShards is %d: use 0 to %d", o.DefaultShards, engine.MaxShardCount)
	}
	n := &Node{opts: o, log: o.Engine.Logger, loopDone: make(chan struct{})}
	n.cluster = port.Cluster{Self: o.Self, Peers: o.Peers, NodeName: o.Name}
	for _, info := range o.Nodes {
		n.cluster.Nodes = append(n.cluster.Nodes, info.ID)
	}
	slices.Sort(n.cluster.Nodes)
	n.followerReadState.init(&o, n.now())
	n.announcer = newLeaderAnnouncer(o.Self, cmp.Or(o.Lease, replica.DefaultLease))
	n.setClientAddrs(o.Nodes)
	n.log = n.log.With("node", o.Name(o.Self))
	n.leaseMonitor.log, n.leaseMonitor.lease = n.log, o.lease()
	n.clusterTimekeeper = newClusterTimekeeper(&n.opts, &n.cluster, n.log)
	n.inbox = mpsc.New[nodeEvent](n.deviceWaker.Wake)
	n.reopener = engineReopener{log: n.log, simulated: o.Engine.Stepped, deliverResult: n.deliverReopenResult}
	n.latestStatus.Store(&NodeStatus{Role: "starting"})
	if o.Engine.Stepped {
		return n, n.initialize()
	}
	ready := make(chan error, 1)
	go n.run(ready)
	if err := <-ready; err != nil {
		<-n.loopDone
		return nil, err
	}
	n.clusterTimekeeper.Start(n.Engine)
	return n, nil
}

func (n *Node) run(ready chan<- error) {
	runloop.DedicateThread("node")
	defer close(n.loopDone)
	if err := n.initialize(); err != nil {
		ready <- err
		return
	}
	ready <- nil
	for !n.shutdown.loopEnded {
		progress, next := n.runTurn()
		if progress || n.shutdown.loopEnded || !n.inbox.Sleep() {
			continue
		}
		timeout := max(next-n.now(), 0)
		if _, err := n.disk.Wait(timeout); err != nil {
			n.reportDiskFailure(fmt.Errorf("waiting for the disk: %w", err))
			time.Sleep(10 * time.Millisecond)
		}
		n.inbox.Awake()
	}
	n.closeResources()
}

// reportDiskFailure notifies the control loop that a disk has failed. Any goroutine may call it.
func (n *Node) reportDiskFailure(err error) {
	n.inbox.Push(nodeEvent{kind: nodeEventDiskFailed, err: err})
}

// now returns the time that leader leases are measured in. It is monotonic, and keeps running while the machine is
// suspended.
func (n *Node) now() time.Duration {
	if c := n.opts.Engine.Clock; c != nil {
		return c.Now()
	}
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic(fmt.Sprintf("cluster: CLOCK_BOOTTIME: %v", err)) // exists since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}

// runTurn does everything that can be done without blocking, and returns when the next turn is due.
func (n *Node) runTurn() (progress bool, next time.Duration) {
	n.loopProgressCounter.Beat()
	n.recordResumeAfterFreeze()
	n.leaseMonitor.onTurn(n.now())
	events := n.inbox.Drain(n.spareEventBuffer)
	for i := range events {
		n.loopProgressCounter.Beat()
		n.handleEvent(&events[i])
		n.executeOutputs()
	}
	n.spareEventBuffer = events
	n.clusterTimekeeper.onTurn(n.now(), n.engine.Load(), n.latestStatus.Load().LeaderName != "")
	writeAge := n.pollWrites()
	n.pollLogsAndDisks()
	n.executeOutputs() // a handover is logged with the reasons that caused it
	n.fitness.setUnfitReason(reasonStalledDisk, n.stateMachine.ObserveWrite(n.now(), writeAge))
	n.fitness.setUnfitReason(reasonWrongClock, n.clusterTimekeeper.LastTick().Wrong)
	n.fitness.reportIfChanged(n.now(), n.stateMachine)
	n.refusalWatchdog.notifyIfOverdue(n.now())
	if n.leaseRecord != nil && (n.stateMachine.InheritedLeaseEnded(n.now()) || mutant.Is("lease-record-dropped-early")) {
		n.leaseRecord.DropPrevious()
	}
	if now := n.now(); now >= n.stateMachine.Deadline() {
		n.stateMachine.Tick(now)
	}
	n.executeOutputs()
	next = min(n.advanceCatchups(n.now()), n.advanceElectionFetches(n.now()))
	progress = n.disk.Poll() > 0
	n.executeOutputs()
	if n.advanceLeaderTransfer() {
		next = 0
	}
	n.publishNodeStatus()
	n.advanceShutdown()
	n.lastTurnAt.Store(int64(n.now()))
	// The shards do not notify the node of their progress or of stalled flushes, so take a turn at least every
	// logPollInterval.
	now := n.now()
	return progress || len(events) > 0,
		max(min(next, n.stateMachine.Deadline(), now+logPollInterval), now+minControlLoopPause)
}

// recordResumeAfterFreeze notes the time if this is the first turn after the control loop was frozen.
func (n *Node) recordResumeAfterFreeze() {
	if n.isFrozen() {
		n.resumedFromFreezeAt = n.now()
	}
}

// isFrozen reports whether the control loop has not run for frozenLoopThreshold. Any goroutine may call it.
func (n *Node) isFrozen() bool {
	turned := time.Duration(n.lastTurnAt.Load())
	return turned != 0 && n.now()-turned > frozenLoopThreshold
}

// minControlLoopPause keeps the control loop from spinning on work that is due but blocked.
const minControlLoopPause = time.Millisecond

// logPollInterval is the longest time between two polls of the logs.
const logPollInterval = 50 * time.Millisecond

// pollWrites returns the age of the oldest unfinished journal write, or 0, and logs each stall once. It includes an
// engine that is being closed, because that waits for its writes.
func (n *Node) pollWrites() (oldest time.Duration) {
	if e := cmp.Or(n.engine.Load(), n.reopener.closingEngine.Load()); e != nil {
		oldest = e.Control().Shards.PollWrites(logPollInterval)
	}
	stalled := oldest > engine.DiskStallTimeout
	if stalled && !n.writeStalled {
		n.log.Error("disk flush stalled; this node cannot lead until it completes", logevent.DiskStalled.Attr(),
			"after", engine.DiskStallTimeout)
	}
	n.writeStalled = stalled
	return oldest
}

// pollLogsAndDisks reports the progress of the logs and the state of the disks to the state machine.
func (n *Node) pollLogsAndDisks() {
	e := n.engine.Load()
	if e == nil {
		n.reopener.retryIfDue(n.now())
		if !n.diskStalled && n.reopener.isStalled(n.now()) {
			n.diskStalled = true
			n.log.Warn("reopening the engine is slow; this node cannot lead until it is open",
				logevent.ReopenSlow.Attr(), "after", engine.DiskStallTimeout)
			n.stateMachine.DiskStalled(n.now(), true)
		}
		return
	}
	for i, s := range e.Control().Shards {
		n.logStates.getOrCreate(i).staleHeartbeatQueued = s.HasQueuedStaleHeartbeat()
		if s.CopyLogProgress(&n.progressBuffer) {
			n.stateMachine.Progress(n.now(), i, &n.progressBuffer)
			n.diverged = n.diverged || n.progressBuffer.Diverged
			n.logStates.getOrCreate(i).mayLackCommittedRounds = !n.progressBuffer.Complete
			n.logStates.getOrCreate(i).commitLag.localCommit = n.progressBuffer.Commit
		}
	}
	if n.logStates.any((*logState).isDamaged) {
		n.maybeBecomeSuspect()
	}
	if n.logStates.any((*logState).isRepairing) {
		n.startRepair(e)
	}
	n.diskMonitor.compareSpeeds(n.now(), e.Control().Shards, n.servingEngine.Load() != nil)
	n.diskMonitor.updateSpace(n.now(), e.Control().Shards)
	n.diskMonitor.sendTrimsToFullPeers(n.now(), e.Control().Coordinator)
	if n.writeStalled != n.diskStalled {
		n.diskStalled = n.writeStalled
		n.stateMachine.DiskStalled(n.now(), n.diskStalled)
	}
}

func (n *Node) handleEvent(ev *nodeEvent) {
	now := n.now()
	switch ev.kind {
	case nodeEventPeerMessage:
		n.announcer.onPeerMessage(now, ev.from)
		if !n.reopener.mustIgnore(ev.message) {
			n.stateMachine.Receive(now, ev.from, *ev.message)
		}
	case nodeEventPeerConnected:
		n.stateMachine.Connected(now, ev.from)
	case nodeEventPeerDisconnected:
		n.stateMachine.Disconnected(now, ev.from)
	case nodeEventLogFenced:
		if n.epochFenceReplies.recordReply(ev.requestID, ev.logNumber, ev.logEnd) {
			n.onAllLogsFenced()
		}
	case nodeEventOpeningRoundCommitted:
		if n.openingRoundReplies.recordReply(ev.requestID, ev.logNumber, ev.logEnd) {
			n.onOpeningRoundsCommitted()
		}
	case nodeEventProbeRoundSealed:
		if n.probeRoundReplies.recordReply(ev.requestID, ev.logNumber, ev.logEnd) {
			lasts := make([]replica.Index, len(n.probeRoundReplies.logEnds))
			for i := range lasts {
				lasts[i] = n.probeRoundReplies.logEnds[i].Last.Index
			}
			n.stateMachine.Probed(now, n.probeRoundReplies.epoch, lasts)
		}
	case nodeEventLeadResult:
		if ev.epoch != n.stateMachine.State().Promised {
			return // the result is for an epoch that has ended
		}
		if errors.Is(ev.err, coord.ErrMustReopen) {
			n.stateMachine.StepDown(now) // the next epoch reopens the engine
			return
		}
		if ev.err != nil {
			n.log.Error("elected leader cannot serve the committed data", logevent.LeaderCannotServe.Attr(),
				"epoch", ev.epoch, "err", ev.err)
			n.stateMachine.DiskFailed(now)
			return
		}
		n.stateMachine.Opened(now, ev.epoch)
	case nodeEventElectionFetchDone:
		n.onElectionFetchDone(ev)
	case nodeEventBulkFrame:
		n.dispatchBulkFrame(ev)
	case nodeEventDiskFailed:
		n.diskFailed = true
		n.log.Error("disk failed; this node neither leads nor votes until it is restarted",
			logevent.NodeDiskFailed.Attr(), "err", ev.err)
		n.stateMachine.DiskFailed(now)
	case nodeEventRunFunc:
		ev.run()
	case nodeEventEngineReopened:
		n.onEngineReopened(ev.engine, ev.err)
	case nodeEventHandOver:
		n.shutdown.beginHandOver(now)
	case nodeEventClose:
		n.shutdown.beginClose(now)
	}
}

// executeOutputs executes the state machine's outputs in order. While no engine is open, the outputs that need the logs
// are postponed.
func (n *Node) executeOutputs() {
	for {
		// Clients need not wait for this node's disk or logs. It names itself only in startLeading.
		if leader := n.stateMachine.AnnouncedLeader(n.now()); leader != n.opts.Self {
			n.leaderAddr.Store(n.clientAddrsByNode[leader])
		}
		outs := n.stateMachine.Take()
		if len(outs) == 0 {
			return
		}
		for _, o := range outs {
			if n.outputNeedsLogs(o) && n.engine.Load() == nil {
				if _, again := o.(replica.LeaderCommits); again {
					continue // the next heartbeat repeats it
				}
				n.reopener.postpone(o)
				continue
			}
			n.executeOutput(o)
		}
	}
}

func (n *Node) outputNeedsLogs(o replica.Output) bool {
	switch o.(type) {
	case replica.FenceLogs, replica.FetchLog, replica.Lead, replica.PeerJoined, replica.PeerLeft, replica.FollowLeader,
		replica.LeaderCommits, replica.ProbeLogs, replica.StartCatchup, replica.SetRoom:
		return true
	}
	return false
}

func (n *Node) executeOutput(o replica.Output) {
	switch o := o.(type) {
	case replica.SendMessage:
		n.opts.Peers.Message(o.To, &o.Message)
	case replica.Persist:
		n.stateFile.Save(toStoredReplicaState(o.State), func(err error) {
			if err != nil {
				n.reportDiskFailure(fmt.Errorf("persisting this node's vote: %w", err))
				return
			}
			n.stateMachine.Persisted(n.now(), o.Token)
		})
	case replica.FormedCluster:
		n.log.Info("cluster formed", logevent.ClusterFormed.Attr(), "cluster", fmt.Sprintf("%x", o.Cluster),
			"logs", o.Logs)
		n.logShardCountMismatch(int(o.Logs))
		n.reopenEngine(int(o.Logs))
	case replica.FenceLogs:
		n.fenceLogs(o.Epoch)
	case replica.FetchLog:
		n.startElectionFetch(o)
	case replica.Lead:
		n.startLeading(o.Epoch)
	case replica.PeerJoined:
		for i, s := range n.shards() {
			if i < len(o.Ends) {
				s.OnPeerJoined(o)
			}
		}
	case replica.PeerLeft:
		for _, s := range n.shards() {
			s.OnPeerLeft(o.Peer)
		}
	case replica.FollowLeader:
		n.followLeader(o)
	case replica.LeaderCommits:
		n.onLeaderCommits(&o)
	case replica.Serve:
		n.startServing()
	case replica.StopServing:
		n.stopServing(o)
	case replica.Drain:
		n.leaderTransfer.beginUnfitDrain(n, o.Successor)
	case replica.ProbeLogs:
		n.writeProbeRounds(o.Epoch)
	case replica.SetQuorum:
		n.applyQuorumState(o)
	case replica.SetRoom:
		n.diskMonitor.refuseIfMajorityFull(o, n.engine.Load().Control().Shards)
	case replica.StartCatchup:
		// This output may have been postponed while another catch-up of the log completed. If a catch-up that is no
		// longer wanted were started, the state machine would ignore its completion and never follow a leader again.
		if n.stateMachine.Catching(o.Log) {
			n.startCatchup(o)
		}
	case replica.Event:
		n.logReplicaEvent(o)
	}
}

// onLeaderCommits passes a heartbeat's commit indexes to the logs. After a gap, the first heartbeats may be stale,
// because they were queued while this node was frozen. The node then counts as behind until its logs have reached the
// commit indexes of later heartbeats.
func (n *Node) onLeaderCommits(o *replica.LeaderCommits) {
	now, beat := n.now(), n.opts.heartbeat()
	if now-n.lastHeartbeatAt > heartbeatGapIntervals*beat {
		staleFor := staleHeartbeatIntervals * beat
		if n.resumedFromFreezeAt <= n.lastHeartbeatAt {
			staleFor = min(staleFor, heartbeatBurstWindow) // this process kept running during the gap
		}
		n.heartbeatsStaleUntil = now + staleFor
	}
	n.lastHeartbeatAt = now
	for i, c := range o.Commits {
		if s := n.shard(i); s != nil {
			s.ApplyLeaderCommit(o.Epoch, c, now < n.heartbeatsStaleUntil)
			n.logStates.getOrCreate(i).commitLag.onHeartbeat(now, c)
		}
	}
}

// followerMayStillLag reports whether a recovering follower should still count as behind. It should while its last
// heartbeat is old, and while a shard has yet to process a heartbeat that may be outdated. In both cases the follower
// could soon be marked as behind again, which would make its health flap. The parameter was is the previous status.
func (n *Node) followerMayStillLag(was *NodeStatus) bool {
	leader, epoch := n.stateMachine.Leader()
	if leader == 0 || leader == n.opts.Self {
		return false
	}
	recovering := was.LeaderName == "" || was.Epoch != epoch || was.Behind || was.Refilling || was.Stalled ||
		n.isFrozen()
	silent := n.now()-n.lastHeartbeatAt > maxHeartbeatAgeIntervals*n.opts.heartbeat()
	return recovering && (silent || n.logStates.any((*logState).hasStaleHeartbeat))
}

// shards returns the engine's shards, or none while there is no engine. Any goroutine may call it.
func (n *Node) shards() shard.Set {
	if e := n.engine.Load(); e != nil {
		return e.Control().Shards
	}
	return nil
}

// shard returns the shard of a log, or nil if there is no engine or no such log.
func (n *Node) shard(log int) *shard.Shard {
	if shards := n.shards(); log < len(shards) {
		return shards[log]
	}
	return nil
}

// publishNodeStatus updates the status that other goroutines read.
func (n *Node) publishNodeStatus() {
	n.publishFeatureLevels()
	leader, epoch := n.stateMachine.Leader()
	st := NodeStatus{
		Epoch: epoch, Role: n.stateMachine.Role(), Standing: n.stateMachine.Standing(), Cluster: n.stateMachine.State().Cluster,
		Quorum: n.latestStatus.Load().Quorum, FullDisks: n.diskMonitor.fullDisks(),
		Reopening: n.reopener.inProgress, Stalled: n.diskStalled, Diverged: n.diverged,
		Serving: n.servingEngine.Load() != nil && n.stateMachine.Serving(n.now()),
		Behind:  n.reopener.inProgress || n.logStates.any((*logState).isIncomplete) || n.now() < n.heartbeatsStaleUntil,
		Failed:  n.diskFailed || n.fatalErr != nil || n.stateMachine.Failed(),
		Unfit:   n.fitness.reportedUnfitness,
	}
	if h := n.clientAddrsByNode[leader]; h != nil {
		st.LeaderName, st.LeaderAddr = h.name, h.addr
	}
	announced := n.stateMachine.AnnouncedLeader(n.now())
	if h := n.clientAddrsByNode[announced]; h != nil {
		st.ReferralName, st.ReferralAddr = h.name, h.addr
	}
	n.announcer.update(n.now(), announced, &st)
	st.CatchupStalled = n.logStates.any((*logState).isCatchupStalled)
	st.ReopenAwaitsWrite = st.Stalled && n.writeStalled && n.reopener.closingEngine.Load() != nil
	st.Refilling = !st.Serving && (st.Standing != replica.Voter || n.logStates.any((*logState).isRebuilding))
	n.leaderLeaseEnd.Store(int64(n.stateMachine.LeaseEnd()))
	n.updateReadRole(&st)
	was := n.latestStatus.Load()
	st.Behind = st.Behind || n.followerMayStillLag(was) // after updateReadRole, so that reads continue
	if st == *was {
		return
	}
	changed := st // the copy keeps st off the heap: this runs every turn
	n.latestStatus.Store(&changed)
	if st.Cluster != was.Cluster && was.Cluster != (replica.ClusterID{}) && n.opts.Rejoin != nil {
		n.opts.Rejoin()
	}
}

// Status returns the node's current status. Any goroutine may call it.
func (n *Node) Status() NodeStatus {
	st := *n.latestStatus.Load()
	st.Frozen = n.isFrozen()
	return st
}

// Engine returns the engine, or nil while there is none. Any goroutine may call it.
func (n *Node) Engine() *engine.Engine { return n.engine.Load() }

// Identity returns the cluster id and the number of logs, which this node reports to peers when they connect. Any
// goroutine may call it.
func (n *Node) Identity() (cluster replica.ClusterID, logs int) {
	logs = len(n.shards())
	return n.latestStatus.Load().Cluster, logs
}

// These constants give the default size of the committed rounds that a log keeps in memory for lagging followers. It is
// the smaller of maxHistoryBytes and Options.MemoryBytes / historyMemoryDivisor.
const (
	maxHistoryBytes      = 48 << 20
	historyMemoryDivisor = 8
)

func (o *NodeOptions) historyBytes() int64 {
	return cmp.Or(o.HistoryBytes, min(maxHistoryBytes, o.Engine.MemoryBytes/historyMemoryDivisor))
}

package engine

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/engine/internal/shard"
	"github.com/mortarmq/mortarmq/engine/mpsc"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// NodeInfo is one of a cluster's nodes.
type NodeInfo struct {
	ID replica.NodeID
	// ClientAddr is the host:port that clients are sent to when it leads.
	ClientAddr string
}

// NodeOptions configures a Node.
type NodeOptions struct {
	// Engine is what the node's engine is opened with; Shards is the number of logs of a cluster that this node forms.
	Engine Options
	Self   replica.NodeID
	// Name is what operators know a node by, be it one of the cluster's or not; nil: its number.
	Name func(replica.NodeID) string
	// Nodes are all nodes of the cluster, this one too.
	Nodes []NodeInfo
	// Rank is this node's place among the preferred leaders, from 0.
	Rank int
	// QuorumTimeout, SoftGap, SoftGapBytes and HardGap are as in replica.Config; 0 means its default.
	Heartbeat, Lease, QuorumTimeout, SoftGap, HardGap time.Duration
	SoftGapBytes                                      uint64
	// Peers sends to the other nodes.
	Peers Peers
	// HistoryBytes is how many bytes of committed rounds each log keeps in memory for followers that lag; one that lacks
	// more catches up in bulk. 0 means 48 MiB, an eighth of Engine.MemoryBytes at most.
	HistoryBytes int64
	// OffloadBytes is the traffic per second and shard, committed or read from disk, from which the leader refers consumers with a backlog
	// to a follower; 0 means never.
	OffloadBytes int64
	// Rejoin is called when what this node tells the others about itself (Identity) has changed; nil: nobody is told.
	Rejoin func()
	// Random is a source of random numbers that differs between nodes and starts; nil means the system's.
	Random func() uint64
}

// stallAfter is how old a flush may become before this node gives up leading.
const stallAfter = 2 * time.Second

// resignFor is how long a leader that ends waits for what is on its way to commit.
const resignFor = time.Second

// A leader is silent when it has missed silentBeats heartbeats; what it says then is believed after doubtBeats. A node that ran all
// the time has read what came when it came: at most the network has held something up, and then that comes within burstFor.
const (
	silentBeats = 5
	doubtBeats  = 3
	burstFor    = 300 * time.Millisecond
)

// frozenAfter is for how long the control loop, which looks every lookEvery, may not have run until its picture of the node is old.
const frozenAfter = time.Second

// Node is a broker as one of a cluster: it carries out what replica.Node decides, with an engine that stands by, leads or is
// being opened anew. Its control loop is a goroutine of its own, locked to its thread; what clients and other nodes send may
// be handed in from any goroutine.
//
// A node that stops leading opens its engine anew: what it had in memory of unfinished proposals is of no use any more, and
// recovery knows how to begin.
type Node struct {
	opts    NodeOptions
	log     *slog.Logger
	cluster port.Cluster
	inbox   *mpsc.Queue[nodeEvent]
	done    chan struct{}

	// Read by other goroutines.
	engine   atomic.Pointer[Engine] // open
	serving  atomic.Pointer[Engine] // takes clients' requests
	leader   atomic.Pointer[hint]   // nil if unknown
	status   atomic.Pointer[NodeStatus]
	device   runloop.DeviceRef
	identity identity
	turned   atomic.Int64 // when the control loop has run last
	ages     *coord.AgeClock
	levels   levelReports
	reads    nodeReads
	early    earlyRequests
	transfer leaderTransfer

	// The rest is the control loop's.
	nodes   map[replica.NodeID]*hint
	disk    Device
	pool    *ring.Pool
	file    *wal.ReplicaFile
	machine *replica.Node

	reopener reopener
	disks    diskMonitor
	source   catchupSource
	shutdown shutdown

	led replica.Epoch // the epoch that the engine leads or led in
	// deposed: the engine has led and won't be opened anew before a restart. It still follows and vouches for rounds, but it counts
	// sequences that were never committed, and so can't say what it lacks.
	deposed bool
	fencing gather
	opened  gather
	probing gather
	logs    logStates
	// heardAt is when the leader's last heartbeat was taken; until doubtUntil none is believed to be recent. thawedAt is when the
	// control loop has run again after it was frozen.
	heardAt, doubtUntil, thawedAt time.Duration
	// diverged: a log of this node and the leader's differ where they are committed.
	diverged  bool
	hopefulAt time.Duration // when another node could last be expected to take over for damaged logs
	lastFetch uint32
	stalled   bool
	broken    bool // the disk has failed, for as long as this process lives
	progress  replica.Progress
	spare     []nodeEvent
	nap       runloop.Nap // of a stepped node
	err       error
}

// NodeStatus is what the node is at the moment, for operators.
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
	// Frozen says that the control loop has not run for a while: the process was suspended, or hangs. All else is from before.
	Frozen bool
	// Stalled says that the disk has not completed a flush for long: the node doesn't lead, and vouches for nothing.
	Stalled bool
	// Behind says that a follower has yet to get what was committed without it, since its start or since it fell behind what the
	// leader has in memory. It counts all the same, with what it has.
	Behind bool
	// Refilling says that the node's data is incomplete: it is not a voter yet, or catches up from the leader's files.
	Refilling bool
	// FullDisks are the disks that are nearly full, as far as this node knows: a leader of all, the others of their own.
	FullDisks FullDisks
	// Diverged says that this node and a leader have committed different things (0x6009): nothing more is taken from it.
	Diverged bool
	// Failed says that the engine could not be opened, or can't serve what is committed, or that the disk has failed: this node neither
	// leads nor votes until it is restarted.
	Failed bool
}

type nodeEventKind uint8

const (
	nodeMessage nodeEventKind = iota
	nodeConnected
	nodeDisconnected
	nodeFenced
	nodeLogOpened
	nodeProbed
	nodeServed
	nodeFetched
	nodeBulk
	nodeFailed
	nodeDo
	nodeReopened
	nodeLeave
	nodeClose
)

type nodeEvent struct {
	kind    nodeEventKind
	from    replica.NodeID
	message *replica.Message
	epoch   replica.Epoch
	asked   uint64 // see gather
	log     int
	end     replica.End
	id      uint32
	frame   peerwire.BulkFrame
	payload peerwire.Payload
	engine  *Engine
	err     error
	do      func()
}

// do has f run on the control loop.
func (n *Node) do(f func()) { n.inbox.Push(nodeEvent{kind: nodeDo, do: f}) }

// OpenNode reads what the node has promised, opens its engine if it belongs to a cluster already, and starts its control
// loop. The transport may deliver from then on; Peers must take what is sent.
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
	n := &Node{opts: o, log: o.Engine.Logger, done: make(chan struct{})}
	n.ages = coord.NewAgeClock(n.now, n.opts.Engine.wallMs)
	n.cluster = port.Cluster{Self: o.Self, Peers: o.Peers, Name: o.Name}
	for _, info := range o.Nodes {
		n.cluster.Nodes = append(n.cluster.Nodes, info.ID)
	}
	slices.Sort(n.cluster.Nodes)
	n.reads.init(&o, n.now())
	n.setClientAddrs(o.Nodes)
	n.log = n.log.With("node", o.Name(o.Self))
	n.inbox = mpsc.New[nodeEvent](n.device.Wake)
	n.reopener = reopener{log: n.log, stepped: o.Engine.Stepped, deliver: n.deliverEngine}
	n.status.Store(&NodeStatus{Role: "starting"})
	if o.Engine.Stepped {
		return n, n.open()
	}
	ready := make(chan error, 1)
	go n.run(ready)
	if err := <-ready; err != nil {
		<-n.done
		return nil, err
	}
	return n, nil
}

// run is the control loop's goroutine.
func (n *Node) run(ready chan<- error) {
	runloop.Dedicate("node")
	defer close(n.done)
	if err := n.open(); err != nil {
		ready <- err
		return
	}
	ready <- nil
	for !n.shutdown.ended {
		progress, next := n.turn()
		if progress || n.shutdown.ended || !n.inbox.Sleep() {
			continue
		}
		timeout := max(next-n.now(), 0)
		if _, err := n.disk.Wait(timeout); err != nil {
			n.failed(fmt.Errorf("waiting for the disk: %w", err))
			time.Sleep(10 * time.Millisecond)
		}
		n.inbox.Awake()
	}
	n.end()
}

// failed tells the control loop that a disk has failed. Any goroutine.
func (n *Node) failed(err error) { n.inbox.Push(nodeEvent{kind: nodeFailed, err: err}) }

// now is the clock of leases: monotonic, and it goes on while the machine is suspended.
func (n *Node) now() time.Duration {
	if c := n.opts.Engine.Clock; c != nil {
		return c.Now()
	}
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic(fmt.Sprintf("engine: CLOCK_BOOTTIME: %v", err)) // there since Linux 2.6.39
	}
	return time.Duration(ts.Nano())
}

// turn does everything that can be done without blocking, and returns when the next turn is due.
func (n *Node) turn() (progress bool, next time.Duration) {
	n.thaw()
	events := n.inbox.Drain(n.spare)
	for i := range events {
		n.handle(&events[i])
		n.carryOut()
	}
	n.spare = events
	n.look()
	if now := n.now(); now >= n.machine.Deadline() {
		n.machine.Tick(now)
	}
	n.carryOut()
	next = min(n.stepCatchups(n.now()), n.stepFetches(n.now()))
	progress = n.disk.Poll() > 0
	n.carryOut()
	if n.stepTransfer() {
		next = 0
	}
	n.publish()
	n.closeStep()
	n.turned.Store(int64(n.now()))
	// A flush that hangs is seen by looking, and so is progress.
	now := n.now()
	return progress || len(events) > 0, max(min(next, n.machine.Deadline(), now+lookEvery), now+minPause)
}

// thaw notes that the control loop runs again, if it was frozen.
func (n *Node) thaw() {
	if n.frozen() {
		n.thawedAt = n.now()
	}
}

// frozen tells whether the control loop has not run for a while. Any goroutine.
func (n *Node) frozen() bool {
	turned := time.Duration(n.turned.Load())
	return turned != 0 && n.now()-turned > frozenAfter
}

// minPause keeps the control loop from spinning on something that is due and can't be done.
const minPause = time.Millisecond

// lookEvery bounds how old the machine's picture of the logs gets.
const lookEvery = 50 * time.Millisecond

// look tells the machine how far the logs are.
func (n *Node) look() {
	e := n.engine.Load()
	if e == nil {
		n.reopener.retry(n.now())
		if !n.stalled && n.reopener.slow(n.now()) {
			n.stalled = true
			n.log.Warn("reopening the engine is slow; this node cannot lead until it is open", logevent.ReopenSlow.Attr(), "after", stallAfter)
			n.machine.DiskStalled(n.now(), true)
		}
		return
	}
	stalled := false
	for i, s := range e.shards {
		changed, since := s.Progress(&n.progress)
		if changed {
			n.machine.Progress(n.now(), i, &n.progress)
			n.diverged = n.diverged || n.progress.Diverged
			n.logs.at(i).lacking = !n.progress.Complete
		}
		stalled = stalled || since != 0 && e.now()-since > stallAfter && n.now()-n.thawedAt > stallAfter // it may be the process that stood still
	}
	if n.logs.any((*logState).isDamaged) {
		n.giveWay()
	}
	if n.logs.any((*logState).isRepairing) {
		n.repair(e)
	}
	n.disks.compareSpeeds(n.now(), e.shards, n.serving.Load() != nil)
	n.disks.updateSpace(n.now(), e.shards.Room())
	n.disks.sendTrimmed(n.now(), e.coord)
	if stalled != n.stalled {
		n.stalled = stalled
		if stalled {
			n.log.Error("disk flush stalled; this node cannot lead until it completes", logevent.DiskStalled.Attr(), "after", stallAfter)
		}
		n.machine.DiskStalled(n.now(), stalled)
	}
}

func (n *Node) handle(ev *nodeEvent) {
	now := n.now()
	switch ev.kind {
	case nodeMessage:
		n.machine.Receive(now, ev.from, *ev.message)
	case nodeConnected:
		n.machine.Connected(now, ev.from)
	case nodeDisconnected:
		n.machine.Disconnected(now, ev.from)
	case nodeFenced:
		if n.fencing.take(ev.asked, ev.log, ev.end) {
			n.fencedAll()
		}
	case nodeLogOpened:
		if n.opened.take(ev.asked, ev.log, ev.end) {
			n.openedAll()
		}
	case nodeProbed:
		if n.probing.take(ev.asked, ev.log, ev.end) {
			lasts := make([]replica.Index, len(n.probing.ends))
			for i := range lasts {
				lasts[i] = n.probing.ends[i].Last.Index
			}
			n.machine.Probed(now, n.probing.epoch, lasts)
		}
	case nodeServed:
		if ev.epoch != n.machine.State().Promised {
			return // it leads no more
		}
		if ev.err != nil {
			n.log.Error("elected leader cannot serve the committed data", logevent.LeaderCannotServe.Attr(), "epoch", ev.epoch, "err", ev.err)
			n.machine.DiskFailed(now)
			return
		}
		n.machine.Opened(now, ev.epoch)
	case nodeFetched:
		n.fetched(ev)
	case nodeBulk:
		n.bulk(ev)
	case nodeFailed:
		n.broken = true
		n.log.Error("disk failed; this node neither leads nor votes until it is restarted", logevent.NodeDiskFailed.Attr(), "err", ev.err)
		n.machine.DiskFailed(now)
	case nodeDo:
		ev.do()
	case nodeReopened:
		n.reopened(ev.engine, ev.err)
	case nodeLeave:
		n.shutdown.beginHandOver(now)
	case nodeClose:
		n.shutdown.beginClose(now)
	}
}

// carryOut does what the machine wants done, in order. What needs the logs waits while there are none.
func (n *Node) carryOut() {
	for {
		outs := n.machine.Take()
		if len(outs) == 0 {
			return
		}
		for _, o := range outs {
			if n.needsLogs(o) && n.engine.Load() == nil {
				if _, again := o.(replica.LeaderCommits); again {
					continue // the next heartbeat says the same
				}
				if f, follows := o.(replica.FollowLeader); follows {
					n.leader.Store(n.nodes[f.Leader]) // clients needn't wait for the logs
				}
				n.reopener.postpone(o)
				continue
			}
			n.carry(o)
		}
	}
}

// needsLogs tells whether an output is for the logs.
func (n *Node) needsLogs(o replica.Output) bool {
	switch o.(type) {
	case replica.FenceLogs, replica.FetchLog, replica.Lead, replica.PeerJoined, replica.PeerLeft, replica.FollowLeader,
		replica.LeaderCommits, replica.ProbeLogs, replica.StartCatchup, replica.SetRoom:
		return true
	}
	return false
}

func (n *Node) carry(o replica.Output) {
	switch o := o.(type) {
	case replica.SendMessage:
		n.opts.Peers.Message(o.To, &o.Message)
	case replica.Persist:
		n.file.Save(stateOf(o.State), func(err error) {
			if err != nil {
				n.failed(fmt.Errorf("persisting this node's vote: %w", err))
				return
			}
			n.machine.Persisted(n.now(), o.Token)
		})
	case replica.FormedCluster:
		n.log.Info("cluster formed", logevent.ClusterFormed.Attr(), "cluster", fmt.Sprintf("%x", o.Cluster), "logs", o.Logs)
		n.reopen(int(o.Logs))
	case replica.FenceLogs:
		n.fence(o.Epoch)
	case replica.FetchLog:
		n.fetch(o)
	case replica.Lead:
		n.lead(o.Epoch)
	case replica.PeerJoined:
		for i, s := range n.shards() {
			if i < len(o.Ends) {
				s.PeerJoined(o)
			}
		}
	case replica.PeerLeft:
		for _, s := range n.shards() {
			s.PeerLeft(o.Peer)
		}
	case replica.FollowLeader:
		n.follow(o)
	case replica.LeaderLost:
		n.leader.Store(nil)
	case replica.LeaderCommits:
		n.hear(&o)
	case replica.Serve:
		n.serve()
	case replica.StopServing:
		n.stopServing(o)
	case replica.ProbeLogs:
		n.probe(o.Epoch)
	case replica.SetQuorum:
		n.setQuorum(o)
	case replica.SetRoom:
		n.disks.setRoom(o, n.engine.Load().shards)
	case replica.StartCatchup:
		// It may have waited while another catch-up ended: the machine would hear nothing of the end of this one, and follow
		// nobody behind it.
		if n.machine.Catching(o.Log) {
			n.startCatchup(o)
		}
	case replica.Event:
		n.tell(o)
	}
}

// hear takes from a heartbeat what the leader has committed. After a silence what this node knows of that is old, and so may the
// first heartbeats be, which have waited while it was frozen: it counts as behind until it has what later ones name.
func (n *Node) hear(o *replica.LeaderCommits) {
	now, beat := n.now(), cmp.Or(n.opts.Heartbeat, replica.DefaultHeartbeat)
	if now-n.heardAt > silentBeats*beat {
		doubt := doubtBeats * beat
		if n.thawedAt <= n.heardAt {
			doubt = min(doubt, burstFor) // there was an election, say
		}
		n.doubtUntil = now + doubt
	}
	n.heardAt = now
	for i, c := range o.Commits {
		if s := n.shard(i); s != nil {
			s.LeaderCommit(o.Epoch, c, now < n.doubtUntil)
		}
	}
}

// shards returns the engine's shards, or none while there is no engine. Any goroutine may call it.
func (n *Node) shards() shard.Set {
	if e := n.engine.Load(); e != nil {
		return e.shards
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

// publish makes the node's state readable.
func (n *Node) publish() {
	n.publishLevels()
	leader, epoch := n.machine.Leader()
	st := NodeStatus{
		Epoch: epoch, Role: n.machine.Role(), Standing: n.machine.Standing(),
		Cluster: n.machine.State().Cluster, Serving: n.serving.Load() != nil && n.machine.Serving(n.now()), Reopening: n.reopener.active, Behind: n.reopener.active || n.logs.any((*logState).isLacking) || n.now() < n.doubtUntil, Diverged: n.diverged, Failed: n.broken || n.err != nil || n.machine.Failed(), Stalled: n.stalled,
		Quorum: n.status.Load().Quorum, FullDisks: n.disks.full(),
	}
	if h := n.nodes[leader]; h != nil {
		st.LeaderName, st.LeaderAddr = h.name, h.addr
	}
	st.Refilling = !st.Serving && (st.Standing != replica.Voter || n.logs.any((*logState).isInFlux))
	n.publishReads(&st)
	was := n.status.Load()
	if st == *was {
		return
	}
	changed := st // st itself stays off the heap: this runs every turn
	n.status.Store(&changed)
	if st.Cluster != was.Cluster && was.Cluster != (replica.ClusterID{}) && n.opts.Rejoin != nil {
		n.opts.Rejoin()
	}
}

// Status returns what the node is at the moment. Any goroutine.
func (n *Node) Status() NodeStatus {
	st := *n.status.Load()
	st.Frozen = n.frozen()
	return st
}

// Engine returns the engine, nil while there is none. Any goroutine.
func (n *Node) Engine() *Engine { return n.engine.Load() }

// Identity is what this node tells the others when they connect. Any goroutine.
func (n *Node) Identity() (cluster replica.ClusterID, logs int) {
	logs = len(n.shards())
	return n.status.Load().Cluster, logs
}

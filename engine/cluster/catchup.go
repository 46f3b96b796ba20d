package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// catchupReceiver is the control loop's state for one log that is receiving a catch-up from another node, the source.
// The log stays intact until the first data arrives, so an unavailable source does no harm. At that point the node
// persists the log's floor, which is a committed round that the log must reach again. Only then does it discard the
// log's uncommitted rounds.
type catchupReceiver struct {
	request replica.StartCatchup
	// electionFetch is set if this node has won an election and needs the catch-up in order to lead.
	electionFetch *electionRoundFetch
	transfer      peerwire.Transfer
	stage         catchupStage
	// mustReachRound is a committed point that the log must reach before it counts as complete.
	mustReachRound replica.Point
	// heldFrames are the frames that arrived before the shard was ready to accept them.
	heldFrames []heldCatchupFrame
	// A nearly full disk allows only a trial transfer, whose frames are kept in memory and written only if all of them
	// arrive; see onLowSpaceTrialFrame. isLowSpaceTrial is set while a trial is being received, and
	// trialTransferComplete once all of it has arrived.
	isLowSpaceTrial, trialTransferComplete bool
	// nextLowSpaceTrialAt is the earliest time for another trial transfer.
	nextLowSpaceTrialAt time.Duration
	// trialReceivedBytes counts the payload bytes of the current trial transfer.
	trialReceivedBytes int64
	progressFile       *wal.CatchupFile
	// requestRetryAt is when to repeat the request if nothing arrives, or 0.
	requestRetryAt time.Duration
	lastFrameAt    time.Duration
	// storedRoundCount is how many rounds the shard had stored when postponeRetryWhileStoring last looked.
	storedRoundCount uint64
	// afterProgressSaved is set if saving the progress file failed for lack of disk space or file descriptors. The save
	// is retried at saveRetryAt, and this function is called when it succeeds.
	afterProgressSaved func()
	saveRetryAt        time.Duration
	// nextSpaceReclaimAt is the earliest time at which reclaimDamagedDataSpace may again ask the stores to delete
	// damaged segments.
	nextSpaceReclaimAt time.Duration
	// suspectConfirmDeadline is the latest time to send a repair's first request. Until then, the request waits for the
	// leader to confirm that it knows that this node is suspect.
	suspectConfirmDeadline time.Duration
}

type heldCatchupFrame struct {
	frame   peerwire.BulkFrame
	payload peerwire.Payload
}

type catchupStage uint8

const (
	// In catchupRequesting, data has been requested, and nothing is discarded yet.
	catchupRequesting catchupStage = iota
	// In catchupSavingProgress, the progress file is being saved, before anything is discarded.
	catchupSavingProgress
	// In catchupReceiving, the uncommitted rounds are discarded, and frames go to the shard.
	catchupReceiving
)

func (c *catchupReceiver) releaseHeldFrames() {
	for _, h := range c.heldFrames {
		if h.payload != nil {
			h.payload.Release()
		}
	}
	c.heldFrames = nil
}

// postponeRetryWhileStoring keeps a transfer alive while the shard stores rounds. The source is silent while it waits
// for those to be acknowledged, or for a request that follows a refill. A new request would discard the queued frames.
func (c *catchupReceiver) postponeRetryWhileStoring(now time.Duration, storedRoundCount uint64) {
	if storedRoundCount != c.storedRoundCount && c.stage == catchupReceiving && c.transfer != (peerwire.Transfer{}) {
		c.requestRetryAt = max(c.requestRetryAt, now+catchupRetryInterval)
	}
	c.storedRoundCount = storedRoundCount
}

const (
	// catchupRetryInterval is how long a node waits for more data before it repeats its catch-up request.
	catchupRetryInterval = 5 * time.Second
	// catchupWriteTimeout replaces catchupRetryInterval once everything has arrived and is being written.
	catchupWriteTimeout = time.Minute
	// lowSpaceTrialInterval is the pause between attempts to catch up on a nearly full disk. In each attempt the source
	// sends at most peerwire.FlowWindow bytes.
	lowSpaceTrialInterval = time.Minute
	// suspectAnnounceTimeout bounds the wait for a leader to learn that a node is suspect.
	suspectAnnounceTimeout = 3 * time.Second
	// maxBulkFrameWait bounds the wait for a transfer's next frame while data keeps arriving, since that data may belong
	// to other transfers. It lets the largest frame through at 150 kB/s.
	maxBulkFrameWait = 2 * time.Minute
)

// lastBulkDataAt returns when a transfer from a peer last seemed to move. On a slow link, that can be long after its
// last frame: the next one may be large, or queued after those of other logs. Repeating the request would then only
// send the same data again.
func lastBulkDataAt(peers port.Peers, from replica.NodeID, lastFrameAt, now time.Duration) time.Duration {
	meter, ok := peers.(port.BulkMeter)
	if !ok || now-lastFrameAt >= maxBulkFrameWait {
		return lastFrameAt
	}
	return max(lastFrameAt, now-meter.SinceBulkData(from))
}

// onBehindFrame handles a BEHIND frame, by which the leader reports that its memory no longer holds the next rounds
// that this node's log needs. If the shard confirms that it lacks them, the state machine starts a catch-up.
func (n *Node) onBehindFrame(from replica.NodeID, b *peerwire.Behind) {
	leader, epoch := n.stateMachine.Leader()
	log := int(b.Log)
	s := n.shard(log)
	if from != leader || b.Epoch != epoch || s == nil || n.logStates.copyOrZero(b.Log).catchup != nil {
		return
	}
	s.HandleBehindNotice(b, func() {
		n.runOnLoop(func() {
			if n.stateMachine.State().Promised != epoch {
				return // a newer epoch has begun, which cancels this notice
			}
			n.logStates.getOrCreate(log).nextCatchupFloor = b.Committed
			n.stateMachine.Behind(n.now(), log)
		})
	})
}

func (n *Node) raiseCatchupFloor(log int, p replica.Point) {
	if n.logStates.getOrCreate(log).catchupFloor.Less(p) {
		n.logStates.getOrCreate(log).catchupFloor = p
	}
}

// ensureCatchup returns a log's catch-up, creating it if necessary, and raises its mustReachRound to at least floor.
func (n *Node) ensureCatchup(log int, floor replica.Point) *catchupReceiver {
	c := n.logStates.getOrCreate(log).catchup
	if c == nil {
		c = &catchupReceiver{}
		n.logStates.getOrCreate(log).catchup = c
	}
	if c.mustReachRound.Less(floor) {
		c.mustReachRound = floor
	}
	return c
}

// startCatchup starts a catch-up, or restarts it from another leader.
func (n *Node) startCatchup(o replica.StartCatchup) {
	if n.deposedUntilRestart {
		n.log.Warn("replica is too far behind; restart this node to resync it", logevent.CatchupNeedsRestart.Attr(),
			"log", o.Log)
		return
	}
	c := n.ensureCatchup(o.Log, n.logStates.getOrCreate(o.Log).nextCatchupFloor)
	n.logStates.getOrCreate(o.Log).nextCatchupFloor = replica.Point{}
	c.request, c.suspectConfirmDeadline = o, n.now()+suspectAnnounceTimeout
	n.log.Info("replica is too far behind; catching up in bulk", logevent.CatchupStarted.Attr(), "log", o.Log,
		"leader", n.nameOf(o.Leader), "epoch", o.Epoch)
	n.requestCatchup(o.Log, c)
}

// cancelUnstartedCatchup cancels a log's catch-up if no rounds have been discarded for it yet. It is called when a new
// epoch begins, the engine is reopened or an election's fetch ends.
func (n *Node) cancelUnstartedCatchup(log int) {
	c := n.logStates.getOrCreate(log).catchup
	if c == nil || c.stage != catchupRequesting {
		return
	}
	n.stateMachine.CallOff(log)
	if !n.stateMachine.Catching(log) { // no earlier catch-up has discarded anything either
		c.releaseHeldFrames()
		n.logStates.getOrCreate(log).catchup = nil
	}
}

// saveFloorDiscardUncommitted persists the log's floor, the committed round that the log must reach again. It then lets
// the shard discard its uncommitted rounds and accept the transfer. From here on the catch-up cannot be cancelled.
func (n *Node) saveFloorDiscardUncommitted(log int, c *catchupReceiver) {
	c.stage = catchupSavingProgress
	if c.electionFetch == nil {
		n.stateMachine.GivesUp(log)
	}
	n.raiseCatchupFloor(log, c.mustReachRound)
	from := c.request.Leader
	n.saveCatchupProgress(log, c, func() {
		c.stage = catchupReceiving
		switch {
		case n.shard(log) == nil:
			c.releaseHeldFrames() // the data is requested again once the engine is open
		case c.request.Leader != from:
			// If the source changed during the save, the held frames belong to the old one.
			n.requestCatchup(log, c)
		default:
			n.forwardHeldFrames(log, c)
		}
	})
}

// forwardHeldFrames passes the held frames to the shard.
func (n *Node) forwardHeldFrames(log int, c *catchupReceiver) {
	n.beginReceivingCatchup(log, c, nil)
	for _, h := range c.heldFrames {
		n.shard(log).QueueBulkFrame(c.request.Leader, h.frame, h.payload)
	}
	c.heldFrames = nil
}

// onLowSpaceTrialFrame handles a catch-up frame while the disk is nearly full. It keeps the frame in memory, and starts
// writing only when the transfer's last frame has arrived.
//
// The frames in memory are not acknowledged, so the source stops after one flow-control window. Only a transfer that is
// small enough for the disk can therefore complete. It may even free space, because its metadata snapshot shows which
// topics have been deleted.
func (n *Node) onLowSpaceTrialFrame(log int, c *catchupReceiver, f heldCatchupFrame) {
	c.heldFrames = append(c.heldFrames, f)
	if f.payload != nil {
		c.trialReceivedBytes += int64(len(f.payload.Bytes()))
	}
	if _, last := f.frame.(*peerwire.CatchupDone); !last {
		return
	}
	if shards := n.shards(); log < len(shards) &&
		shards.DeviceOf(log).BytesForMessages < 2*c.trialReceivedBytes-n.opts.Engine.SpaceReserveBytes() {
		return // something else has filled the disk
	}
	c.isLowSpaceTrial, c.trialTransferComplete = false, true
	n.log.Info("disk nearly full; continuing catch-up because the backlog is small",
		logevent.FullDiskSmallCatchup.Attr(), "log", log, "bytes", c.trialReceivedBytes)
	if c.stage == catchupReceiving {
		n.forwardHeldFrames(log, c)
		return
	}
	n.saveFloorDiscardUncommitted(log, c)
}

// saveCatchupProgress saves the catch-up's progress file, which records the log's floor and that its rounds will be
// discarded. Once the file is durable, it calls the callback. The save is retried while disk space or file descriptors
// are exhausted. Any other error counts as a disk failure.
func (n *Node) saveCatchupProgress(log int, c *catchupReceiver, then func()) {
	c.afterProgressSaved = nil
	failed := func(err error) {
		err = fmt.Errorf("saving catch-up progress: %w", err)
		transient := []error{unix.ENOSPC, unix.EDQUOT, unix.EMFILE, unix.ENFILE}
		if !slices.ContainsFunc(transient, func(e error) bool { return errors.Is(err, e) }) {
			n.reportDiskFailure(err)
			return
		}
		n.log.Warn("cannot save catch-up progress: out of disk space or file descriptors; retrying",
			logevent.CatchupSaveRetried.Attr(), "log", log, "err", err)
		c.afterProgressSaved, c.saveRetryAt = then, n.now()+catchupSaveRetryInterval
	}
	if c.progressFile != nil && c.progressFile.Err() != nil {
		_ = c.progressFile.Close(deviceWaiter(n.disk)) // the file's error has been handled already
		c.progressFile = nil
	}
	if c.progressFile == nil {
		var err error
		c.progressFile, err = wal.OpenCatchupFile(deviceWaiter(n.disk), n.stateFileBufferPool, n.shardDir(log), log)
		if err != nil {
			failed(err)
			return
		}
	}
	floor := n.logStates.getOrCreate(log).catchupFloor
	c.progressFile.Save(wal.CatchupState{
		Leader: uint16(c.request.Leader), Epoch: wal.Epoch(c.request.Epoch), BegunMs: n.wallMs(),
		Target: wal.LogPoint{Epoch: wal.Epoch(floor.Epoch), Index: wal.LogIndex(floor.Index)},
	}, func(err error) {
		if err != nil {
			failed(err)
			return
		}
		n.logStates.getOrCreate(log).catchupUnfinished = true
		then()
	})
}

const catchupSaveRetryInterval = time.Second

func (n *Node) shardDir(log int) string { return n.opts.Engine.ShardDir(log) }

func (n *Node) wallMs() uint64 { return n.clusterTimekeeper.Clock().Ms() }

// requestCatchup starts a new transfer by sending the source the next sequence of each of the log's streams.
func (n *Node) requestCatchup(log int, c *catchupReceiver) {
	if c.stage == catchupSavingProgress {
		return // the held frames are processed first, once the save completes
	}
	if l := n.logStates.getOrCreate(log); l.repairing && !l.catchupUnfinished && n.stateMachine.Unannounced() &&
		n.now() < c.suspectConfirmDeadline {
		// Delay a repair's first request until the leader knows that this node is suspect. While serving the request,
		// the leader may find damage in its own files. If it still took this node for a voter, it would become suspect
		// too, and two suspects leave no quorum.
		c.transfer, c.requestRetryAt = peerwire.Transfer{}, n.now()+logPollInterval
		return
	}
	if c.isLowSpaceTrial { // the last trial did not complete
		c.transfer = peerwire.Transfer{}
		c.releaseHeldFrames()
	}
	c.trialTransferComplete, c.trialReceivedBytes = false, 0
	// On a nearly full disk, make this a trial transfer, which is written only if all of it fits in memory. A repair
	// that has not begun writing is exempt, because it frees space as it replaces files.
	c.isLowSpaceTrial = n.diskMonitor.isFull(log) &&
		(c.stage == catchupReceiving || !n.logStates.getOrCreate(log).repairing)
	if c.isLowSpaceTrial && n.now() < c.nextLowSpaceTrialAt {
		c.isLowSpaceTrial = false
		c.requestRetryAt = n.now() + catchupRetryInterval
		return
	}
	c.nextLowSpaceTrialAt = n.now() + lowSpaceTrialInterval
	n.lastBulkTransferID++
	c.releaseHeldFrames()
	c.transfer = peerwire.Transfer{Log: uint16(log), ID: n.lastBulkTransferID}
	c.lastFrameAt = n.now()
	c.requestRetryAt = c.lastFrameAt + catchupRetryInterval
	leader, transfer := c.request.Leader, c.transfer
	// Decide whether to ask for fragments, the intact parts of records that are damaged on the source. Ask only if the
	// log has already discarded rounds and no election waits for this catch-up. Otherwise the arrival of a fragment
	// would make an intact log discard rounds, or would extend the election's timeout.
	repair := n.logStates.getOrCreate(log).catchupUnfinished && c.electionFetch == nil && !c.isLowSpaceTrial
	positions := func(list []peerwire.Position) {
		for {
			k := min(len(list), peerwire.MaxPositions)
			f := &peerwire.Catchup{Transfer: transfer, Repair: repair, More: k < len(list), Positions: list[:k]}
			n.opts.Peers.Bulk(leader, f, nil, nil)
			if list = list[k:]; len(list) == 0 {
				return
			}
		}
	}
	if c.stage == catchupReceiving && !c.isLowSpaceTrial {
		n.beginReceivingCatchup(log, c, positions)
		return
	}
	if s := n.shard(log); s != nil {
		s.CollectCatchupPositions(positions)
	}
}

// beginReceivingCatchup makes the shard accept the transfer's frames; see shard.Shard.BeginCatchup.
func (n *Node) beginReceivingCatchup(log int, c *catchupReceiver, positions func([]peerwire.Position)) {
	transfer := c.transfer
	if s := n.shard(log); s != nil {
		s.BeginCatchup(c.request.Leader, transfer, n.logStates.getOrCreate(log).catchupFloor, c.trialTransferComplete,
			positions, func(err error) {
				n.runOnLoop(func() { n.onCatchupReceived(log, transfer, err) })
			})
	}
}

// onCatchupReceived handles the shard's result for a transfer. On success it reopens the engine to load the received
// state, and only then marks the catch-up as finished.
func (n *Node) onCatchupReceived(log int, transfer peerwire.Transfer, err error) {
	c := n.logStates.getOrCreate(log).catchup
	if c == nil || c.transfer != transfer {
		return
	}
	if err != nil {
		n.scheduleCatchupRetry(log, c, err)
		return
	}
	n.logStates.getOrCreate(log).catchup = nil
	n.logStates.getOrCreate(log).repairing = false
	if err := c.progressFile.Close(deviceWaiter(n.disk)); err != nil {
		n.log.Warn("closing the catch-up progress file failed", logevent.CatchupCloseFailed.Attr(), "log", log,
			"err", err)
	}
	n.log.Info("caught up in bulk", logevent.CatchupFinished.Attr(), "log", log)
	// If another log's catch-up has just started a reopening, that also loads this log's data.
	if !n.reopener.inProgress {
		n.reopenEngine(len(n.engine.Load().Control().Shards))
	}
	n.reopener.whenOpen(func() {
		// The log is complete again, so remove the file that records its unfinished catch-up.
		if err := wal.RemoveCatchupFile(deviceWaiter(n.disk), n.shardDir(log), log); err != nil {
			n.log.Warn("removing the progress file of a finished catch-up failed", logevent.CatchupCleanupFailed.Attr(),
				"log", log, "err", err)
		}
		n.logStates.getOrCreate(log).catchupUnfinished = false
		if s := n.shard(log); s != nil {
			s.ResumeLog()
			n.engine.Load().Control().Coordinator.CatchupEnded(log)
		}
		n.stateMachine.CaughtUp(n.now(), log) // a fetch that needed this catch-up continues
	})
}

// scheduleCatchupRetry abandons the current transfer and requests another in a second.
func (n *Node) scheduleCatchupRetry(log int, c *catchupReceiver, err error) {
	n.log.Warn("bulk catch-up was interrupted; retrying", logevent.CatchupInterrupted.Attr(), "log", log, "err", err)
	c.requestRetryAt = n.now() + time.Second
	c.transfer = peerwire.Transfer{} // the abandoned transfer's remaining frames are ignored
}

// advanceCatchups repeats the catch-up requests that got no response, and advances the transfers that this node is
// sending. It returns when to call it again.
func (n *Node) advanceCatchups(now time.Duration) (next time.Duration) {
	next = wal.Never
	leader, _ := n.stateMachine.Leader()
	shards := n.shards()
	for log := range shards {
		l := n.logStates.getOrCreate(log)
		c := l.catchup
		lags := leader != 0 && (c != nil || l.isIncomplete())
		l.catchupStall.observe(now, lags, shards.CommittedRoundCount(log), n.log, log)
		if c != nil && c.afterProgressSaved != nil {
			if now >= c.saveRetryAt {
				n.saveCatchupProgress(log, c, c.afterProgressSaved)
			}
			next = min(next, now+catchupSaveRetryInterval)
		}
		if c == nil || c.requestRetryAt == 0 || c.stage == catchupSavingProgress || n.engine.Load() == nil {
			continue
		}
		n.reclaimDamagedDataSpace(now, c)
		c.postponeRetryWhileStoring(now, shards.CommittedRoundCount(log))
		if now >= c.requestRetryAt && c.transfer != (peerwire.Transfer{}) {
			c.requestRetryAt = lastBulkDataAt(n.opts.Peers, c.request.Leader, c.lastFrameAt, now) + catchupRetryInterval
		}
		switch {
		case now < c.requestRetryAt:
		case c.stage == catchupRequesting && n.logStates.getOrCreate(log).catchupUnfinished && c.electionFetch == nil &&
			!c.isLowSpaceTrial:
			// The source sends nothing, but an earlier catch-up has already discarded this log's rounds, so nothing is
			// lost by starting without data. Starting lets the shard refill its damaged partitions from their old
			// segments, which may have records that the source cannot send.
			n.saveFloorDiscardUncommitted(log, c)
		default:
			n.requestCatchup(log, c)
		}
		next = min(next, c.requestRetryAt)
	}
	return min(next, n.catchupSource.advanceTransfers(now))
}

// reclaimDamagedDataSpace lets the stores delete segments that were set aside as damaged, as the catch-up replaces
// them. It acts only on a non-voter that is short of disk space, so that the resync does not need space for two copies.
func (n *Node) reclaimDamagedDataSpace(now time.Duration, c *catchupReceiver) {
	if now < c.nextSpaceReclaimAt || n.stateMachine.Standing() == replica.Voter ||
		n.shards().MinFreeDiskBytes() > n.opts.Engine.SpaceReserveBytes() {
		return
	}
	// Ask the stores again every second, because a reopened engine would not remember the request.
	c.nextSpaceReclaimAt = now + time.Second
	for _, s := range n.shards() {
		s.ReclaimSetAsideSegments(n.opts.Engine.DataDir)
	}
}

func (n *Node) dispatchCatchupFrame(ev *nodeEvent) {
	switch f := ev.frame.(type) {
	case *peerwire.Catchup:
		// This node may be the source if it has led, or if it has voted for the requester. A newly elected node catches
		// up from its voters.
		legitimate := n.engineLeaderEpoch != 0 || n.stateMachine.State().Candidate == ev.from
		n.catchupSource.onCatchupRequest(ev.from, f, legitimate, !n.logStates.copyOrZero(f.Log).catchupUnfinished)
	case *peerwire.CatchupAck:
		n.catchupSource.onAck(ev.from, f)
	case *peerwire.Records, *peerwire.Skip, *peerwire.Snapshot, *peerwire.CatchupDone, *peerwire.CatchupCancel:
		n.receiveCatchupFrame(ev)
	default:
	}
}

// receiveCatchupFrame passes a transfer's frame to the shard, or holds it until the log can accept it. It clears
// ev.payload if it has taken over the duty to release the payload.
func (n *Node) receiveCatchupFrame(ev *nodeEvent) {
	t := ev.frame.Of()
	c := n.logStates.copyOrZero(t.Log).catchup
	if c == nil || c.transfer != t || c.request.Leader != ev.from || n.shard(int(t.Log)) == nil {
		return
	}
	c.lastFrameAt = n.now()
	c.requestRetryAt = c.lastFrameAt + catchupRetryInterval
	if _, last := ev.frame.(*peerwire.CatchupDone); last && !c.isLowSpaceTrial {
		c.requestRetryAt = c.lastFrameAt + catchupWriteTimeout
	}
	cancel, refused := ev.frame.(*peerwire.CatchupCancel)
	switch {
	case c.electionFetch == nil:
	case refused:
		// Asking again could keep this node elected forever, and prevent an election that does not need this peer.
		n.failElectionFetch(c.electionFetch, fmt.Errorf("the peer ended the transfer: %s", cancel.Reason))
		if c.stage == catchupRequesting {
			return // failElectionFetch has cancelled the catch-up
		}
	default:
		n.stateMachine.Fetching(c.lastFrameAt, c.electionFetch.request.Epoch) // extends the election's timeout
	}
	switch {
	case c.isLowSpaceTrial && !refused:
		n.onLowSpaceTrialFrame(int(t.Log), c, heldCatchupFrame{ev.frame, ev.payload})
	case c.stage == catchupReceiving && !c.isLowSpaceTrial:
		n.shard(int(t.Log)).QueueBulkFrame(ev.from, ev.frame, ev.payload)
	case refused && (c.stage == catchupRequesting || c.isLowSpaceTrial):
		n.scheduleCatchupRetry(int(t.Log), c, fmt.Errorf("the leader ended the transfer: %s", cancel.Reason))
		return
	default:
		c.heldFrames = append(c.heldFrames, heldCatchupFrame{ev.frame, ev.payload})
		if c.stage == catchupRequesting {
			n.saveFloorDiscardUncommitted(int(t.Log), c)
		}
	}
	ev.payload = nil
}

package shard

import (
	"errors"
	"log/slog"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/fairqueue"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxIncomingRounds bounds the rounds from the leader that wait for the journal. The transport bounds their bytes.
	maxIncomingRounds = 1 << 14
	// maxIncomingRoundsDiskFull replaces maxIncomingRounds while the first incoming round waits for disk space.
	maxIncomingRoundsDiskFull = 16
	// roundResendTimeout is how long a leader waits for an acknowledgement before it sends the rounds again.
	roundResendTimeout = time.Second
	// spacePollInterval is how often a follower that waits for disk space checks for it.
	spacePollInterval = 50 * time.Millisecond
)

// replicaRound is the replication state of a round in flight.
type replicaRound struct {
	round       *wal.Round    // holds one reference to the round
	point       replica.Point // the round's epoch and index in the log
	writeTicket uint64        // identifies the round's write to replica.Log.Flushed
	sealedAt    time.Duration
	// cumulativeBytes is the value of replication.sealedBytes just after this round was sealed.
	cumulativeBytes int64
	// flushed is set once the round is on this node's disk. handedOver is set once it is committed, the coordinator has
	// it, and its producers have their responses.
	flushed, handedOver bool
	// recoveredUncommitted is set if recovery found the round in the journal and did not know it to be committed.
	recoveredUncommitted bool
}

type frameKind uint8

const (
	frameAppend  frameKind = iota // a round or probe from the leader
	frameFetched                  // a round that this node fetched to complete its log before leading
	frameFlushed                  // a follower's acknowledgement
	frameReject                   // a follower's refusal
	frameCatchup                  // a part of a bulk catch-up
)

// peerFrame is a frame from another node on its way to a shard. It is pooled, and owns its payload.
type peerFrame struct {
	kind         frameKind
	peer         replica.NodeID
	appendFrame  peerwire.Append
	flushedFrame peerwire.Flushed
	rejectFrame  peerwire.Reject
	bulkFrame    peerwire.BulkFrame
	payload      peerwire.Payload
	arrivedAt    time.Duration // set only for a frameFlushed
}

var framePool = sync.Pool{New: func() any { return new(peerFrame) }}

func newFrame(kind frameKind, from replica.NodeID, payload peerwire.Payload) *peerFrame {
	pf := framePool.Get().(*peerFrame)
	pf.kind, pf.peer, pf.payload = kind, from, payload
	return pf
}

func (pf *peerFrame) recycle() {
	*pf = peerFrame{}
	framePool.Put(pf)
}

func (pf *peerFrame) releaseAndRecycle() {
	if pf.payload != nil {
		pf.payload.Release()
	}
	pf.recycle()
}

func (pf *peerFrame) payloadData() []byte {
	if pf.payload == nil {
		return nil
	}
	return pf.payload.Bytes()
}

// replication is a shard's cluster state. It tracks which rounds the log has, which of them each follower needs, and
// which are committed. Except for the atomics, its state belongs to the shard's goroutine.
//
// Rounds stay in Shard.inFlightRounds, in log order, until they are both committed and flushed here. After that, the
// most recent ones are kept in the field history, so that a follower that was briefly away gets them from memory.
type replication struct {
	shard            *Shard
	self             replica.NodeID
	log              *replica.Log
	minAcceptedEpoch replica.Epoch    // the log refuses epochs below this one
	catchupReceiver  *catchupReceiver // set during a bulk catch-up
	peers            port.Peers
	nodeName         func(replica.NodeID) string
	peerIDs          []replica.NodeID
	logger           *slog.Logger

	commitLatency commitLatencyEstimator
	commitWindow  fairqueue.CommitWindow
	// lastCommitAdvancingPeer is the follower whose acknowledgement last advanced the commit index.
	lastCommitAdvancingPeer replica.NodeID
	// flushLatencyEstimators has one estimate for each node: this node's first, then the peers' in the order of
	// peerIDs. The peers' estimates are updated only while this node leads.
	flushLatencyEstimators []flushLatencyEstimator
	// readOnlyRefusal is the error for publishes while nothing can be committed. quorumDiskFullRefusal is the error
	// while no majority of the nodes has disk space. Each is nil otherwise.
	readOnlyRefusal       atomic.Pointer[port.Refusal]
	quorumDiskFullRefusal atomic.Pointer[port.Refusal]
	progress              sharedProgress
	// leadsDespiteDamage is set if this node goes on leading despite damaged partitions. Otherwise damage means that
	// another node is about to take over.
	leadsDespiteDamage atomic.Bool

	leading      bool
	epoch        replica.Epoch
	leader       replica.NodeID // the node that this node follows
	nodeInstance replica.Instance
	isVoter      bool
	// notLeaderRefusal is the error for publishes while this node does not lead.
	notLeaderRefusal *port.Refusal
	// needsOpeningRound is set until a new leader seals the first round of its epoch. needsProbeRound is set while
	// SealProbeRound or ResampleFlushLatency waits for a round. Either makes the leader seal a round even if it is
	// empty.
	needsOpeningRound, needsProbeRound bool
	// loggedAheadOfDisk is set once the leader has logged that a round did not wait for its previous write.
	loggedAheadOfDisk bool
	// onEpochOpened and onProbeRoundSealed are the callbacks of Lead and SealProbeRound.
	onEpochOpened      func()
	onProbeRoundSealed func(replica.Index)

	// partlyServedFetch is the unsent part of a peer's request for rounds. It is set while the bulk connection to that
	// peer is full.
	partlyServedFetch *fetchRequest

	writeTickets container.Deque[uint64] // one for each round being written; 0 for a catch-up round
	history      container.Deque[historyRound]
	// maxHistoryBytes limits the total size of the rounds in history.
	maxHistoryBytes   int64
	historyStartIndex replica.Index // index of the oldest round in history, if any
	historyBytes      int64         // memory of the rounds in history
	// The rounds from historyPinnedFromIndex on stay in history until historyPinnedUntil, for a follower that catches
	// up.
	historyPinnedFromIndex replica.Index
	historyPinnedUntil     time.Duration
	// topicDropRoundIndex is the index of the round that was gathering when a topic was last dropped. That round may
	// hold records of the dropped topic.
	topicDropRoundIndex replica.Index
	// sealedBytes is the total size of the rounds that have entered the log since the shard was opened.
	sealedBytes int64
	// throttleBytesPerSecond limits publishes, in bytes per second, unless it is 0. throttleBucket is its token bucket.
	throttleBytesPerSecond uint64
	throttleBucket         peerwire.Bucket
	incomingRounds         container.Deque[*peerFrame]
	// awaitsDiskSpace is set while the first incoming round waits for disk space. mustWaitForDiskSpace uses the next
	// four fields to decide when that wait ends. The leader's commit index has been lastSeenLeaderCommit since
	// leaderCommitSeenAt. Rounds up to quorumNeedsUpToIndex are written despite the lack of space, because the quorum
	// needs them. highestOfferedIndex is the newest round that the leader has sent.
	awaitsDiskSpace      bool
	leaderCommitSeenAt   time.Duration
	lastSeenLeaderCommit replica.Index
	quorumNeedsUpToIndex replica.Index
	highestOfferedIndex  replica.Index
	lastAckSent          peerwire.Flushed // the last FLUSHED frame sent to the leader
	// requestedPositions holds the positions in the last catch-up request.
	requestedPositions []peerwire.Position
	fetchWaiter        *fetchWaiter
	// fetchMatchIndex is the index up to which this log is known to match the log of the node that it fetches rounds
	// from. FenceOlderEpochs resets it for each new epoch.
	fetchMatchIndex replica.Index
	followers       []followerState // in the order of peerIDs
	ackTimers       []ackTimer      // in the order of peerIDs
	scratchProgress replica.Progress
}

// clusterPublishRefusal returns the error for publishes if this node does not lead or cannot commit, and otherwise nil.
func (r *replication) clusterPublishRefusal() *port.Refusal {
	if !r.leading {
		return r.notLeaderRefusal
	}
	return r.readOnlyRefusal.Load()
}

// handleFrame dispatches a peer's frame and takes ownership of it.
func (r *replication) handleFrame(pf *peerFrame) {
	switch pf.kind {
	case frameAppend, frameFetched:
		r.enqueueIncoming(pf)
		return
	case frameFlushed:
		f := &pf.flushedFrame
		if i := slices.Index(r.peerIDs, pf.peer); i >= 0 && r.leading && f.Epoch == r.epoch {
			r.ackTimers[i].onAck(f.Index, pf.arrivedAt, r.sealedAt)
		}
		r.sampleFollowerAck(pf.peer, f.Epoch, f.Index, pf.arrivedAt)
		if r.log.PeerFlushed(pf.peer, f.Epoch, f.Instance, f.Voter, f.Index) {
			r.lastCommitAdvancingPeer = pf.peer
			r.advanceCommit()
		}
	case frameReject:
		f := &pf.rejectFrame
		r.logDivergence(pf.peer, r.log.Rejected(pf.peer, f.Epoch, f.Instance, f.Verdict, f.End))
	case frameCatchup:
		if r.catchupReceiver == nil {
			pf.releaseAndRecycle()
			return
		}
		r.catchupReceiver.enqueueFrame(pf)
	}
	pf.recycle()
}

// logDivergence logs err, the reason why replication to a peer cannot proceed. It does nothing if err is nil.
func (r *replication) logDivergence(peer replica.NodeID, err error) {
	switch {
	case err == nil:
	case errors.Is(err, replica.ErrDivergent):
		r.logger.Error("a peer's committed log differs from this node's; "+
			"replication to it has stopped and its data must be rebuilt", logevent.PeerDiverged.Attr(),
			"code", protocol.CodeDivergentCommitted, "peer", r.nodeName(peer), "err", err)
	default:
		r.logger.Debug("peer's log did not join replication", "peer", r.nodeName(peer), "err", err)
	}
}

// awaitsJournal reports whether something waits for journal capacity, for which the shard must poll.
func (r *replication) awaitsJournal() bool {
	return (r.incomingRounds.Len() > 0 && !r.awaitsDiskSpace) || r.needsOpeningRound || r.needsProbeRound ||
		(r.catchupReceiver != nil && r.catchupReceiver.awaitsCapacity())
}

// inSteadyState reports whether no catch-up, fetch, opening round or probe is under way.
func (r *replication) inSteadyState() bool {
	return r.catchupReceiver == nil && r.fetchWaiter == nil && !r.needsOpeningRound && !r.needsProbeRound
}

// sealOrAppendRounds does the replication work that precedes a poll of the disk: a leader seals and sends a round, and
// any other node appends what it has received. It also updates r.progress, because the poll may block in a write that
// hangs.
func (r *replication) sealOrAppendRounds() {
	defer r.exposeProgress()
	switch {
	case r.catchupReceiver != nil:
		r.catchupReceiver.advanceTransfer()
	case r.leading:
		r.maybeSealRound()
	default:
		r.appendIncoming()
	}
}

// onRoundFlushed handles a round that has reached this node's disk, or failed to, and advances the commit index. It
// takes over the reference to round.
func (r *replication) onRoundFlushed(round *wal.Round, err error) {
	defer round.Release()
	ticket := *r.writeTickets.Front()
	r.writeTickets.Pop()
	if err != nil {
		r.shard.fail(err)
		return
	}
	// The round is not in inFlightRounds if it belongs to a catch-up, or was truncated during its write.
	f, at := &r.shard.inFlightRounds, -1
	for i := range f.Len() {
		if e := f.At(i); e.repl.writeTicket == ticket {
			e.repl.flushed, at = true, i
			r.shard.publishTimer.onFlushed(&e.timing)
			break
		}
	}
	switch {
	case ticket != 0:
		r.log.Flushed(ticket)
	case r.catchupReceiver != nil:
		r.catchupReceiver.onRoundFlushed(round)
	}
	if mutant.Is("follower-serves-uncommitted") && !r.leading && at == 0 {
		r.exposeUncommitted(round)
	}
	if r.leading {
		r.shard.submitNextRoundIfLarge() // this may append to f, so entries are looked up again below
		// Send the OKs of publishes with local durability, but only while this node can commit. Otherwise another node
		// may already lead without this round.
		if at >= 0 && !f.At(at).repl.handedOver && r.readOnlyRefusal.Load() == nil {
			r.shard.respondLocalDurability(f.At(at))
		}
	}
	r.advanceCommit()
}

// handedOverRoundCount returns how many rounds at the front of Shard.inFlightRounds the coordinator has. It uses a
// binary search, because a slow disk can leave thousands of them waiting for their flush.
func (r *replication) handedOverRoundCount() int {
	f := &r.shard.inFlightRounds
	return sort.Search(f.Len(), func(i int) bool { return !f.At(i).repl.handedOver })
}

// advanceCommit hands committed rounds to the coordinator and responds to their producers. It passes those that are also
// flushed here to the store.
func (r *replication) advanceCommit() {
	s, commit := r.shard, r.log.Commit()
	if n := replica.Index(r.history.Len()); n > 0 && commit < r.historyStartIndex+n-1 {
		invariant.Fail("shard.commit_never_decreases", "shard", s.id, "commit", commit,
			"handed_over", r.historyStartIndex+n-1)
	}
	if mutant.Is("answer-before-quorum") && r.leading {
		commit = r.log.Last().Index
	}
	handedOver, urgent := r.handOverCommitted(commit)
	if storedBytes := r.storeFlushed(); handedOver || storedBytes > 0 {
		s.flushClients()
		s.scheduleWakeups(storedBytes, urgent)
	}
	// Once the first round of this leader's epoch is committed and flushed here, the coordinator has every round of
	// earlier epochs.
	if r.leading && r.onEpochOpened != nil && commit >= r.log.Opening() && r.log.FlushedIndex() >= r.log.Opening() {
		opened := r.onEpochOpened
		r.onEpochOpened = nil
		opened()
	}
	if r.fetchWaiter != nil {
		r.maybeFinishFetch()
	}
}

// handOverCommitted passes the rounds up to the index commit to the coordinator, and then responds to their producers.
// In that order, a client can read whatever it has an OK for. The results report whether there was such a round, and
// whether the coordinator must be woken at once.
func (r *replication) handOverCommitted(commit replica.Index) (handedOver, urgent bool) {
	s := r.shard
	// Until the opening round is flushed, the coordinator acts as a follower's, which expects to be behind the journal.
	mayPrecedeFlush := r.leading && r.log.FlushedIndex() >= r.log.Opening()
	for i := r.handedOverRoundCount(); i < s.inFlightRounds.Len(); i++ {
		e := s.inFlightRounds.At(i)
		if mutant.Is("visible-before-quorum") && mayPrecedeFlush && e.repl.point.Index == commit+1 {
			r.exposeUncommitted(e.repl.round)
		}
		if e.repl.point.Index > commit || (!e.repl.flushed && !mayPrecedeFlush) {
			break
		}
		s.publishTimer.onCommitted(&e.timing)
		s.markCommitted(e.repl.round)
		if mutant.Is("respond-before-hand-over") && !e.repl.flushed {
			s.respondCommitted(e)
			continue
		}
		if r.leading {
			r.measureCommit(&e.repl)
		} else {
			// A leader has updated its sequences and deduplication state already, when it appended the records or in
			// becomeLeader.
			s.applyPeerRound(e.repl.round)
		}
		e.repl.handedOver, handedOver = true, true
		urgent = s.handOverRound(e.repl.round) || urgent
		s.respondCommitted(e)
	}
	return handedOver, urgent
}

// storeFlushed moves the rounds that are handed over and flushed here to the store and the history. It returns their
// size.
func (r *replication) storeFlushed() (bytes int) {
	s := r.shard
	for s.inFlightRounds.Len() > 0 {
		e := &s.inFlightRounds.Front().repl
		if !e.handedOver || (!e.flushed && !mutant.Is("store-before-flush")) {
			break
		}
		r.assertNextInHistory(e.point.Index)
		bytes += e.round.Bytes()
		e.round.Retain() // one reference goes to the store, and the other to history
		s.sendToStore(e.round)
		r.addToHistory(e.point.Index, historyRound{e.round, e.cumulativeBytes, e.sealedAt})
		s.inFlightRounds.Pop()
	}
	return bytes
}

// exposeUncommitted gives the coordinator a round too early, unless it has metadata. Only mutants call it.
func (r *replication) exposeUncommitted(round *wal.Round) {
	if !slices.ContainsFunc(round.Entries, func(e wal.Entry) bool { return e.Stream.Kind == wal.Metadata }) {
		round.Retain()
		r.shard.scheduleWakeups(0, r.shard.coord.CommitRound(r.shard.id, round))
	}
}

// sendAfterDiskPoll runs after the disk is polled. It sends a leader's pending rounds or a follower's acknowledgement,
// and returns when the next timer is due.
func (r *replication) sendAfterDiskPoll(now time.Duration) (next time.Duration) {
	next = wal.Never
	if r.leading {
		r.sendToFollowers()
		next = r.resendUnacked(now)
	} else {
		r.sendFlushedAck()
		if r.awaitsDiskSpace || (r.catchupReceiver != nil && r.catchupReceiver.awaitsDiskSpace) {
			next = now + spacePollInterval
		}
	}
	r.exposeProgress()
	return next
}

func logPoint(p replica.Point) wal.LogPoint {
	return wal.LogPoint{Epoch: wal.Epoch(p.Epoch), Index: wal.LogIndex(p.Index)}
}

// releaseRounds frees all rounds when the shard ends.
func (r *replication) releaseRounds() {
	r.dropIncoming()
	if r.catchupReceiver != nil {
		r.catchupReceiver.dropFrames()
	}
	for f := &r.shard.inFlightRounds; f.Len() > 0; f.Pop() {
		f.Front().repl.round.Release()
	}
	for ; r.history.Len() > 0; r.history.Pop() {
		r.history.Front().round.Release()
	}
}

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
	round       *wal.Round // with one reference
	point       replica.Point
	writeTicket uint64
	sealedAt    time.Duration
	// cumulativeBytes is replication.sealedBytes including this round.
	cumulativeBytes int64
	// flushed is set once the round is on this node's disk. responded is set once it is committed and its producers
	// have their responses.
	flushed, responded bool
	// recovered is set if recovery found the round in the journal and did not know it to be committed.
	recovered bool
}

type frameKind uint8

const (
	frameAppend  frameKind = iota // a round or probe from the leader
	frameFetched                  // a round that this node has fetched in order to lead
	frameFlushed                  // a follower's acknowledgement
	frameReject                   // a follower's refusal
	frameCatchup                  // a part of a bulk catch-up
)

// peerFrame is a frame from another node on its way to a shard. It is pooled, and owns its payload.
type peerFrame struct {
	kind      frameKind
	peer      replica.NodeID
	append    peerwire.Append
	flushed   peerwire.Flushed
	reject    peerwire.Reject
	bulk      peerwire.BulkFrame
	payload   peerwire.Payload
	arrivedAt time.Duration // of a frameFlushed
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

func (pf *peerFrame) drop() {
	if pf.payload != nil {
		pf.payload.Release()
	}
	pf.recycle()
}

func (pf *peerFrame) bytes() []byte {
	if pf.payload == nil {
		return nil
	}
	return pf.payload.Bytes()
}

// replication is a shard's part in a cluster: which rounds the log has, who gets them, and what is committed. Except
// for the atomics, its state belongs to the shard's goroutine.
//
// Rounds stay in Shard.inFlightRounds, in log order, until they are both committed and flushed here. Then the newest
// are kept in history, so that a follower that was briefly away gets them from memory.
type replication struct {
	s           *Shard
	self        replica.NodeID
	log         *replica.Log
	fencedEpoch replica.Epoch    // lower epochs are refused
	receiver    *catchupReceiver // set during a bulk catch-up
	peers       port.Peers
	nameOf      func(replica.NodeID) string
	peerIDs     []replica.NodeID
	logger      *slog.Logger

	commitLatency commitLatency
	commitWindow  fairqueue.Window
	// quorumPeer is the follower whose acknowledgement last advanced the commit index.
	quorumPeer replica.NodeID
	// flushLatencies has this node's estimate first and then, while it leads, those of peerIDs.
	flushLatencies []flushLatency
	// readOnlyRefusal refuses publishes while nothing can be committed, and quorumFullRefusal while no majority has
	// disk space.
	readOnlyRefusal   atomic.Pointer[port.Refusal]
	quorumFullRefusal atomic.Pointer[port.Refusal]
	progress          sharedProgress
	// leadsDespiteDamage is set if this node goes on leading despite damaged partitions. Otherwise damage means that
	// another node is about to take over.
	leadsDespiteDamage atomic.Bool

	leading  bool
	epoch    replica.Epoch
	leader   replica.NodeID // the node that this node follows
	instance replica.Instance
	voter    bool
	// notLeaderRefusal refuses publishes while this node does not lead.
	notLeaderRefusal *port.Refusal
	// These are set while the epoch's opening round, or a probe's round, must be sealed even if it is empty.
	needsOpeningRound, needsProbeRound bool
	// loggedSlowDisk is set once the leader has logged that rounds no longer wait for its slow disk.
	loggedSlowDisk bool
	heldAcks       heldFollowerAcks
	// onEpochOpened and onProbed are the callbacks of Lead and Probe.
	onEpochOpened func()
	onProbed      func(replica.Index)

	// pendingFetch is the rest of a peer's request for rounds, while the bulk connection to that peer is full.
	pendingFetch *fetchRequest

	writeTickets container.Deque[uint64] // of the rounds being written; 0 for a catch-up round
	history      container.Deque[historyRound]
	// maxHistoryBytes bounds history.
	maxHistoryBytes int64
	historyStart    replica.Index // index of the oldest round in history, if any
	historyBytes    int64         // bytes of history
	// The rounds from historyPinnedFrom on stay in history until historyPinnedUntil, for a follower that catches up.
	historyPinnedFrom  replica.Index
	historyPinnedUntil time.Duration
	// topicDropRound is the index of a round that was gathering when a topic was dropped, and so may hold its records.
	topicDropRound replica.Index
	// sealedBytes adds up the bytes of all rounds of the log since the start.
	sealedBytes int64
	// throttleBytesPerSecond limits publishes, in bytes per second, unless it is 0. throttleBucket is its token bucket.
	throttleBytesPerSecond uint64
	throttleBucket         peerwire.Bucket
	incomingRounds         container.Deque[*peerFrame]
	// awaitsSpace is set while the first incoming round waits for disk space. The leader's commit index has been
	// lastSeenLeaderCommit since leaderCommitSeenAt. Rounds up to quorumNeedsUpToIndex do not wait; see
	// mustWaitForDiskSpace. highestOfferedIndex is the newest round that the leader has sent.
	awaitsSpace          bool
	leaderCommitSeenAt   time.Duration
	lastSeenLeaderCommit replica.Index
	quorumNeedsUpToIndex replica.Index
	highestOfferedIndex  replica.Index
	lastAckSent          peerwire.Flushed // the last FLUSHED frame sent to the leader
	// requestedPositions holds the positions in the last catch-up request.
	requestedPositions []peerwire.Position
	fetchWaiter        *fetchWaiter
	// fetchMatchIndex is the index up to which the log has matched the node that it fetches from, since the last fence.
	fetchMatchIndex replica.Index
	followers       []followerState // in the order of peerIDs
	ackTimers       []ackTimer      // likewise
	scratchProgress replica.Progress
}

// clusterPublishRefusal returns why the cluster takes no publishes here now, or nil.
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
		f := &pf.flushed
		if i := slices.Index(r.peerIDs, pf.peer); i >= 0 && r.leading && f.Epoch == r.epoch {
			r.ackTimers[i].onAck(f.Index, pf.arrivedAt, r.sealedAt)
		}
		r.sampleFollowerAck(pf.peer, f.Epoch, f.Index, pf.arrivedAt)
		// After an isolated stall, give the local write a moment to finish first; see heldFollowerAcks.
		if r.s.cfg.slowDisk.active.Load() && !r.flushLatencies[0].recentSamplesSlow() &&
			r.heldAcks.maybeHold(pf, r.s.journal.WritingSince()) {
			return
		}
		r.applyFollowerAck(pf)
	case frameReject:
		f := &pf.reject
		r.logDivergence(pf.peer, r.log.Rejected(pf.peer, f.Epoch, f.Instance, f.Verdict, f.End))
	case frameCatchup:
		if r.receiver == nil {
			pf.drop()
			return
		}
		r.receiver.enqueueFrame(pf)
	}
	pf.recycle()
}

func (r *replication) applyFollowerAck(pf *peerFrame) {
	if f := &pf.flushed; r.log.PeerFlushed(pf.peer, f.Epoch, f.Instance, f.Voter, f.Index) {
		r.quorumPeer = pf.peer
		r.advanceCommit()
	}
}

// applyHeldFollowerAcks counts the acknowledgements that have waited long enough for this node's write.
func (r *replication) applyHeldFollowerAcks() {
	for _, pf := range r.heldAcks.release(r.s.cfg.Now, r.s.journal.WritingSince()) {
		r.applyFollowerAck(pf)
		pf.recycle()
	}
}

// logDivergence logs why a peer's log could not join, if err is not nil.
func (r *replication) logDivergence(peer replica.NodeID, err error) {
	switch {
	case err == nil:
	case errors.Is(err, replica.ErrDivergent):
		r.logger.Error("a peer's committed log differs from this node's; "+
			"replication to it has stopped and its data must be rebuilt", logevent.PeerDiverged.Attr(),
			"code", protocol.CodeDivergentCommitted, "peer", r.nameOf(peer), "err", err)
	default:
		r.logger.Debug("peer's log did not join replication", "peer", r.nameOf(peer), "err", err)
	}
}

// awaitsJournal reports whether something waits for journal capacity, for which the shard must poll.
func (r *replication) awaitsJournal() bool {
	return (r.incomingRounds.Len() > 0 && !r.awaitsSpace) || r.needsOpeningRound || r.needsProbeRound ||
		(r.receiver != nil && r.receiver.awaitsCapacity())
}

// inSteadyState reports whether no catch-up, fetch, opening round or probe is under way.
func (r *replication) inSteadyState() bool {
	return r.receiver == nil && r.fetchWaiter == nil && !r.needsOpeningRound && !r.needsProbeRound
}

// turn seals and sends, or receives, rounds before the disk is polled. It reports progress before that too, because the
// poll may be a write that hangs.
func (r *replication) turn() {
	defer r.publishProgress()
	switch {
	case r.receiver != nil:
		r.receiver.step()
	case r.leading:
		r.maybeSealRound()
	default:
		r.appendIncoming()
	}
}

// onRoundFlushed is Shard.onRoundFlushed in a cluster.
func (r *replication) onRoundFlushed(round *wal.Round, err error) {
	defer round.Release()
	ticket := *r.writeTickets.Front()
	r.writeTickets.Pop()
	if err != nil {
		r.s.fail(err)
		return
	}
	// The round is not in inFlightRounds if it belongs to a catch-up, or was truncated during its write.
	f, at := &r.s.inFlightRounds, -1
	for i := range f.Len() {
		if e := f.At(i); e.repl.writeTicket == ticket {
			e.repl.flushed, at = true, i
			r.s.timer.onFlushed(&e.times)
			break
		}
	}
	switch {
	case ticket != 0:
		r.log.Flushed(ticket)
	case r.receiver != nil:
		r.receiver.onRoundFlushed(round)
	}
	if mutant.Is("follower-serves-uncommitted") && !r.leading && at == 0 &&
		!slices.ContainsFunc(round.Entries, func(e wal.Entry) bool { return e.Stream.Kind == wal.Metadata }) {
		round.Retain()
		r.s.scheduleWakeups(0, r.s.coord.CommitRound(r.s.id, round))
	}
	if r.leading {
		r.s.submitNextIfLarge() // this may append to f, so entries are looked up again below
		// While this node cannot commit, another may already lead without this round.
		if at >= 0 && !f.At(at).repl.responded && r.readOnlyRefusal.Load() == nil {
			r.s.respondLocalDurability(f.At(at))
		}
	}
	r.advanceCommit()
}

// respondedRoundCount returns how many rounds at the front of Shard.inFlightRounds are committed. A slow disk can leave
// thousands there.
func (r *replication) respondedRoundCount() int {
	f := &r.s.inFlightRounds
	return sort.Search(f.Len(), func(i int) bool { return !f.At(i).repl.responded })
}

// advanceCommit responds to the producers of committed rounds, and hands those that are also flushed here to the
// coordinator and the store.
func (r *replication) advanceCommit() {
	s, commit := r.s, r.log.Commit()
	if n := replica.Index(r.history.Len()); n > 0 && commit < r.historyStart+n-1 {
		invariant.Fail("shard.commit_never_decreases", "shard", s.id, "commit", commit,
			"handed_over", r.historyStart+n-1)
	}
	if mutant.Is("answer-before-quorum") && r.leading {
		commit = r.log.Last().Index
	}
	for i := r.respondedRoundCount(); i < s.inFlightRounds.Len(); i++ {
		e := s.inFlightRounds.At(i)
		if e.repl.point.Index > commit {
			break
		}
		e.repl.responded = true
		if r.leading {
			r.measureCommit(&e.repl)
			if !e.repl.flushed {
				s.hasAckedUnflushedRound.Store(true)
			}
		}
		s.timer.onCommitted(&e.times)
		s.markCommitted(e.repl.round)
		s.respondCommitted(e)
	}
	bytes, urgent := 0, false
	for s.inFlightRounds.Len() > 0 {
		e := s.inFlightRounds.Front()
		if !e.repl.responded || !e.repl.flushed {
			break
		}
		r.assertNextInHistory(e.repl.point.Index)
		// A leader updated its sequences and producer windows when it appended the records, or in becomeLeader.
		if !r.leading {
			s.applyPeerRound(e.repl.round)
		}
		round := e.repl.round
		bytes += round.Bytes()
		round.Retain() // handOverRound takes one, history keeps the other
		urgent = s.handOverRound(round) || urgent
		r.addToHistory(e.repl.point.Index, historyRound{round, e.repl.cumulativeBytes, e.repl.sealedAt})
		s.inFlightRounds.Pop()
	}
	if s.hasAckedUnflushedRound.Load() && r.respondedRoundCount() == 0 {
		s.hasAckedUnflushedRound.Store(false)
	}
	if bytes > 0 {
		s.flushClients()
		s.scheduleWakeups(bytes, urgent)
	}
	// Once the opening round is committed and flushed here, the coordinator has every round of earlier epochs.
	if r.leading && r.onEpochOpened != nil && commit >= r.log.Opening() && r.log.FlushedIndex() >= r.log.Opening() {
		opened := r.onEpochOpened
		r.onEpochOpened = nil
		opened()
	}
	if r.fetchWaiter != nil {
		r.maybeFinishFetch()
	}
}

// sendAfterDiskPoll runs after the disk is polled. It sends a leader's pending rounds or a follower's acknowledgement,
// and returns when the next timer is due.
func (r *replication) sendAfterDiskPoll(now time.Duration) (next time.Duration) {
	next = wal.Never
	if r.leading {
		r.sendToFollowers()
		next = min(r.resendUnacked(now), r.heldAcks.deadline())
	} else {
		r.sendFlushedAck()
		if r.awaitsSpace || (r.receiver != nil && r.receiver.awaitsSpace) {
			next = now + spacePollInterval
		}
	}
	r.publishProgress()
	return next
}

func logPoint(p replica.Point) wal.LogPoint {
	return wal.LogPoint{Epoch: wal.Epoch(p.Epoch), Index: wal.LogIndex(p.Index)}
}

// releaseRounds frees all rounds when the shard ends.
func (r *replication) releaseRounds() {
	r.dropIncoming()
	if r.receiver != nil {
		r.receiver.dropFrames()
	}
	for f := &r.s.inFlightRounds; f.Len() > 0; f.Pop() {
		f.Front().repl.round.Release()
	}
	for ; r.history.Len() > 0; r.history.Pop() {
		r.history.Front().round.Release()
	}
}

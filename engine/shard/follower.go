package shard

import (
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxIncomingRounds bounds the rounds from the leader that wait for the journal. The transport bounds their bytes.
	maxIncomingRounds = 1 << 14
	// maxIncomingRoundsDiskFull replaces maxIncomingRounds while the first incoming round waits for disk space.
	maxIncomingRoundsDiskFull = 16
	// spacePollInterval is how often a follower that waits for disk space checks for it.
	spacePollInterval = 50 * time.Millisecond
)

// follower is the role of a shard that does not lead. It writes what other nodes send: a leader's rounds, a catch-up,
// or the rounds that this node fetches after it has won an election.
type follower struct {
	shard *Shard
	repl  *replication
	// refusal is the error for publishes.
	refusal *port.Refusal

	leader              replica.NodeID // the node that this node follows, or 0
	isVoter             bool
	lastAckSent         peerwire.Flushed // the last FLUSHED frame sent to the leader
	highestOfferedIndex replica.Index    // the newest round that the leader has sent
	incomingRounds      container.Deque[*peerFrame]

	// awaitsDiskSpace is set while the first incoming round waits for disk space. mustWaitForDiskSpace uses the next
	// three fields to decide when that wait ends. The leader's commit index has been lastSeenLeaderCommit since
	// leaderCommitSeenAt. Rounds up to quorumNeedsUpToIndex are written despite the lack of space, because the quorum
	// needs them.
	awaitsDiskSpace      bool
	leaderCommitSeenAt   time.Duration
	lastSeenLeaderCommit replica.Index
	quorumNeedsUpToIndex replica.Index

	catchup            *catchupReceiver    // set from the start of a bulk catch-up until the engine is reopened
	requestedPositions []peerwire.Position // the positions in the last catch-up request

	fetchWaiter *fetchWaiter
	// fetchMatchIndex is the index up to which this log is known to match the log of the node that it fetches rounds
	// from. It is reset for each new epoch.
	fetchMatchIndex replica.Index
}

func newFollower(r *replication, refusal *port.Refusal) *follower {
	return &follower{shard: r.shard, repl: r, refusal: refusal}
}

// follow starts acknowledging rounds to a leader.
func (f *follower) follow(o replica.FollowLeader) {
	f.leader, f.isVoter = o.Leader, o.Voter
	f.lastAckSent, f.highestOfferedIndex = peerwire.Flushed{}, 0
}

// onFenced forgets what belongs to the epochs that the log now refuses.
func (f *follower) onFenced(isNewEpoch bool) {
	if isNewEpoch {
		f.fetchMatchIndex = 0
	}
	if f.repl.log.Epoch() == 0 {
		f.leader = 0
		f.dropIncoming()
	}
}

func (f *follower) publishRefusal() *port.Refusal { return f.refusal }

func (f *follower) awaitsJournal() bool {
	return (f.incomingRounds.Len() > 0 && !f.awaitsDiskSpace) || (f.catchup != nil && f.catchup.awaitsCapacity())
}

func (f *follower) inSteadyState() bool { return f.catchup == nil && f.fetchWaiter == nil }

func (f *follower) handleFrame(pf *peerFrame) {
	switch {
	case pf.kind == frameAppend || pf.kind == frameFetched:
		f.enqueueIncoming(pf)
	case pf.kind == frameCatchup && f.catchup != nil:
		f.catchup.enqueueFrame(pf)
		pf.recycle()
	default:
		pf.releaseAndRecycle()
	}
}

func (f *follower) submitRounds() {
	if f.catchup != nil {
		f.catchup.advanceTransfer()
	} else {
		f.appendIncoming()
	}
}

func (f *follower) sendPending(now time.Duration) (next time.Duration) {
	f.sendFlushedAck()
	if f.awaitsDiskSpace || (f.catchup != nil && f.catchup.awaitsDiskSpace) {
		return now + spacePollInterval
	}
	return wal.Never
}

func (f *follower) onCommitted(replica.Index) {
	if f.fetchWaiter != nil {
		f.maybeFinishFetch()
	}
}

func (f *follower) onPeerConnected(peer replica.NodeID) {
	if peer == f.leader {
		f.repeatAck()
	}
}

// repeatAck makes this turn send the acknowledgement even if it has not changed.
func (f *follower) repeatAck() { f.lastAckSent = peerwire.Flushed{} }

// releaseFrames frees the frames that wait for the journal.
func (f *follower) releaseFrames() {
	f.dropIncoming()
	if f.catchup != nil {
		f.catchup.dropFrames()
	}
}

// enqueueIncoming adds a peer's round to the backlog for the journal. If the round cannot be queued now it is dropped,
// and the next round or probe reveals the gap.
func (f *follower) enqueueIncoming(pf *peerFrame) {
	if pf.kind == frameAppend && pf.appendFrame.Epoch == f.repl.log.Epoch() {
		f.highestOfferedIndex = max(f.highestOfferedIndex, pf.appendFrame.Prev.Index, pf.appendFrame.Point.Index)
		if f.awaitsDiskSpace { // otherwise tryAppendFrame applies the commit index
			f.repl.log.LeaderCommit(pf.appendFrame.Epoch, pf.appendFrame.Commit)
			f.repl.advanceCommit()
		}
	}
	// Drop the round if the backlog is full, or if this node is in a catch-up. The backlog's limit is lower
	// while it waits for disk space, because a long backlog would delay the other shards' rounds in the transport.
	if f.incomingRounds.Len() >= maxIncomingRounds || f.catchup != nil ||
		(f.awaitsDiskSpace && f.incomingRounds.Len() >= maxIncomingRoundsDiskFull) {
		pf.releaseAndRecycle()
		return
	}
	f.incomingRounds.Push(pf)
}

func (f *follower) dropIncoming() {
	for f.incomingRounds.Len() > 0 {
		pf := *f.incomingRounds.Front()
		f.incomingRounds.Pop()
		pf.releaseAndRecycle()
	}
	f.awaitsDiskSpace, f.quorumNeedsUpToIndex = false, 0
}

// appendIncoming appends the leader's rounds, and those that this node has fetched, to the journal.
func (f *follower) appendIncoming() {
	// Do not use defer for Uncouple and advanceCommit below: they must not run if a failed assertion panics.
	fetching := f.fetchWaiter != nil
	f.shard.journal.Couple() // the rounds that arrived while the disk was busy share one write
	f.appendFrames()
	f.shard.journal.Uncouple()
	if fetching {
		f.repl.advanceCommit()
	}
}

// appendFrames handles the incoming frames until one has to wait.
func (f *follower) appendFrames() {
	s := f.shard
	for f.incomingRounds.Len() > 0 && s.journal.Err() == nil {
		pf := *f.incomingRounds.Front()
		if len(pf.payloadData()) > 0 && s.journal.Busy() {
			return
		}
		// A rejection reports only the flushed rounds, so the leader would resend those that are being written.
		if last := f.repl.log.Last().Index; pf.appendFrame.Prev.Index > last && f.repl.log.FlushedIndex() < last {
			return
		}
		if f.awaitsDiskSpace && f.mustWaitForDiskSpace(pf) {
			f.repl.log.Doubt() // this log may lack rounds that the other nodes commit
			return
		}
		if !f.tryAppendFrame(pf) {
			return
		}
		f.incomingRounds.Pop()
		f.awaitsDiskSpace = false
		pf.releaseAndRecycle()
	}
}

// tryAppendFrame handles a peer's round or probe. It returns false if the round has to wait, and true if the caller can
// release the frame, whether it was accepted or not.
func (f *follower) tryAppendFrame(pf *peerFrame) bool {
	s, a := f.shard, &pf.appendFrame
	payload := pf.payloadData()
	if len(payload) > 0 {
		switch err := s.journal.AppendPayload(payload); {
		case err == nil:
		case errors.Is(err, wal.ErrPayload):
			f.repl.logger.Error("rejected a malformed round from a peer", logevent.RoundMalformed.Attr(),
				"peer", f.repl.nodeName(pf.peer), "point", a.Point, "err", err)
			return true
		default:
			s.handleAppendError(err)
			return s.failure.Load() == nil && f.onRoundDeferred(pf, errors.Is(err, wal.ErrJournalFull))
		}
		if p := s.journal.GatheredPosition(); p.Point != logPoint(a.Point) || p.Prev != wal.Epoch(a.Prev.Epoch) {
			s.journal.Discard()
			f.repl.logger.Error("rejected a round from a peer: its position differs from the announced one",
				logevent.RoundMismatched.Attr(), "peer", f.repl.nodeName(pf.peer), "announced", a.Point, "is", p.Point)
			return true
		}
		if f.maybeHoldForSpace(pf) || s.topicIDRecycler.mustAdoptTableFirst(a.Prev) {
			s.journal.Discard()
			return false
		}
	}
	var v replica.Verdict
	if pf.kind == frameFetched {
		if v = f.repl.log.Adopt(a.Prev, a.Point); v.Kind == replica.Accept || v.Kind == replica.Replace ||
			v.Kind == replica.Duplicate {
			f.fetchMatchIndex = max(f.fetchMatchIndex, a.Point.Index)
		}
	} else {
		v = f.repl.log.Append(a.Epoch, a.Prev, a.Point, a.Commit)
	}
	switch v.Kind {
	case replica.Replace:
		// The round conflicts with uncommitted rounds of another epoch, which must never be handed over.
		f.truncateFrom(v.From)
		f.repl.submitRound(a.Point, v.Ticket, nil)
	case replica.Accept:
		f.repl.submitRound(a.Point, v.Ticket, nil)
	default:
		s.journal.Discard()
		f.onRoundNotAccepted(pf, v)
	}
	f.repl.advanceCommit()
	return true
}

// onRoundDeferred handles a round for which there is no journal space or memory now. Only committed rounds free those,
// and this frame may be the only one to show that the earlier rounds match and are committed. It therefore serves as a
// probe. The result is true if the round would not be written anyway, so that the frame can be released.
func (f *follower) onRoundDeferred(pf *peerFrame, journalFull bool) (release bool) {
	a, log := &pf.appendFrame, f.repl.log
	isDuplicate := pf.kind == frameAppend && log.Has(a.Point)
	probed := a.Prev
	if isDuplicate {
		probed = a.Point
	}
	if pf.kind == frameFetched {
		log.LearnCommit(probed, a.Commit)
	} else if v := log.Append(a.Epoch, probed, replica.Point{}, a.Commit); v.Kind != replica.Matched {
		f.onRoundNotAccepted(pf, v)
		return true
	}
	f.repl.advanceCommit()
	if journalFull && !isDuplicate && f.tailAwaitsRound(pf) && !f.shard.space.nearlyFull() {
		f.shard.journal.GrowPastUncommitted()
	}
	return isDuplicate
}

// tailAwaitsRound reports whether the log's uncommitted rounds may stay uncommitted until a peer's round is written.
// That is so if they are of an earlier epoch, because only later rounds can commit or replace them.
func (f *follower) tailAwaitsRound(pf *peerFrame) bool {
	a, last := &pf.appendFrame, f.repl.log.Last()
	if f.repl.log.FlushedIndex() < last.Index || f.repl.log.Commit() == last.Index {
		return false
	}
	return pf.kind == frameFetched || last.Epoch < a.Epoch
}

// onRoundNotAccepted handles a round that is not written, and sends the leader a rejection if the verdict needs one.
func (f *follower) onRoundNotAccepted(pf *peerFrame, v replica.Verdict) {
	switch v.Kind {
	case replica.Gap, replica.Stale, replica.Divergent:
		if v.Kind == replica.Divergent && v.Reject {
			f.repl.logger.Error("this node's committed log differs from the leader's; "+
				"replication has stopped and this node's data must be rebuilt", logevent.Diverged.Attr(),
				"code", protocol.CodeDivergentCommitted, "peer", f.repl.nodeName(pf.peer), "log", f.shard.id,
				"point", pf.appendFrame.Point, "committed", f.repl.log.Commit())
		}
		if pf.kind == frameAppend && (v.Reject || v.Kind != replica.Gap) {
			f.repl.peers.Reject(pf.peer, &peerwire.Reject{
				Log: uint16(f.shard.id), Verdict: v.Kind, Epoch: pf.appendFrame.Epoch, Known: f.repl.log.Epoch(),
				End: f.repl.log.End(), Instance: f.repl.nodeInstance,
			})
		}
	default: // the other verdicts, such as a duplicate, need no response
	}
}

// truncateFrom discards the uncommitted rounds from an index on, because another leader has replaced them.
func (f *follower) truncateFrom(from replica.Index) {
	rounds := &f.shard.inFlightRounds
	if rounds.Len() > 0 && rounds.Back().repl.point.Index >= from {
		f.repl.logger.Debug("uncommitted rounds truncated", logevent.TailTruncated.Attr(), "log", f.shard.id,
			"from", from, "last", rounds.Back().repl.point)
	}
	for rounds.Len() > 0 && rounds.Back().repl.point.Index >= from {
		if rounds.Back().repl.handedOver {
			invariant.Fail("shard.committed_never_discarded", "shard", f.shard.id, "round", rounds.Back().repl.point,
				"from", from)
		}
		rounds.Back().repl.round.Release()
		rounds.PopBack()
	}
}

// sendFlushedAck reports to the leader how far the log is flushed here, unless it has already reported that.
func (f *follower) sendFlushedAck() {
	epoch, index := f.repl.log.Ack()
	if epoch == 0 || f.leader == 0 || f.catchup != nil {
		return
	}
	ack := peerwire.Flushed{
		Log: uint16(f.shard.id), Voter: f.isVoter, Epoch: epoch, Index: index, Instance: f.repl.nodeInstance,
	}
	if ack == f.lastAckSent {
		return
	}
	if sent := ack; f.repl.peers.Flushed(f.leader, &sent) { // copy ack, so that only an actual send allocates
		f.lastAckSent = ack
	}
}

// resetReceiver returns the log's receiver, ready for a new transfer.
func (f *follower) resetReceiver(floor replica.Point) *catchupReceiver {
	c := f.catchup
	if c == nil {
		c = &catchupReceiver{repl: f.repl, lastStoredRound: f.shard.lastStoredRound}
		c.saveRecoveredRounds()
		f.discardUncommitted(floor)
		f.shard.coord.Silence(f.shard.id)
		f.catchup = c
		f.shard.storeLoop.inbox.Push(storeMessage{kind: storeAbandonMetadata})
		c.resetDamagedPartitions()
	}
	c.reset()
	return c
}

// checkRequestedPositions returns an error if a partition may now end before the position in the catch-up request, so
// that the transfer would leave a gap.
func (f *follower) checkRequestedPositions() error {
	if f.requestedPositions == nil { // reopening may have found damage that shortened a partition
		return errors.New("the engine was reopened after the catch-up request")
	}
	now := map[peerwire.Stream]uint64{}
	for _, p := range f.shard.nextStreamPositions() {
		now[p.Stream] = p.Next
	}
	for _, p := range f.requestedPositions {
		if wal.StreamKind(p.Stream.Kind) == wal.Messages && now[p.Stream] < p.Next {
			return fmt.Errorf("%v was found corrupt after the catch-up request", streamID(p.Stream))
		}
	}
	return nil
}

// discardUncommitted drops every round that is not known to be committed. floor is a committed log position that the
// caller has persisted; see replica.Log.SetFloor.
func (f *follower) discardUncommitted(floor replica.Point) {
	f.dropIncoming()
	f.shard.journal.Discard()
	commit := f.repl.log.Commit()
	f.truncateFrom(commit + 1)
	e, _ := f.repl.log.EpochAt(commit)
	nodes := append([]replica.NodeID{f.repl.self}, f.repl.peerIDs...)
	log, err := replica.NewLog(f.repl.self, nodes, replica.Point{Epoch: e, Index: commit}, nil)
	if err != nil {
		f.shard.fail(err)
		return
	}
	log.Fence(max(f.repl.minAcceptedEpoch, f.repl.log.Epoch()))
	log.SetFloor(floor)
	f.repl.log, f.leader = log, 0
}

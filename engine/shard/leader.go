package shard

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/fairqueue"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// leader is the role of a shard that seals rounds and sends them to the followers. It lasts for one epoch.
type leader struct {
	shard   *Shard
	repl    *replication
	epoch   replica.Epoch
	senders []roundSender // in the order of replication.peerIDs

	// needsOpeningRound is set until the first round of the epoch is sealed. needsProbeRound is set while
	// SealProbeRound or ResampleFlushLatency waits for a round. Either makes the leader seal a round even if it is
	// empty.
	needsOpeningRound, needsProbeRound bool
	// onEpochOpened and onProbeRoundSealed are the callbacks of Lead and SealProbeRound.
	onEpochOpened      func(replica.End)
	onProbeRoundSealed func(replica.Index)
	// loggedAheadOfDisk is set once the leader has logged that a round did not wait for its previous write.
	loggedAheadOfDisk bool

	commitWindow fairqueue.CommitWindow
	// lastCommitAdvancingPeer is the follower whose acknowledgement last advanced the commit index.
	lastCommitAdvancingPeer replica.NodeID
	// throttleBytesPerSecond limits publishes, unless it is 0. throttleBucket is its token bucket.
	throttleBytesPerSecond uint64
	throttleBucket         peerwire.Bucket
}

func newLeader(r *replication, epoch replica.Epoch, opened func(replica.End)) *leader {
	l := &leader{
		shard: r.shard, repl: r, epoch: epoch, needsOpeningRound: true, onEpochOpened: opened,
		commitWindow: fairqueue.NewCommitWindow(r.shard.cfg.FullRoundBytes),
	}
	for i, peer := range r.peerIDs {
		l.senders = append(l.senders, roundSender{
			repl: r, peer: peer, flushLatency: &r.flushLatencyEstimators[i+1],
			ackTimer: ackTimer{ackLatencies: r.ackLatencies[i]},
		})
	}
	return l
}

// senderTo returns the sender for a peer, or nil if the cluster has no such node.
func (l *leader) senderTo(peer replica.NodeID) *roundSender {
	if i := slices.Index(l.repl.peerIDs, peer); i >= 0 {
		return &l.senders[i]
	}
	return nil
}

func (l *leader) publishRefusal() *port.Refusal { return l.repl.readOnlyRefusal.Load() }

func (l *leader) awaitsJournal() bool { return l.needsOpeningRound || l.needsProbeRound }

func (l *leader) inSteadyState() bool { return !l.awaitsJournal() }

func (l *leader) handleFrame(pf *peerFrame) {
	switch sender := l.senderTo(pf.peer); {
	case sender == nil:
	case pf.kind == frameFlushed:
		if sender.onAck(&pf.flushedFrame, pf.arrivedAt) {
			l.lastCommitAdvancingPeer = pf.peer
			l.repl.advanceCommit()
		}
	case pf.kind == frameReject:
		sender.onRejected(&pf.rejectFrame)
	}
	pf.releaseAndRecycle()
}

func (l *leader) onPeerConnected(peer replica.NodeID) {
	if sender := l.senderTo(peer); sender != nil {
		sender.resendUnacked()
	}
}

func (l *leader) sendToFollowers() {
	for i := range l.senders {
		l.senders[i].sendRounds()
	}
}

func (l *leader) sendPending(now time.Duration) (next time.Duration) {
	l.sendToFollowers()
	next = wal.Never
	for i := range l.senders {
		next = min(next, l.senders[i].probeIfSilent(now))
	}
	return next
}

// onRoundFlushed handles a round that has reached this node's disk. The parameter at is its place in
// Shard.inFlightRounds, or -1 if it was truncated.
func (l *leader) onRoundFlushed(at int) {
	s := l.shard
	s.submitNextRoundIfLarge()
	// Send the OKs of publishes with local durability, but only while this node can commit. Otherwise another node may
	// already lead without this round.
	if at >= 0 && !s.inFlightRounds.At(at).repl.handedOver && l.publishRefusal() == nil {
		s.respondLocalDurability(s.inFlightRounds.At(at))
	}
}

// onCommitted opens the epoch once its first round is committed and flushed here. The coordinator then has every round
// of earlier epochs.
func (l *leader) onCommitted(commit replica.Index) {
	log := l.repl.log
	if opened := l.onEpochOpened; opened != nil && min(commit, log.FlushedIndex()) >= log.Opening() {
		l.onEpochOpened = nil
		opened(log.End())
	}
}

// submitRounds starts the write of the round being filled, if it is ready, and sends the round to the followers at
// once, so that the disks of all nodes work at the same time. The round waits until the previous one is flushed here or
// committed, whichever comes first.
func (l *leader) submitRounds() {
	s := l.shard
	records, _ := s.journal.Gathered()
	if s.journal.Busy() || s.journal.Err() != nil || (records == 0 && !l.needsOpeningRound && !l.needsProbeRound) {
		return
	}
	prev, ahead := l.repl.log.Last(), s.journal.DeviceFull()
	awaitsPrevious := ahead && (l.repl.log.Commit() < prev.Index || mutant.Is("seal-waits-for-flush"))
	if awaitsPrevious {
		return
	}
	point := replica.Point{Epoch: l.epoch, Index: prev.Index + 1}
	var flags wal.RoundFlags
	if l.needsOpeningRound {
		flags = wal.OpeningRound
	}
	commit := wal.LogIndex(l.repl.log.Commit())
	if err := s.journal.Stamp(logPoint(point), wal.Epoch(prev.Epoch), commit, flags); err != nil {
		s.handleAppendError(err)
		return
	}
	stamp, err := l.repl.log.Seal()
	if err != nil || stamp.Point != point {
		s.fail(fmt.Errorf("round was sealed at %s, expected %s: %w", stamp.Point, point,
			errors.Join(err, replica.ErrLogState)))
		return
	}
	if l.needsProbeRound && l.onProbeRoundSealed != nil {
		l.onProbeRoundSealed(point.Index)
	}
	l.needsOpeningRound, l.needsProbeRound, l.onProbeRoundSealed = false, false, nil
	l.repl.submitRound(stamp.Point, stamp.Ticket, s.gatheringRound.responses)
	s.gatheringRound = pendingRound{responses: s.responder.newList()}
	l.sendToFollowers()
	if ahead && !l.loggedAheadOfDisk {
		l.loggedAheadOfDisk = true
		l.repl.logger.Debug("sealed a round before the leader's previous write had ended", logevent.AheadOfDisk.Attr())
	}
	if ahead && mutant.Is("waiting-round-votes") {
		l.repl.log.Flushed(stamp.Ticket)
	}
}

// mustThrottlePublishes refills the token bucket, and reports whether publishes must wait so that a follower can catch
// up.
func (l *leader) mustThrottlePublishes() bool {
	return l.throttleBytesPerSecond > 0 && l.throttleBucket.Fill(l.shard.cfg.Now(), l.throttleBytesPerSecond) <= 0
}

// chargeThrottle counts appended bytes against the limit on publishes, if there is one.
func (l *leader) chargeThrottle(bytes int) {
	if l.throttleBytesPerSecond > 0 {
		l.throttleBucket.Take(bytes)
	}
}

// measureCommit records the latency and the size of a round that has just committed.
func (l *leader) measureCommit(round *replicaRound) {
	now := l.shard.cfg.Now()
	l.repl.commitLatency.add(now - round.sealedAt)
	if !l.commitWindow.RecordCommit(now, round.round.Bytes()) {
		return
	}
	var roundTrip time.Duration
	if meter, ok := l.repl.peers.(port.RoundTripMeter); ok {
		roundTrip = meter.RoundTrip(l.lastCommitAdvancingPeer)
	}
	l.commitWindow.Resize(now, roundTrip)
}

// commitWindowFull reports whether the bytes that are submitted but not yet committed have reached the limit of
// l.commitWindow.
func (l *leader) commitWindowFull() bool { return l.uncommittedBytes() >= l.commitWindow.LimitBytes() }

// uncommittedBytes returns the size of the rounds that are submitted but not yet committed.
func (l *leader) uncommittedBytes() int64 {
	rounds, committed := &l.shard.inFlightRounds, l.repl.handedOverRoundCount()
	if committed == rounds.Len() {
		return 0
	}
	oldest := &rounds.At(committed).repl
	return l.repl.history.sealedBytes - oldest.cumulativeBytes + int64(oldest.round.Bytes())
}

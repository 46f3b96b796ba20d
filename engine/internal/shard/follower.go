package shard

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// enqueueIncoming adds a peer's round to the backlog for the journal. If the round cannot be queued now it is dropped,
// and the peer sends it again.
func (r *replication) enqueueIncoming(pf *peerFrame) {
	if pf.kind == frameAppend && pf.appendFrame.Epoch == r.epoch {
		r.highestOfferedIndex = max(r.highestOfferedIndex, pf.appendFrame.Prev.Index, pf.appendFrame.Point.Index)
		if r.awaitsDiskSpace { // otherwise tryAppendFrame applies the commit index
			r.log.LeaderCommit(pf.appendFrame.Epoch, pf.appendFrame.Commit)
			r.advanceCommit()
		}
	}
	// Drop the round if the backlog is full, or if this node leads or is in a catch-up. The backlog's limit is lower
	// while it waits for disk space, because a long backlog would delay the other shards' rounds in the transport.
	if r.incomingRounds.Len() >= maxIncomingRounds || r.leading || r.catchupReceiver != nil ||
		(r.awaitsDiskSpace && r.incomingRounds.Len() >= maxIncomingRoundsDiskFull) {
		pf.releaseAndRecycle()
		return
	}
	r.incomingRounds.Push(pf)
}

func (r *replication) dropIncoming() {
	for r.incomingRounds.Len() > 0 {
		pf := *r.incomingRounds.Front()
		r.incomingRounds.Pop()
		pf.releaseAndRecycle()
	}
	r.awaitsDiskSpace, r.quorumNeedsUpToIndex = false, 0
}

// appendIncoming appends the leader's rounds, and those that this node has fetched, to the journal.
func (r *replication) appendIncoming() {
	// Do not use defer for Uncouple and advanceCommit below: they must not run if a failed assertion panics.
	fetching := r.fetchWaiter != nil
	r.shard.journal.Couple() // the rounds that arrived while the disk was busy share one write
	r.appendFrames()
	r.shard.journal.Uncouple()
	if fetching {
		r.advanceCommit()
	}
}

// appendFrames handles the incoming frames until one has to wait.
func (r *replication) appendFrames() {
	s := r.shard
	for r.incomingRounds.Len() > 0 && s.journal.Err() == nil {
		pf := *r.incomingRounds.Front()
		if len(pf.payloadData()) > 0 && s.journal.Busy() {
			return
		}
		if r.awaitsDiskSpace && r.mustWaitForDiskSpace(pf) {
			r.log.Doubt() // this log may lack rounds that the other nodes commit
			return
		}
		if !r.tryAppendFrame(pf) {
			return
		}
		r.incomingRounds.Pop()
		r.awaitsDiskSpace = false
		pf.releaseAndRecycle()
	}
}

// tryAppendFrame handles a peer's round or probe. It returns false if the round has to wait, and true if the caller can
// release the frame, whether it was accepted or not.
func (r *replication) tryAppendFrame(pf *peerFrame) bool {
	s, a := r.shard, &pf.appendFrame
	payload := pf.payloadData()
	if len(payload) > 0 {
		switch err := s.journal.AppendPayload(payload); {
		case err == nil:
		case errors.Is(err, wal.ErrPayload):
			r.logger.Error("rejected a malformed round from a peer", logevent.RoundMalformed.Attr(),
				"peer", r.nodeName(pf.peer), "point", a.Point, "err", err)
			return true
		default:
			s.handleAppendError(err)
			return false
		}
		if p := s.journal.GatheredPosition(); p.Point != logPoint(a.Point) || p.Prev != wal.Epoch(a.Prev.Epoch) {
			s.journal.Discard()
			r.logger.Error("rejected a round from a peer: its position differs from the announced one",
				logevent.RoundMismatched.Attr(), "peer", r.nodeName(pf.peer), "announced", a.Point, "is", p.Point)
			return true
		}
		if r.maybeHoldForSpace(pf) || s.topicIDRecycler.mustAdoptTableFirst(a.Prev) {
			s.journal.Discard()
			return false
		}
	}
	var v replica.Verdict
	if pf.kind == frameFetched {
		if v = r.log.Adopt(a.Prev, a.Point); v.Kind == replica.Accept || v.Kind == replica.Replace ||
			v.Kind == replica.Duplicate {
			r.fetchMatchIndex = max(r.fetchMatchIndex, a.Point.Index)
		}
	} else {
		v = r.log.Append(a.Epoch, a.Prev, a.Point, a.Commit)
	}
	switch v.Kind {
	case replica.Replace:
		// The round conflicts with uncommitted rounds of another epoch, which must never be handed over.
		r.truncateFrom(v.From)
		r.submitRound(a.Point, v.Ticket, nil)
	case replica.Accept:
		r.submitRound(a.Point, v.Ticket, nil)
	default:
		s.journal.Discard()
		r.onRoundNotAccepted(pf, v)
	}
	r.advanceCommit()
	return true
}

// onRoundNotAccepted handles a round that is not written, and sends the leader a rejection if the verdict needs one.
func (r *replication) onRoundNotAccepted(pf *peerFrame, v replica.Verdict) {
	switch v.Kind {
	case replica.Gap, replica.Stale, replica.Divergent:
		if v.Kind == replica.Divergent && v.Reject {
			r.logger.Error("this node's committed log differs from the leader's; "+
				"replication has stopped and this node's data must be rebuilt", logevent.Diverged.Attr(),
				"code", protocol.CodeDivergentCommitted, "peer", r.nodeName(pf.peer), "log", r.shard.id,
				"point", pf.appendFrame.Point, "committed", r.log.Commit())
		}
		if pf.kind == frameAppend && (v.Reject || v.Kind != replica.Gap) {
			r.peers.Reject(pf.peer, &peerwire.Reject{
				Log: uint16(r.shard.id), Verdict: v.Kind, Epoch: pf.appendFrame.Epoch, Known: r.log.Epoch(),
				End: r.log.End(), Instance: r.nodeInstance,
			})
		}
	default: // the other verdicts, such as a duplicate, need no response
	}
}

// truncateFrom discards the uncommitted rounds from an index on, because another leader has replaced them.
func (r *replication) truncateFrom(from replica.Index) {
	f := &r.shard.inFlightRounds
	if f.Len() > 0 && f.Back().repl.point.Index >= from {
		r.logger.Debug("uncommitted rounds truncated", logevent.TailTruncated.Attr(), "log", r.shard.id, "from", from,
			"last", f.Back().repl.point)
	}
	for f.Len() > 0 && f.Back().repl.point.Index >= from {
		if f.Back().repl.handedOver {
			invariant.Fail("shard.committed_never_discarded", "shard", r.shard.id, "round", f.Back().repl.point,
				"from", from)
		}
		f.Back().repl.round.Release()
		f.PopBack()
	}
}

// sendFlushedAck reports to the leader how far the log is flushed here, unless it has already reported that.
func (r *replication) sendFlushedAck() {
	epoch, index := r.log.Ack()
	if epoch == 0 || r.leader == 0 || r.catchupReceiver != nil {
		return
	}
	f := peerwire.Flushed{
		Log: uint16(r.shard.id), Voter: r.isVoter, Epoch: epoch, Index: index, Instance: r.nodeInstance,
	}
	if f == r.lastAckSent {
		return
	}
	if sent := f; r.peers.Flushed(r.leader, &sent) { // copy f, so that only an actual send allocates
		r.lastAckSent = f
	}
}

// applyPeerRound updates the sequences and producer windows from a round that another node sealed. Normally the round
// is committed. A new leader also applies the uncommitted rounds of earlier leaders, which it will commit. Applying a
// round twice does no harm.
func (s *Shard) applyPeerRound(r *wal.Round) {
	var rec wal.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && s.deletedTopics.has(e.Stream.Topic) {
			continue
		}
		switch e.Stream.Kind {
		case wal.Ledger:
			s.ledgerSeq = max(s.ledgerSeq, e.Last())
		case wal.Metadata:
			s.metaSeq = max(s.metaSeq, e.Last())
		case wal.Messages:
			p := s.ensurePartition(e.Stream.Topic, e.Stream.Partition)
			p.lastAppendedSeq = max(p.lastAppendedSeq, e.Last())
			for records := wal.Records(r.Data(e)); records.Next(&rec); {
				if !mutant.Is("windows-forgotten") {
					s.dedup.Replay(e.Stream, &rec)
				}
				p.lastTimestampMs = max(p.lastTimestampMs, rec.TimestampMs)
			}
		case wal.Replica:
		}
	}
}

package shard

import (
	"errors"
	"log/slog"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// replicaRound is the replication state of a round in flight.
type replicaRound struct {
	round       *wal.Round    // holds one reference to the round
	point       replica.Point // the round's epoch and index in the log
	writeTicket uint64        // identifies the round's write to replica.Log.Flushed
	sealedAt    time.Duration
	// cumulativeBytes is the value of history.sealedBytes just after this round was sealed.
	cumulativeBytes int64
	// flushed is set once the round is on this node's disk. handedOver is set once it is committed, the coordinator has
	// it, and its producers have their responses.
	flushed, handedOver bool
	// recoveredUncommitted is set if recovery found the round in the journal and did not know it to be committed.
	recoveredUncommitted bool
}

// replication is the part of a shard's cluster state that every role needs: which rounds the log has, and which of them
// are committed. Rounds stay in Shard.inFlightRounds, in log order, until they are both committed and flushed here.
type replication struct {
	shard    *Shard
	self     replica.NodeID
	peers    port.Peers
	peerIDs  []replica.NodeID
	nodeName func(replica.NodeID) string
	logger   *slog.Logger

	// Other goroutines use the fields of this group.
	progress      sharedProgress
	commitLatency commitLatencyEstimator
	// flushLatencyEstimators has one estimate for each node: this node's first, then the peers' in the order of
	// peerIDs. The peers' estimates are updated only while this node leads.
	flushLatencyEstimators []flushLatencyEstimator
	ackLatencies           []*stat.Histogram // in the order of peerIDs
	// readOnlyRefusal is the error for publishes while nothing can be committed. quorumDiskFullRefusal is the error
	// while no majority of the nodes has disk space. Each is nil otherwise.
	readOnlyRefusal       atomic.Pointer[port.Refusal]
	quorumDiskFullRefusal atomic.Pointer[port.Refusal]
	// leadsDespiteDamage is set if this node goes on leading despite damaged partitions. Otherwise damage means that
	// another node is about to take over.
	leadsDespiteDamage atomic.Bool

	// The remaining fields belong to the shard's goroutine.
	role             role
	log              *replica.Log
	history          history
	nodeInstance     replica.Instance
	minAcceptedEpoch replica.Epoch           // the log refuses epochs below this one
	writeTickets     container.Deque[uint64] // one for each round being written; 0 for a catch-up round
	// partlyServedFetch is the unsent part of a peer's request for rounds. It is set while the bulk connection to that
	// peer is full.
	partlyServedFetch *fetchRequest
	// topicDropRoundIndex is the index of the round that was gathering when a topic was last dropped. That round may
	// hold records of the dropped topic.
	topicDropRoundIndex replica.Index
	scratchProgress     replica.Progress
}

// sealOrAppendRounds does the replication work that precedes a poll of the disk: a leader seals and sends a round, and
// any other node appends what it has received. It also updates r.progress, because the poll may block in a write that
// hangs.
func (r *replication) sealOrAppendRounds() {
	defer r.exposeProgress()
	r.role.submitRounds()
}

// submitRound submits the gathering round, which already carries its log position p, to the disk. It adds the round to
// Shard.inFlightRounds.
func (r *replication) submitRound(p replica.Point, ticket uint64, responses []pendingResponse) {
	s := r.shard
	// A failed shard is exempt from this check. It may have skipped a round when an earlier SealRound returned nil.
	if f := &s.inFlightRounds; f.Len() > 0 && p.Index != f.Back().repl.point.Index+1 && s.failure.Load() == nil {
		invariant.Fail("shard.rounds_contiguous", "shard", s.id, "round", p, "previous", f.Back().repl.point)
	}
	s.flushPolicy.countRound(s.inline.running())
	round := s.journal.SealRound()
	if round == nil {
		s.fail(errors.New("the journal rejected a round despite having capacity"))
		return
	}
	round.Retain()
	r.writeTickets.Push(ticket)
	r.history.sealedBytes += int64(round.Bytes())
	s.inFlightRounds.Push(pendingRound{number: round.Number, responses: responses, repl: replicaRound{
		round: round, point: p, writeTicket: ticket, cumulativeBytes: r.history.sealedBytes, sealedAt: s.cfg.Now(),
	}})
	s.inFlightRounds.Back().timing = s.publishTimer.onSealed(s.gatheringRound.timing)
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
	if ticket != 0 {
		r.log.Flushed(ticket)
	} else if c := r.catchup(); c != nil {
		c.onRoundFlushed(round)
	}
	if l := r.leader(); l != nil {
		l.onRoundFlushed(at)
	} else if mutant.Is("follower-serves-uncommitted") && at == 0 {
		r.exposeUncommitted(round)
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
	if last := r.history.lastStoredIndex(); commit < last {
		invariant.Fail("shard.commit_never_decreases", "shard", s.id, "commit", commit, "handed_over", last)
	}
	if mutant.Is("answer-before-quorum") && r.leads() {
		commit = r.log.Last().Index
	}
	handedOver, urgent := r.handOverCommitted(commit)
	if storedBytes := r.storeFlushed(); handedOver || storedBytes > 0 {
		s.responder.flush()
		s.waker.schedule(storedBytes, urgent)
	}
	r.role.onCommitted(commit)
}

// handOverCommitted passes the rounds up to the index commit to the coordinator, and then responds to their producers.
// In that order, a client can read whatever it has an OK for. The results report whether there was such a round, and
// whether the coordinator must be woken at once.
func (r *replication) handOverCommitted(commit replica.Index) (handedOver, urgent bool) {
	s := r.shard
	// Until the opening round is flushed, the coordinator acts as a follower's, which expects to be behind the journal.
	mayPrecedeFlush := r.leads() && r.log.FlushedIndex() >= r.log.Opening()
	for i := r.handedOverRoundCount(); i < s.inFlightRounds.Len(); i++ {
		e := s.inFlightRounds.At(i)
		if mutant.Is("visible-before-quorum") && mayPrecedeFlush && e.repl.point.Index == commit+1 {
			r.exposeUncommitted(e.repl.round)
		}
		if e.repl.point.Index > commit || (!e.repl.flushed && !mayPrecedeFlush) {
			break
		}
		s.publishTimer.onCommitted(&e.timing)
		s.partitions.markCommitted(e.repl.round, false)
		if mutant.Is("respond-before-hand-over") && !e.repl.flushed {
			s.respondCommitted(e)
			continue
		}
		if l := r.leader(); l != nil {
			l.measureCommit(&e.repl)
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
		r.history.add(e.point.Index, historyRound{e.round, e.cumulativeBytes, e.sealedAt})
		s.inFlightRounds.Pop()
	}
	return bytes
}

// exposeUncommitted gives the coordinator a round too early, unless it has metadata. Only mutants call it.
func (r *replication) exposeUncommitted(round *wal.Round) {
	if !slices.ContainsFunc(round.Entries, func(e wal.Entry) bool { return e.Stream.Kind == wal.Metadata }) {
		round.Retain()
		r.shard.waker.schedule(0, r.shard.coord.CommitRound(r.shard.id, round))
	}
}

// sendAfterDiskPoll runs after the disk is polled. It sends a leader's pending rounds or a follower's acknowledgement,
// and returns when the next timer is due.
func (r *replication) sendAfterDiskPoll(now time.Duration) (next time.Duration) {
	next = r.role.sendPending(now)
	r.exposeProgress()
	return next
}

func logPoint(p replica.Point) wal.LogPoint {
	return wal.LogPoint{Epoch: wal.Epoch(p.Epoch), Index: wal.LogIndex(p.Index)}
}

// releaseRounds frees all rounds when the shard ends.
func (r *replication) releaseRounds() {
	if f := r.follower(); f != nil {
		f.releaseFrames()
	}
	for f := &r.shard.inFlightRounds; f.Len() > 0; f.Pop() {
		f.Front().repl.round.Release()
	}
	r.history.release()
}

// firstIndexInMemory returns the lowest index in memory, or the next index if there is none.
func (r *replication) firstIndexInMemory() replica.Index {
	if first, ok := r.history.firstIndex(); ok {
		return first
	}
	return r.log.Last().Index + 1
}

// pointBeforeMemory returns the log position just before the oldest round in memory.
func (r *replication) pointBeforeMemory() replica.Point {
	lowest := r.firstIndexInMemory()
	round := r.history.roundAt(lowest)
	if round == nil {
		return r.log.Last()
	}
	return replica.Point{Epoch: replica.Epoch(round.LogPrev()), Index: lowest - 1}
}

// commitPoint returns the newest round that is known to be committed.
func (r *replication) commitPoint() replica.Point {
	commit := r.log.Commit()
	e, _ := r.log.EpochAt(commit)
	return replica.Point{Epoch: e, Index: commit}
}

// assertNextInHistory checks that i is the index right after the newest round in r.history. A failed shard is exempt,
// because it may have skipped a round; see submitRound.
func (r *replication) assertNextInHistory(i replica.Index) {
	if last := r.history.lastStoredIndex(); last > 0 && i != last+1 && r.shard.failure.Load() == nil {
		invariant.Fail("shard.handover_in_order", "shard", r.shard.id, "index", i, "expected", last+1)
	}
}

// applyPeerRound updates the sequences and producer windows from a round that another node sealed. Normally the round
// is committed. A new leader also applies the uncommitted rounds of earlier leaders, which it will commit. Applying a
// round twice does no harm.
func (s *Shard) applyPeerRound(r *wal.Round) {
	var rec wal.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && s.partitions.deletedTopics.has(e.Stream.Topic) {
			continue
		}
		switch e.Stream.Kind {
		case wal.Ledger:
			s.ledgerSeq = max(s.ledgerSeq, e.Last())
		case wal.Metadata:
			s.metaSeq = max(s.metaSeq, e.Last())
		case wal.Messages:
			p := s.partitions.ensure(e.Stream.Topic, e.Stream.Partition)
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

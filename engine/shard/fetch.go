package shard

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// A newly elected node completes its log by fetching rounds that another node has in memory. This file implements both
// the requesting side and the serving side.

// RequestRounds asks a peer for the rounds that this log lacks, up to the position upTo. If the log already has them
// all, it sends no request, and calls the function complete once they are flushed. The caller repeats a request that
// gets no response.
func (s *Shard) RequestRounds(from replica.NodeID, id uint32, upTo replica.Point, complete func(replica.End)) {
	s.repl.postToFollower(func(f *follower) {
		after := f.lastIndexMatchingPeer(upTo)
		if after >= upTo.Index {
			f.awaitFetched(upTo, complete)
			return
		}
		transfer := peerwire.Transfer{Log: uint16(s.id), ID: id}
		s.repl.peers.Bulk(from, &peerwire.Fetch{Transfer: transfer, After: after, UpTo: upTo}, nil, nil)
	})
}

// ConfirmFetchBase calls done with whether the log contains the round at position base. If it does, the next
// RequestRounds asks only for later rounds.
func (s *Shard) ConfirmFetchBase(base replica.Point, done func(has bool)) {
	s.repl.postToFollower(func(f *follower) {
		has := s.repl.log.Has(base)
		if has {
			f.fetchMatchIndex = max(f.fetchMatchIndex, base.Index)
		}
		done(has)
	})
}

// AwaitFetchedRounds calls done with the log's end once the fetched rounds up to upTo are flushed here. It calls done
// earlier if the journal has failed or the disk is full.
func (s *Shard) AwaitFetchedRounds(upTo replica.Point, done func(replica.End)) {
	s.repl.postToFollower(func(f *follower) { f.awaitFetched(upTo, done) })
}

// fetchWaiter is a pending AwaitFetchedRounds.
type fetchWaiter struct {
	upTo replica.Index
	done func(replica.End)
}

func (f *follower) awaitFetched(upTo replica.Point, done func(replica.End)) {
	f.fetchWaiter = &fetchWaiter{upTo.Index, done}
	f.maybeFinishFetch()
}

// maybeFinishFetch completes the pending AwaitFetchedRounds once the fetched rounds are flushed. If the journal has
// failed or the disk is full, it completes the call early, with the log's current end, and another node has to lead.
func (f *follower) maybeFinishFetch() {
	a := f.fetchWaiter
	if f.shard.journal.Err() == nil && !f.awaitsDiskSpace &&
		(f.incomingRounds.Len() > 0 || f.repl.log.FlushedIndex() < min(a.upTo, f.repl.log.Last().Index)) {
		return
	}
	f.fetchWaiter = nil
	a.done(f.repl.log.End())
}

// lastIndexMatchingPeer returns the index up to which this log matches a peer's log that ends at upto.
func (f *follower) lastIndexMatchingPeer(upto replica.Point) replica.Index {
	last := f.repl.log.Last()
	if last.Epoch == upto.Epoch {
		return min(last.Index, upto.Index) // both logs got these rounds from the same leader
	}
	// Committed rounds are the same on every node. Later ones match only as far as this fetch has confirmed.
	return max(f.fetchMatchIndex, min(f.repl.log.Commit(), last.Index))
}

// fetchRequest is a peer's request for rounds.
type fetchRequest struct {
	peer replica.NodeID
	peerwire.Fetch
}

// serveFetch sends an elected node the rounds that it lacks, or tells it which rounds are still in memory.
func (r *replication) serveFetch(req *fetchRequest) {
	r.partlyServedFetch = nil
	end := func(ok bool, reason string) {
		r.peers.Bulk(req.peer, &peerwire.FetchEnd{Transfer: req.Transfer, OK: ok, Reason: reason}, nil, nil)
	}
	if e, ok := r.log.EpochAt(req.UpTo.Index); !ok || e != req.UpTo.Epoch || r.log.FlushedIndex() < req.UpTo.Index ||
		r.catchup() != nil {
		end(false, fmt.Sprintf("node has not flushed round %s", req.UpTo))
		return
	}
	if req.After+1 < r.firstIndexInMemory() {
		f := &peerwire.Behind{Transfer: req.Transfer, Epoch: r.minAcceptedEpoch, Base: r.pointBeforeMemory(),
			Committed: r.commitPoint()}
		r.peers.Bulk(req.peer, f, nil, nil)
		return
	}
	for i := req.After + 1; i <= req.UpTo.Index; i++ {
		round := r.history.roundAt(i)
		if round == nil {
			end(false, fmt.Sprintf("round %d is not in memory", i))
			return
		}
		p, _ := round.Position()
		f := peerwire.Fetched{
			Transfer: req.Transfer, Prev: replica.Point{Epoch: replica.Epoch(p.Prev), Index: i - 1},
			Point: replica.Point{Epoch: replica.Epoch(p.Point.Epoch), Index: i}, Commit: r.log.Commit(),
		}
		round.Retain()
		if !r.peers.Bulk(req.peer, &f, round.Payload(), round) {
			round.Release()
			rest := *req // OnPeerWritable sends the rest; failing that, the peer repeats its request
			rest.After = i - 1
			r.partlyServedFetch = &rest
			return
		}
	}
	end(true, "")
}

package shard

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// A newly elected node completes its log with rounds that another node has in memory. This file has both sides.

// RequestRounds asks a peer for the rounds up to upTo that the log lacks, and reports to complete at once if there are
// none; see AwaitAdopted. The caller repeats a request that gets no response.
func (s *Shard) RequestRounds(from replica.NodeID, id uint32, upTo replica.Point, complete func(replica.End)) {
	s.do(func() {
		r := s.repl
		after := r.fetchAfter(upTo)
		if after >= upTo.Index {
			r.awaitAdopted(upTo, complete)
			return
		}
		transfer := peerwire.Transfer{Log: uint16(s.id), ID: id}
		r.peers.Bulk(from, &peerwire.Fetch{Transfer: transfer, After: after, UpTo: upTo}, nil, nil)
	})
}

// Agree tells done whether the log has the round base. If so, the next RequestRounds asks only for later ones.
func (s *Shard) Agree(base replica.Point, done func(has bool)) {
	s.do(func() {
		r := s.repl
		has := r.log.Has(base)
		if has {
			r.agreed = max(r.agreed, base.Index)
		}
		done(has)
	})
}

// AwaitAdopted passes done the log's end once the fetched rounds up to upTo are flushed here, or cannot be.
func (s *Shard) AwaitAdopted(upTo replica.Point, done func(replica.End)) {
	s.do(func() { s.repl.awaitAdopted(upTo, done) })
}

// adoption is a pending AwaitAdopted.
type adoption struct {
	upTo replica.Index
	done func(replica.End)
}

func (r *replication) awaitAdopted(upTo replica.Point, done func(replica.End)) {
	r.adopting = &adoption{upTo.Index, done}
	r.adopted()
}

// adopted completes the pending adoption once the fetched rounds are flushed. If they cannot be, it reports a shorter
// log, and another node has to lead.
func (r *replication) adopted() {
	a := r.adopting
	if r.s.journal.Err() == nil && !r.held &&
		(r.incoming.Len() > 0 || r.log.FlushedIndex() < min(a.upTo, r.log.Last().Index)) {
		return
	}
	r.adopting = nil
	a.done(r.log.End())
}

// fetchAfter returns the index up to which this log matches a peer's log that ends at upto.
func (r *replication) fetchAfter(upto replica.Point) replica.Index {
	last := r.log.Last()
	if last.Epoch == upto.Epoch {
		return min(last.Index, upto.Index) // both have it from the same leader
	}
	return max(r.agreed, min(r.log.Commit(), last.Index))
}

// fetchRequest is a peer's request for rounds.
type fetchRequest struct {
	peer replica.NodeID
	peerwire.Fetch
}

// serveFetch sends an elected node the rounds that it lacks, or tells it which rounds are still in memory.
func (r *replication) serveFetch(req *fetchRequest) {
	r.pendingFetch = nil
	end := func(ok bool, reason string) {
		r.peers.Bulk(req.peer, &peerwire.FetchEnd{Transfer: req.Transfer, OK: ok, Reason: reason}, nil, nil)
	}
	if e, ok := r.log.EpochAt(req.UpTo.Index); !ok || e != req.UpTo.Epoch || r.log.FlushedIndex() < req.UpTo.Index ||
		r.receiver != nil {
		end(false, fmt.Sprintf("node has not flushed round %s", req.UpTo))
		return
	}
	if req.After+1 < r.lowest() {
		f := &peerwire.Behind{Transfer: req.Transfer, Epoch: r.fenced, Base: r.base(), Committed: r.committed()}
		r.peers.Bulk(req.peer, f, nil, nil)
		return
	}
	for i := req.After + 1; i <= req.UpTo.Index; i++ {
		round := r.round(i)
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
			rest := *req // without a Writable, the peer repeats its request from where it is then
			rest.After = i - 1
			r.pendingFetch = &rest
			return
		}
	}
	end(true, "")
}

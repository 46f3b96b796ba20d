package shard

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// queue adds a peer's round to the backlog for the journal. A round that it drops is sent again.
func (r *replication) queue(pf *peerFrame) {
	if pf.kind == frameAppend && pf.append.Epoch == r.epoch {
		r.offered = max(r.offered, pf.append.Prev.Index, pf.append.Point.Index)
		if r.held { // otherwise take applies the commit index
			r.log.LeaderCommit(pf.append.Epoch, pf.append.Commit)
			r.advance()
		}
	}
	// A leader takes no rounds, and a catch-up ends by reopening the engine. A long backlog behind a round that waits
	// for disk space would hold up the other logs.
	if r.incoming.Len() >= maxIncoming || r.leading || r.receiver != nil || r.held && r.incoming.Len() >= maxHeld {
		pf.drop()
		return
	}
	r.incoming.Push(pf)
}

func (r *replication) dropIncoming() {
	for r.incoming.Len() > 0 {
		pf := *r.incoming.Front()
		r.incoming.Pop()
		pf.drop()
	}
	r.held, r.neededTo = false, 0
}

// receive appends the leader's rounds, and those that this node has fetched, to the journal.
func (r *replication) receive() {
	s := r.s
	if r.adopting != nil {
		defer r.advance()
	}
	s.journal.Couple() // write the rounds that arrived while the disk was busy together
	defer s.journal.Uncouple()
	for r.incoming.Len() > 0 && s.journal.Err() == nil {
		pf := *r.incoming.Front()
		if len(pf.bytes()) > 0 && s.journal.Busy() {
			return
		}
		if r.held && r.waits(pf) {
			r.log.Doubt() // as in hold
			return
		}
		if !r.take(pf) {
			return
		}
		r.incoming.Pop()
		r.held = false
		pf.drop()
	}
}

// take handles a peer's round or probe. It returns false if the round has to wait.
func (r *replication) take(pf *peerFrame) bool {
	s, a := r.s, &pf.append
	payload := pf.bytes()
	if len(payload) > 0 {
		switch err := s.journal.AppendPayload(payload); {
		case err == nil:
		case errors.Is(err, wal.ErrPayload):
			r.logger.Error("rejected a malformed round from a peer", logevent.RoundMalformed.Attr(),
				"peer", r.nameOf(pf.peer), "point", a.Point, "err", err)
			return true
		default:
			s.appendFailed(err)
			return false
		}
		if p := s.journal.GatheredPosition(); p.Point != logPoint(a.Point) || p.Prev != wal.Epoch(a.Prev.Epoch) {
			s.journal.Discard()
			r.logger.Error("rejected a round from a peer: its position differs from the announced one",
				logevent.RoundMismatched.Attr(), "peer", r.nameOf(pf.peer), "announced", a.Point, "is", p.Point)
			return true
		}
		if r.hold(pf) || s.recycler.holdsBack(a.Prev) {
			s.journal.Discard()
			return false
		}
	}
	var v replica.Verdict
	if pf.kind == frameAdopt {
		if v = r.log.Adopt(a.Prev, a.Point); v.Kind == replica.Accept || v.Kind == replica.Replace ||
			v.Kind == replica.Duplicate {
			r.agreed = max(r.agreed, a.Point.Index)
		}
	} else {
		v = r.log.Append(a.Epoch, a.Prev, a.Point, a.Commit)
	}
	switch v.Kind {
	case replica.Replace:
		r.cut(v.From)
		r.sealed(a.Point, v.Ticket, nil)
	case replica.Accept:
		r.sealed(a.Point, v.Ticket, nil)
	default:
		s.journal.Discard()
		r.refused(pf, v)
	}
	r.advance()
	return true
}

// refused handles a round that is not written.
func (r *replication) refused(pf *peerFrame, v replica.Verdict) {
	switch v.Kind {
	case replica.Gap, replica.Stale, replica.Divergent:
		if v.Kind == replica.Divergent && v.Reject {
			r.logger.Error("this node's committed log differs from the leader's; "+
				"replication has stopped and this node's data must be rebuilt", logevent.Diverged.Attr(),
				"code", protocol.CodeDivergentCommitted, "peer", r.nameOf(pf.peer), "log", r.s.id,
				"point", pf.append.Point, "committed", r.log.Commit())
		}
		if pf.kind == frameAppend && (v.Reject || v.Kind != replica.Gap) {
			r.peers.Reject(pf.peer, &peerwire.Reject{
				Log: uint16(r.s.id), Verdict: v.Kind, Epoch: pf.append.Epoch, Known: r.log.Epoch(), End: r.log.End(),
				Instance: r.instance,
			})
		}
	default: // a duplicate, or irrelevant
	}
}

// cut discards the uncommitted rounds from an index on, because another leader has replaced them.
func (r *replication) cut(from replica.Index) {
	f := &r.s.inFlight
	if f.Len() > 0 && f.Back().repl.point.Index >= from {
		r.logger.Debug("uncommitted rounds truncated", logevent.TailTruncated.Attr(), "log", r.s.id, "from", from,
			"last", f.Back().repl.point)
	}
	for f.Len() > 0 && f.Back().repl.point.Index >= from {
		f.Back().repl.r.Release()
		f.PopBack()
	}
}

// acknowledge tells the leader what is flushed here.
func (r *replication) acknowledge() {
	epoch, index := r.log.Ack()
	if epoch == 0 || r.leader == 0 || r.receiver != nil {
		return
	}
	f := peerwire.Flushed{Log: uint16(r.s.id), Voter: r.voter, Epoch: epoch, Index: index, Instance: r.instance}
	if f == r.acked {
		return
	}
	if sent := f; r.peers.Flushed(r.leader, &sent) { // the copy keeps f off the heap: this runs every turn
		r.acked = f
	}
}

// apply advances the sequences and producer windows by a round that another node sealed: a committed one, or an earlier
// leader's that precedes this node's own. It is idempotent.
func (s *Shard) apply(r *wal.Round) {
	var rec wal.Record
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind == wal.Messages && s.gone.has(e.Stream.Topic) {
			continue
		}
		switch e.Stream.Kind {
		case wal.Ledger:
			s.ledgerSeq = max(s.ledgerSeq, e.Last())
		case wal.Metadata:
			s.metaSeq = max(s.metaSeq, e.Last())
		case wal.Messages:
			p := s.partitionOf(e.Stream.Topic, e.Stream.Partition)
			p.last = max(p.last, e.Last())
			for records := wal.Records(r.Data(e)); records.Next(&rec); {
				if !mutant.Is("windows-forgotten") {
					s.dedup.Replay(e.Stream, &rec)
				}
				p.lastMs = max(p.lastMs, rec.TimestampMs)
			}
		case wal.Replica:
		}
	}
}

package shard

import (
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// The peer transport calls these methods. Frames are borrowed, except for bulk frames; payloads are handed over. If a
// method reports inline, the shard was not woken, and the caller must call Set.RunInline soon.

// Round takes a leader's round, or a probe if payload is nil.
func (s *Shard) Round(from replica.NodeID, a *peerwire.Append, payload peerwire.Payload) (inline bool) {
	pf := newFrame(frameAppend, from, payload)
	pf.append = *a
	return s.deliver(pf, len(pf.bytes()) <= inlineBytes)
}

// Flushed takes a follower's acknowledgement.
func (s *Shard) Flushed(from replica.NodeID, f *peerwire.Flushed) (inline bool) {
	pf := newFrame(frameFlushed, from, nil)
	pf.flushed, pf.arrived = *f, s.cfg.Now()
	return s.deliver(pf, true)
}

// Reject takes a follower's refusal.
func (s *Shard) Reject(from replica.NodeID, f *peerwire.Reject) (inline bool) {
	pf := newFrame(frameReject, from, nil)
	pf.reject = *f
	return s.deliver(pf, true)
}

// Bulk takes a request for rounds, a round that this node has requested, or a part of a catch-up. Only the first may
// run inline.
func (s *Shard) Bulk(from replica.NodeID, frame peerwire.BulkFrame, payload peerwire.Payload) (inline bool) {
	switch f := frame.(type) {
	case *peerwire.Fetch:
		_, inline = s.offer(message{kind: msgDo, do: func() { s.repl.serveFetch(&fetchRequest{from, *f}) }}, true)
		return inline
	case *peerwire.Fetched:
		pf := newFrame(frameAdopt, from, payload)
		pf.append = peerwire.Append{Log: f.Log, Prev: f.Prev, Point: f.Point, Commit: f.Commit}
		return s.deliver(pf, false)
	default:
		pf := newFrame(frameCatchup, from, payload)
		pf.bulk = frame
		return s.deliver(pf, false)
	}
}

func (s *Shard) deliver(pf *peerFrame, small bool) (inline bool) {
	ok, inline := s.offer(message{kind: msgPeer, frame: pf}, small)
	if !ok {
		pf.drop()
	}
	return inline
}

// Connected resends what was in flight when the log lane to a peer was lost.
func (s *Shard) Connected(peer replica.NodeID) {
	s.do(func() {
		if r := s.repl; r.leading {
			r.log.Resend(peer)
		} else if peer == r.leader {
			r.acked = peerwire.Flushed{}
		}
	})
}

// Writable continues sending after a lane to a peer was full. For the log lane, the turn that this causes is enough.
func (s *Shard) Writable(peer replica.NodeID, lane peerwire.Lane) {
	s.do(func() {
		if rest := s.repl.pendingFetch; lane == peerwire.Bulk && rest != nil && rest.peer == peer {
			s.repl.serveFetch(rest)
		}
	})
}

package shard

import (
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
)

// The peer transport calls the methods in this file. The shard keeps bulk frames and takes ownership of payloads, but
// only borrows other frames. If a method reports inline, the shard was not woken, and the caller must call
// Set.RunInline soon.

// Round queues a leader's round, or a probe if payload is nil.
func (s *Shard) Round(from replica.NodeID, a *peerwire.Append, payload peerwire.Payload) (inline bool) {
	pf := newFrame(frameAppend, from, payload)
	pf.append = *a
	return s.postFrame(pf, len(pf.payloadBytes()) <= maxInlineBytes)
}

// Flushed queues a follower's acknowledgement.
func (s *Shard) Flushed(from replica.NodeID, f *peerwire.Flushed) (inline bool) {
	pf := newFrame(frameFlushed, from, nil)
	pf.flushed, pf.arrivedAt = *f, s.cfg.Now()
	return s.postFrame(pf, true)
}

// Reject queues a follower's rejection of a round.
func (s *Shard) Reject(from replica.NodeID, f *peerwire.Reject) (inline bool) {
	pf := newFrame(frameReject, from, nil)
	pf.reject = *f
	return s.postFrame(pf, true)
}

// Bulk queues a request for rounds, a round that this node has requested, or a part of a catch-up. Only a request may
// run inline.
func (s *Shard) Bulk(from replica.NodeID, frame peerwire.BulkFrame, payload peerwire.Payload) (inline bool) {
	switch f := frame.(type) {
	case *peerwire.Fetch:
		_, inline = s.queueForInlineTurn(
			message{kind: msgRunFunc, fn: func() { s.repl.serveFetch(&fetchRequest{from, *f}) }}, true)
		return inline
	case *peerwire.Fetched:
		pf := newFrame(frameFetched, from, payload)
		pf.append = peerwire.Append{Log: f.Log, Prev: f.Prev, Point: f.Point, Commit: f.Commit}
		return s.postFrame(pf, false)
	default:
		pf := newFrame(frameCatchup, from, payload)
		pf.bulk = frame
		return s.postFrame(pf, false)
	}
}

func (s *Shard) postFrame(pf *peerFrame, small bool) (inline bool) {
	ok, inline := s.queueForInlineTurn(message{kind: msgPeerFrame, frame: pf}, small)
	if !ok {
		pf.releaseAndRecycle()
	}
	return inline
}

// Connected resends the rounds or the acknowledgement that may have been lost with the previous connection to a peer.
func (s *Shard) Connected(peer replica.NodeID) {
	s.post(func() {
		if r := s.repl; r.leading {
			r.log.Resend(peer)
		} else if peer == r.leader {
			r.lastAckSent = peerwire.Flushed{}
		}
	})
}

// Writable resumes sending after a connection to a peer was full. The log lane needs no action here, because every turn
// sends the rounds that are pending.
func (s *Shard) Writable(peer replica.NodeID, lane peerwire.Lane) {
	s.post(func() {
		if rest := s.repl.pendingFetch; lane == peerwire.Bulk && rest != nil && rest.peer == peer {
			s.repl.serveFetch(rest)
		}
	})
}

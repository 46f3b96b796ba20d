package shard

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

type frameKind uint8

const (
	frameAppend  frameKind = iota // a round or probe from the leader
	frameFetched                  // a round that this node fetched to complete its log before leading
	frameFlushed                  // a follower's acknowledgement
	frameReject                   // a follower's refusal
	frameCatchup                  // a part of a bulk catch-up
)

// peerFrame is a frame from another node on its way to a shard. It is pooled, and owns its payload.
type peerFrame struct {
	kind         frameKind
	peer         replica.NodeID
	appendFrame  peerwire.Append
	flushedFrame peerwire.Flushed
	rejectFrame  peerwire.Reject
	bulkFrame    peerwire.BulkFrame
	payload      peerwire.Payload
	arrivedAt    time.Duration // set only for a frameFlushed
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

func (pf *peerFrame) releaseAndRecycle() {
	if pf.payload != nil {
		pf.payload.Release()
	}
	pf.recycle()
}

func (pf *peerFrame) payloadData() []byte {
	if pf.payload == nil {
		return nil
	}
	return pf.payload.Bytes()
}

// The peer transport calls the methods below. The shard takes ownership of bulk frames and of payloads. It
// copies all other frames. If a method's result inline is true, the shard was not woken, and the caller must call
// Set.RunLogInline soon.

// QueuePeerRound queues a round from the leader. If payload is nil, the frame is a probe, which carries only log
// positions.
func (s *Shard) QueuePeerRound(from replica.NodeID, a *peerwire.Append, payload peerwire.Payload) (inline bool) {
	pf := newFrame(frameAppend, from, payload)
	pf.appendFrame = *a
	return s.postFrame(pf, len(pf.payloadData()) <= maxInlineBytes)
}

// QueueFollowerAck queues a follower's acknowledgement.
func (s *Shard) QueueFollowerAck(from replica.NodeID, f *peerwire.Flushed) (inline bool) {
	pf := newFrame(frameFlushed, from, nil)
	pf.flushedFrame, pf.arrivedAt = *f, s.cfg.Now()
	return s.postFrame(pf, true)
}

// QueueRejection queues a follower's rejection of a round.
func (s *Shard) QueueRejection(from replica.NodeID, f *peerwire.Reject) (inline bool) {
	pf := newFrame(frameReject, from, nil)
	pf.rejectFrame = *f
	return s.postFrame(pf, true)
}

// QueueBulkFrame queues a frame from a peer's bulk connection. The frame is the peer's request for rounds, or a round
// that this node has requested, or a part of a catch-up. The result inline can be true only for a request.
func (s *Shard) QueueBulkFrame(from replica.NodeID, frame peerwire.BulkFrame, payload peerwire.Payload) (inline bool) {
	switch f := frame.(type) {
	case *peerwire.Fetch:
		_, inline = s.inline.queue(
			inboxMessage{kind: msgRunFunc, fn: func() { s.repl.serveFetch(&fetchRequest{from, *f}) }}, true)
		return inline
	case *peerwire.Fetched:
		pf := newFrame(frameFetched, from, payload)
		pf.appendFrame = peerwire.Append{Log: f.Log, Prev: f.Prev, Point: f.Point, Commit: f.Commit}
		return s.postFrame(pf, false)
	default:
		pf := newFrame(frameCatchup, from, payload)
		pf.bulkFrame = frame
		return s.postFrame(pf, false)
	}
}

func (s *Shard) postFrame(pf *peerFrame, small bool) (inline bool) {
	ok, inline := s.inline.queue(inboxMessage{kind: msgPeerFrame, frame: pf}, small)
	if !ok {
		pf.releaseAndRecycle()
	}
	return inline
}

// OnPeerConnected resends the rounds or the acknowledgement that may have been lost with the previous connection to a
// peer.
func (s *Shard) OnPeerConnected(peer replica.NodeID) {
	s.post(func() { s.repl.role.onPeerConnected(peer) })
}

// OnPeerWritable resumes sending after a connection to a peer was full. Only the bulk connection needs that. On the
// log's connection, every turn sends the rounds that are pending.
func (s *Shard) OnPeerWritable(peer replica.NodeID, lane peerwire.Lane) {
	s.post(func() {
		if rest := s.repl.partlyServedFetch; lane == peerwire.Bulk && rest != nil && rest.peer == peer {
			s.repl.serveFetch(rest)
		}
	})
}

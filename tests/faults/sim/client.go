package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/protocol"
)

// intake is what an event loop of a node's client port is.
type intake interface {
	Publish(c port.Client, req uint64, p *protocol.Pub)
	PublishBatch(c port.Client, req uint64, p *protocol.PubBatch, own port.Releaser)
	Request(c port.Client, req uint64, op protocol.Op, payload []byte)
	Flush() (lend bool)
}

// session is a connection of a client to a node; the network between them takes time, and loses everything when either end
// goes.
type session struct {
	w      *world
	id     uint64
	serial uint64
	host   *host
	life   int
	in     intake
	next   uint64
	wait   map[uint64]func(payload []byte, err error)
	// push gets what the node sends by itself, and when it did.
	push  func(op protocol.Op, payload []byte, sent sending)
	ended bool
	// overheard: what the node sends after the end is still passed on, for a check that has to know of it.
	overheard bool
	pulls     atomic.Int32
	// out and back are when the newest frame of a direction arrives: they keep their order.
	out, back time.Duration
	// ready are answers that wait for those of earlier requests; answered counts those that were passed on.
	ready    map[uint64]func()
	answered uint64
	// answeredAt is when the node sent the answer that is being passed on.
	answeredAt time.Duration
	// onEnd is called when the node closes the connection.
	onEnd func()
	// onOK, if set, is called at the moment when the node responds with an OK.
	onOK func()
	// onPublished is like onOK, but only for publishes.
	onPublished func(protocol.PubResult)
	// audited: every frame from the node is compared with the disks, not only a sample; see durability.go.
	audited bool
}

// sending is when a node has sent something, and in which epoch it was.
type sending struct {
	at    time.Duration
	epoch replica.Epoch
	// follower: the node did not lead.
	follower bool
}

// dial connects to a node; nil if it is down.
func (w *world) dial(h *host) *session {
	if h.process() == nil || h.paused {
		return nil
	}
	w.order++
	s := &session{w: w, id: w.order, serial: serial.Next(), host: h, life: h.life, wait: map[uint64]func([]byte, error){}, ready: map[uint64]func(){}}
	if h.node != nil {
		s.in = h.node.NewIngress()
	} else {
		s.in = h.standalone.NewIngress()
	}
	return s
}

func (s *session) alive() bool { return !s.ended && s.host.process() != nil && s.host.life == s.life }

// toNode has f run at the node after the network's delay.
func (s *session) toNode(f func()) {
	s.out = max(s.out+1, s.w.now+s.w.between(20*time.Microsecond, 300*time.Microsecond))
	s.w.after(s.out-s.w.now, func() { s.arrive(f) })
}

// arrive has f run at the node, once it is not paused.
func (s *session) arrive(f func()) {
	switch {
	case !s.alive():
	case s.host.paused:
		s.host.later(func() { s.arrive(f) })
	default:
		f()
		s.in.Flush()
		s.host.wake()
	}
}

func (s *session) toClient(f func()) {
	s.back = max(s.back+1, s.w.now+s.w.between(20*time.Microsecond, 300*time.Microsecond))
	s.w.after(s.back-s.w.now, func() {
		if !s.ended || s.overheard {
			f()
		}
	})
}

// close ends the connection from the client's side.
func (s *session) close() {
	if s == nil || s.ended {
		return
	}
	s.ended = true
	if s.host.process() != nil && s.host.life == s.life {
		h, life := s.host, s.life
		s.w.after(100*time.Microsecond, func() {
			if h.process() != nil && h.life == life {
				h.process().ClientClosed(s)
				h.wake()
			}
		})
	}
}

// publish sends a PUB; done gets its outcome unless the connection ends before.
func (s *session) publish(p protocol.Pub, done func(protocol.PubResult, error)) {
	s.toNode(func() { s.in.Publish(s, s.publishRequest(done), &p) })
}

// publishBatch is publish for a PUB_BATCH.
func (s *session) publishBatch(p *protocol.PubBatch, done func(protocol.PubResult, error)) {
	s.toNode(func() { s.in.PublishBatch(s, s.publishRequest(done), p, nil) })
}

func (s *session) publishRequest(done func(protocol.PubResult, error)) uint64 {
	return s.request(func(b []byte, err error) {
		var r protocol.PubResult
		if err == nil {
			err = r.Decode(b)
		}
		done(r, err)
	})
}

// ask sends any other request; frame is a whole one.
func (s *session) ask(op protocol.Op, frame []byte, done func(payload []byte, err error)) {
	if op == protocol.OpTxEnd {
		s.w.flood.maybeBurst(0.05)
	}
	s.toNode(func() { s.in.Request(s, s.request(done), op, frame[5:]) })
}

func (s *session) request(done func([]byte, error)) uint64 {
	s.next++
	s.wait[s.next-1] = done
	return s.next - 1
}

// ID implements port.Client, as the methods below do.
func (s *session) ID() uint64 { return s.id }

// Complete implements port.Client.
func (s *session) Complete(req uint64, frame []byte) {
	done := s.wait[req]
	if done == nil {
		s.w.fail("node %d responded twice to request %d, or to a request that was never sent", s.host.id, req)
		return
	}
	delete(s.wait, req)
	op, payload, _, err := protocol.ParseFrameV2(bytes.Clone(frame))
	if err != nil {
		s.w.fail("node %d responded with a malformed frame: %v", s.host.id, err)
		return
	}
	disks, at := s.w.sends(s.audited), s.w.now
	if op == protocol.OpOK && s.onPublished != nil {
		s.reportPublished(payload)
	}
	if op == protocol.OpOK && s.onOK != nil {
		s.onOK()
	}
	s.ready[req] = func() {
		s.w.heard, s.answeredAt = disks, at
		defer func() { s.w.heard = nil }()
		if op == protocol.OpErr {
			var e protocol.ErrFrame
			if err := e.Decode(payload); err != nil {
				s.w.fail("a malformed ERR: %v", err)
				return
			}
			done(nil, &protocol.Error{Code: e.Code, RequestOp: e.RequestOp, Message: string(e.Message)})
			return
		}
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			s.w.fail("a malformed OK: %v", err)
			return
		}
		done(ok.Result, nil)
	}
	for f := s.ready[s.answered]; f != nil; f = s.ready[s.answered] {
		delete(s.ready, s.answered)
		s.answered++
		s.toClient(f)
	}
}

// reportPublished calls onPublished if an OK is that of a publish. A malformed one fails the run when it arrives.
func (s *session) reportPublished(payload []byte) {
	var ok protocol.OKFrame
	if ok.Decode(payload) != nil || (ok.RequestOp != protocol.OpPub && ok.RequestOp != protocol.OpPubBatch) {
		return
	}
	var res protocol.PubResult
	if res.Decode(ok.Result) == nil {
		s.onPublished(res)
	}
}

// CompleteRun implements port.Client.
func (s *session) CompleteRun(req uint64, frames []byte, size int) {
	for frame := range slices.Chunk(frames, size) {
		s.Complete(req, frame)
		req++
	}
}

// Serial orders the connection among topic deletions.
func (s *session) Serial() uint64 { return s.serial }

// CompleteLast implements port.Client.
func (s *session) CompleteLast(_ uint64, frame []byte) {
	if code := protocol.ErrorCode(binary.BigEndian.Uint16(frame[protocol.HeaderSize:])); code == protocol.CodeMutationFenced {
		s.w.count(staleTopicID)
		s.Shut(code, 0, "")
		return
	}
	s.w.fail("node %d rejected a valid request as malformed: % x", s.host.id, frame)
}

// Push implements port.Client.
func (s *session) Push(frames []byte) {
	frames = bytes.Clone(frames)
	sent, disks := sending{at: s.w.now}, s.w.sends(s.audited)
	if n := s.host.node; n != nil {
		status := n.Status()
		sent.epoch, sent.follower = status.Epoch, status.Role != "leader"
	}
	s.toClient(func() {
		s.w.heard = disks
		defer func() { s.w.heard = nil }()
		for len(frames) > 0 {
			op, payload, n, err := protocol.ParseFrameV2(frames)
			if err != nil || n == 0 {
				s.w.fail("node %d pushes a malformed frame: %v", s.host.id, err)
				return
			}
			if s.push != nil {
				s.push(op, payload, sent)
			}
			frames = frames[n:]
		}
	})
}

// PushOwned implements port.Client.
func (s *session) PushOwned(frames []byte, owner port.Releaser) {
	s.Push(frames)
	owner.Release()
}

// PushValue implements port.Client.
func (s *session) PushValue(head, value []byte, owner port.Releaser) {
	s.Push(append(bytes.Clone(head), value...))
	owner.Release()
}

// Flush implements port.Client.
func (s *session) Flush() {}

// Outstanding implements port.Client.
func (s *session) Outstanding() int { return 0 }

// Addr implements port.Client.
func (s *session) Addr() string { return "" }

// Pulls implements port.Client.
func (s *session) Pulls() *atomic.Int32 { return &s.pulls }

// Shut implements port.Client.
func (s *session) Shut(protocol.ErrorCode, protocol.Op, string) {
	s.toClient(func() {
		s.close()
		if s.onEnd != nil {
			s.onEnd()
		}
	})
}

var _ port.Client = (*session)(nil)
var _ intake = (*cluster.NodeIngress)(nil)

// leaderOf returns the node that an error names as the leader, 0 if none.
func leaderOf(err error) replica.NodeID {
	var e *protocol.Error
	if !errors.As(err, &e) || e.Code != protocol.CodeStaleLeaderEpoch {
		return 0
	}
	named, ok := strings.CutPrefix(e.Message, "leader=")
	if !ok {
		return 0
	}
	name, _, _ := strings.Cut(named, " ")
	id, err := strconv.ParseUint(name, 10, 8)
	if err != nil {
		return 0 // it knows none
	}
	return replica.NodeID(id)
}

package shard

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxIncoming bounds the rounds from the leader that wait for the journal. The transport bounds their bytes.
	maxIncoming = 1 << 14
	// maxHeld bounds those behind one that waits for room on the disk.
	maxHeld = 16
	// resendAfter is after how long without an answer a follower gets everything once more that it has not vouched for.
	resendAfter = time.Second
	// recheckRoom is how often a follower that waits for disk space checks for it.
	spacePollInterval = 50 * time.Millisecond
)

// replicaRound is what a shard of a cluster knows of a round beside what is owed for it.
type replicaRound struct {
	r      *wal.Round // with one reference
	point  replica.Point
	ticket uint64
	sealed time.Duration
	// upTo is replication.sealedBytes behind it.
	upTo int64
	// flushed here; emitted: it is committed and its producers have their answers.
	flushed, emitted bool
}

// frameKind says what a peerFrame carries.
type frameKind uint8

const (
	frameAppend  frameKind = iota // a round or probe from the leader
	frameAdopt                    // a round that this node has fetched in order to lead
	frameFlushed                  // a follower's acknowledgement
	frameReject                   // a follower's refusal
	frameCatchup                  // a part of a bulk catch-up
)

// peerFrame is a frame from another node on its way to a shard. It is pooled, and owns its payload.
type peerFrame struct {
	kind    frameKind
	peer    replica.NodeID
	append  peerwire.Append
	flushed peerwire.Flushed
	reject  peerwire.Reject
	bulk    peerwire.BulkFrame
	payload peerwire.Payload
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

// drop releases the frame and its payload.
func (pf *peerFrame) drop() {
	if pf.payload != nil {
		pf.payload.Release()
	}
	pf.recycle()
}

func (pf *peerFrame) bytes() []byte {
	if pf.payload == nil {
		return nil
	}
	return pf.payload.Bytes()
}

// replication is a shard's part in a cluster: which rounds the log has, who gets them, and what is committed. Its state but
// the atomics belongs to the shard's goroutine.
//
// Rounds that are not both committed and flushed here are in shard.inFlight, in the order of the log; behind that the newest
// are kept in history, so that a follower that was away for a moment gets them from memory.
type replication struct {
	s        *Shard
	self     replica.NodeID
	log      *replica.Log
	fenced   replica.Epoch // nothing lower is taken
	receiver *receiver     // catches up in bulk; nil: it doesn't
	peers    port.Peers
	nameOf   func(replica.NodeID) string
	others   []replica.NodeID
	logger   *slog.Logger

	latency commitLatency
	// paces are how long rounds take until they are on this node's disk, and on those of others, in their order, while it leads.
	paces []pace
	// readOnly is the answer to publishes while nothing can be committed; nil: they are taken.
	readOnly atomic.Pointer[port.Refusal]
	// noRoom is the answer to publishes while no majority has room for them; nil: one has.
	noRoom   atomic.Pointer[port.Refusal]
	progress progress
	// goesOn: the node leads on without its damaged partitions. Otherwise another node is about to, and has them.
	keepsLeading atomic.Bool

	leading  bool
	epoch    replica.Epoch
	leader   replica.NodeID // that is followed
	instance replica.Instance
	voter    bool
	// deposed is the answer to publishes while another node leads, or nobody.
	deposed *port.Refusal
	// opening: the opening round is to be sealed. probing likewise, an empty round.
	opening, probing bool
	// opened is called when the opening round is committed and in the hands of the coordinator; probed with the index of an
	// empty round that was asked for.
	opened func()
	probed func(replica.Index)

	// unserved is what is left of an evFetch until there is room for it on the way to the other node.
	pendingFetch *fetchRequest

	flight  container.Deque[uint64] // tickets of the rounds at the device, 0 where there is none
	history container.Deque[keptRound]
	// keepBytes bounds history.
	keepBytes int64
	oldest    replica.Index // of history's front, if it has one
	kept      int64         // bytes of history
	// pin is the lowest round that is kept for a follower that catches up, until pinUntil.
	pin      replica.Index
	pinUntil time.Duration
	// sealing is the round that is to be sealed next, if it may have records of a topic that was dropped meanwhile.
	droppedIn replica.Index
	// sealedBytes adds up the bytes of all rounds of the log since the start.
	sealedBytes int64
	// limit is how many bytes per second may be published, 0: as many as there are; allowed is what that leaves for now.
	limit    uint64
	allowed  peerwire.Bucket
	incoming container.Deque[*peerFrame]
	// held: the first of incoming waits for room on this node's disk; the leader has committed nothing since heldAt, when that was up to
	// heldFor. Those up to neededTo don't wait, see waits. offered is the newest one that has come from the leader.
	held     bool
	heldAt   time.Duration
	heldFor  replica.Index
	neededTo replica.Index
	offered  replica.Index
	acked    peerwire.Flushed // the last FLUSHED that was sent
	// asked are the positions that the last catch-up was asked for with.
	asked    []peerwire.Position
	adopting *adoption // says how far a candidate's log has to come
	// agreed is up to where the log was found to be that of the node that this one completes it from, since it was fenced.
	agreed    replica.Index
	followers []followerState // by others
	scratch   replica.Progress
}

// refusal is the answer to publishes at the moment.
func (r *replication) refusal() *port.Refusal {
	if !r.leading {
		return r.deposed
	}
	return r.readOnly.Load()
}

// handle takes a frame over.
func (r *replication) handle(pf *peerFrame) {
	switch pf.kind {
	case frameAppend, frameAdopt:
		r.queue(pf)
		return
	case frameFlushed:
		f := &pf.flushed
		r.measure(pf.peer, f.Epoch, f.Index)
		if r.log.PeerFlushed(pf.peer, f.Epoch, f.Instance, f.Voter, f.Index) {
			r.advance()
		}
	case frameReject:
		f := &pf.reject
		r.logDivergence(pf.peer, r.log.Rejected(pf.peer, f.Epoch, f.Instance, f.Verdict, f.End))
	case frameCatchup:
		if r.receiver == nil {
			pf.drop()
			return
		}
		r.receiver.take(pf)
	}
	pf.recycle()
}

// distrust logs that another node's log contradicts this one's.
func (r *replication) logDivergence(peer replica.NodeID, err error) {
	switch {
	case err == nil:
	case errors.Is(err, replica.ErrDivergent):
		r.logger.Error("a peer's committed log differs from this node's; replication to it has stopped and its data must be rebuilt", logevent.PeerDiverged.Attr(),
			"code", protocol.CodeDivergentCommitted, "peer", r.nameOf(peer), "err", err)
	default:
		r.logger.Debug("peer's log did not join replication", "peer", r.nameOf(peer), "err", err)
	}
}

// waiting tells whether something waits for room in the journal, which no message announces.
func (r *replication) waiting() bool {
	return r.incoming.Len() > 0 && !r.held || r.opening || r.probing || r.receiver != nil && r.receiver.stalled()
}

// calm tells that nothing goes on but rounds of the leader.
func (r *replication) steady() bool {
	return r.receiver == nil && r.adopting == nil && !r.opening && !r.probing
}

// turn does what can be done before the disk is polled: rounds are sealed and sent, rounds of the leader taken. The control
// loop hears of them before: the poll may be a write that does not end.
func (r *replication) turn() {
	defer r.report()
	switch {
	case r.receiver != nil:
		r.receiver.step()
	case r.leading:
		r.seal()
	default:
		r.receive()
	}
}

// flushed runs when a round has reached this node's disk. The reference to round is the shard's.
func (r *replication) flushed(round *wal.Round, err error) {
	defer round.Release()
	ticket := *r.flight.Front()
	r.flight.Pop()
	if err != nil {
		r.s.fail(err)
		return
	}
	f, at := &r.s.inFlight, -1
	for i := range f.Len() {
		if e := f.At(i); e.repl.ticket == ticket {
			e.repl.flushed, at = true, i
			r.paces[0].add(r.s.cfg.Now() - e.repl.sealed)
			break
		}
	}
	switch {
	case ticket != 0:
		r.log.Flushed(ticket)
	case r.receiver != nil:
		r.receiver.flushed(round)
	}
	if mutant.Is("follower-serves-uncommitted") && !r.leading && at == 0 &&
		!slices.ContainsFunc(round.Entries, func(e wal.Entry) bool { return e.Stream.Kind == wal.Metadata }) {
		round.Retain()
		r.s.announce(0, r.s.coord.CommitRound(r.s.id, round))
	}
	if r.leading {
		r.s.submitNext() // which appends to f
		// Where nothing can be committed another node may lead by now, without this round.
		if at >= 0 && !f.At(at).repl.emitted && r.readOnly.Load() == nil {
			r.s.emitLocal(f.At(at))
		}
	}
	r.advance()
}

// advance carries out what the log's commit index and this node's disk allow: producers get their answers once a majority
// has flushed their round, and what is also on this disk goes to the coordinator and the store.
func (r *replication) advance() {
	s, commit := r.s, r.log.Commit()
	if mutant.Is("answer-before-quorum") && r.leading {
		commit = r.log.Last().Index
	}
	for i := range s.inFlight.Len() {
		e := s.inFlight.At(i)
		if e.repl.point.Index > commit {
			break
		}
		if e.repl.emitted {
			continue
		}
		e.repl.emitted = true
		if r.leading {
			r.latency.add(s.cfg.Now() - e.repl.sealed)
		}
		s.markCommitted(e.repl.r)
		for k := range e.responses {
			s.emit(&e.responses[k])
		}
		s.keep(e)
	}
	bytes, urgent := 0, false
	for s.inFlight.Len() > 0 {
		e := s.inFlight.Front()
		if !e.repl.emitted || !e.repl.flushed {
			break
		}
		if !r.leading {
			s.apply(e.repl.r)
		}
		round := e.repl.r
		bytes += round.Bytes()
		round.Retain() // publishRound takes one, history keeps the other
		urgent = s.publishRound(round) || urgent
		r.keep(e.repl.point.Index, keptRound{round, e.repl.upTo, e.repl.sealed})
		s.inFlight.Pop()
	}
	if bytes > 0 {
		s.flushClients()
		s.announce(bytes, urgent)
	}
	if r.leading && r.opened != nil && commit >= r.log.Opening() && r.log.FlushedIndex() >= r.log.Opening() {
		opened := r.opened
		r.opened = nil
		opened()
	}
	if r.adopting != nil {
		r.adopted()
	}
}

// afterPoll sends what completions have made sendable, and returns when there is something to do on its own.
func (r *replication) afterPoll(now time.Duration) (next time.Duration) {
	next = wal.Never
	if r.leading {
		r.ship()
		next = r.resend(now)
	} else {
		r.acknowledge()
		if r.held || r.receiver != nil && r.receiver.held {
			next = now + spacePollInterval
		}
	}
	r.report()
	return next
}

func logPoint(p replica.Point) wal.LogPoint {
	return wal.LogPoint{Epoch: wal.Epoch(p.Epoch), Index: wal.LogIndex(p.Index)}
}

// release gives the rounds back at the end.
func (r *replication) release() {
	r.dropIncoming()
	if r.receiver != nil {
		r.receiver.drop()
	}
	for f := &r.s.inFlight; f.Len() > 0; f.Pop() {
		f.Front().repl.r.Release()
	}
	for ; r.history.Len() > 0; r.history.Pop() {
		r.history.Front().r.Release()
	}
}

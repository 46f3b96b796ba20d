package shard

import (
	"errors"
	"log/slog"
	"slices"
	"sort"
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
	// maxHeld bounds them while the first one waits for disk space.
	maxHeld = 16
	// resendAfter is how long a leader waits for an acknowledgement before it sends the rounds again.
	resendAfter = time.Second
	// spacePollInterval is how often a follower that waits for disk space checks for it.
	spacePollInterval = 50 * time.Millisecond
)

// replicaRound is the replication state of a round in flight.
type replicaRound struct {
	r      *wal.Round // with one reference
	point  replica.Point
	ticket uint64
	sealed time.Duration
	// upTo is replication.sealedBytes including this round.
	upTo int64
	// flushed: it is on this node's disk. emitted: it is committed, and its producers have their responses.
	flushed, emitted bool
	// recovered: it was pending in the journal when the engine was opened.
	recovered bool
}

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
	arrived time.Duration // of a frameFlushed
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

// replication is a shard's part in a cluster: which rounds the log has, who gets them, and what is committed. Except
// for the atomics, its state belongs to the shard's goroutine.
//
// Rounds stay in Shard.inFlight, in log order, until they are both committed and flushed here. Then the newest are kept
// in history, so that a follower that was briefly away gets them from memory.
type replication struct {
	s        *Shard
	self     replica.NodeID
	log      *replica.Log
	fenced   replica.Epoch // lower epochs are refused
	receiver *receiver     // set during a bulk catch-up
	peers    port.Peers
	nameOf   func(replica.NodeID) string
	others   []replica.NodeID
	logger   *slog.Logger

	latency commitLatency
	// paces has this node's pace and then, while it leads, those of others.
	paces []pace
	// readOnly refuses publishes while nothing can be committed, and noRoom while no majority has disk space.
	readOnly atomic.Pointer[port.Refusal]
	noRoom   atomic.Pointer[port.Refusal]
	progress progress
	// keepsLeading: the node leads without its damaged partitions. Otherwise another node is about to take over.
	keepsLeading atomic.Bool

	leading  bool
	epoch    replica.Epoch
	leader   replica.NodeID // that this node follows
	instance replica.Instance
	voter    bool
	// deposed refuses publishes while this node does not lead.
	deposed *port.Refusal
	// opening and probing: the epoch's opening round, or a probe's round, must be sealed even if it is empty.
	opening, probing bool
	// ranAhead: it has sealed a round without waiting for its slow disk.
	ranAhead bool
	early    earlyAcks
	// opened and probed are the callbacks of Lead and Probe.
	opened func()
	probed func(replica.Index)

	// pendingFetch is the rest of a request that waits for room on the bulk lane.
	pendingFetch *fetchRequest

	flight  container.Deque[uint64] // tickets of the rounds at the disk; 0 for a catch-up's
	history container.Deque[keptRound]
	// keepBytes bounds history.
	keepBytes int64
	oldest    replica.Index // of history's front, if it has one
	kept      int64         // bytes of history
	// pin is the lowest round that is kept for a follower that catches up, until pinUntil.
	pin      replica.Index
	pinUntil time.Duration
	// droppedIn is the index of a round that was gathering when a topic was dropped, and so may hold its records.
	droppedIn replica.Index
	// sealedBytes adds up the bytes of all rounds of the log since the start.
	sealedBytes int64
	// limit throttles publishes, in bytes per second, unless it is 0. allowed is its token bucket.
	limit    uint64
	allowed  peerwire.Bucket
	incoming container.Deque[*peerFrame]
	// held: the first incoming round waits for disk space. The leader's commit index has been heldFor since heldAt.
	// Rounds up to neededTo do not wait; see waits. offered is the newest round that the leader has sent.
	held     bool
	heldAt   time.Duration
	heldFor  replica.Index
	neededTo replica.Index
	offered  replica.Index
	acked    peerwire.Flushed // the last FLUSHED that was sent
	// asked holds the positions in the last catch-up request.
	asked    []peerwire.Position
	adopting *adoption
	// agreed is the index up to which the log has matched the node that it fetches from, since the last fence.
	agreed    replica.Index
	followers []followerState // in the order of others
	acks      []ackTimer      // likewise
	scratch   replica.Progress
}

// refusal returns why the cluster takes no publishes here now, or nil.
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
		if i := slices.Index(r.others, pf.peer); i >= 0 && r.leading && f.Epoch == r.epoch {
			r.acks[i].acknowledged(f.Index, pf.arrived, r.sealedAt)
		}
		r.measure(pf.peer, f.Epoch, f.Index, pf.arrived)
		if r.s.cfg.slow.on.Load() && !r.paces[0].mostlySlow() && r.early.hold(pf, r.s.journal.WritingSince()) {
			return
		}
		r.peerFlushed(pf)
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

func (r *replication) peerFlushed(pf *peerFrame) {
	if f := &pf.flushed; r.log.PeerFlushed(pf.peer, f.Epoch, f.Instance, f.Voter, f.Index) {
		r.advance()
	}
}

// releaseAcks counts the acknowledgements that have waited long enough for this node's write.
func (r *replication) releaseAcks() {
	for _, pf := range r.early.release(r.s.cfg.Now, r.s.journal.WritingSince()) {
		r.peerFlushed(pf)
		pf.recycle()
	}
}

// logDivergence logs why a peer's log could not join, if err is not nil.
func (r *replication) logDivergence(peer replica.NodeID, err error) {
	switch {
	case err == nil:
	case errors.Is(err, replica.ErrDivergent):
		r.logger.Error("a peer's committed log differs from this node's; "+
			"replication to it has stopped and its data must be rebuilt", logevent.PeerDiverged.Attr(),
			"code", protocol.CodeDivergentCommitted, "peer", r.nameOf(peer), "err", err)
	default:
		r.logger.Debug("peer's log did not join replication", "peer", r.nameOf(peer), "err", err)
	}
}

// waiting reports whether something waits for journal capacity, which no message announces.
func (r *replication) waiting() bool {
	return r.incoming.Len() > 0 && !r.held || r.opening || r.probing || r.receiver != nil && r.receiver.stalled()
}

// steady reports whether only ordinary replication is going on.
func (r *replication) steady() bool {
	return r.receiver == nil && r.adopting == nil && !r.opening && !r.probing
}

// turn seals and sends, or receives, rounds before the disk is polled. It reports progress before that too, because the
// poll may be a write that hangs.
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

// flushed is Shard.flushed in a cluster.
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
			r.s.timer.flushed(&e.times)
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
		// While this node cannot commit, another may already lead without this round.
		if at >= 0 && !f.At(at).repl.emitted && r.readOnly.Load() == nil {
			r.s.emitLocal(f.At(at))
		}
	}
	r.advance()
}

// emitted returns how many rounds at the front of Shard.inFlight are committed. A slow disk can leave thousands there.
func (r *replication) emitted() int {
	f := &r.s.inFlight
	return sort.Search(f.Len(), func(i int) bool { return !f.At(i).repl.emitted })
}

// advance responds to the producers of committed rounds, and hands those that are also flushed here to the coordinator
// and the store.
func (r *replication) advance() {
	s, commit := r.s, r.log.Commit()
	if mutant.Is("answer-before-quorum") && r.leading {
		commit = r.log.Last().Index
	}
	for i := r.emitted(); i < s.inFlight.Len(); i++ {
		e := s.inFlight.At(i)
		if e.repl.point.Index > commit {
			break
		}
		e.repl.emitted = true
		if r.leading {
			r.latency.add(s.cfg.Now() - e.repl.sealed)
			if !e.repl.flushed {
				s.unflushed.Store(true)
			}
		}
		s.timer.committed(&e.times)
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
	if s.unflushed.Load() && r.emitted() == 0 {
		s.unflushed.Store(false)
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

// afterPoll sends what the completions allow, and returns when the next timer is due.
func (r *replication) afterPoll(now time.Duration) (next time.Duration) {
	next = wal.Never
	if r.leading {
		r.ship()
		next = min(r.resend(now), r.early.deadline())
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

// release frees all rounds when the shard ends.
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

package engine

import (
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/shard"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// catchupSource sends other nodes, in bulk, what their logs lack. It reads segments and paces itself so that live
// traffic keeps its latency. It belongs to the control loop.
type catchupSource struct {
	log     *slog.Logger
	now     func() time.Duration
	do      func(func()) // runs a function on the control loop
	cluster *port.Cluster
	history int64 // NodeOptions.HistoryBytes
	// engine is the node's current engine. All transfers end before it is replaced.
	engine  *atomic.Pointer[Engine]
	led     *replica.Epoch            // the epoch that the engine leads or led in
	backed  func(replica.NodeID) bool // replica.Node.Backed
	repairs func(replica.NodeID) bool // replica.Node.Repairs
	levels  func(now time.Duration) [replica.MaxNodes]replica.LevelReport

	senders []*sender
	// suspectUntil is when heartbeats will have shown that the last node to request a repair is no voter.
	suspectUntil time.Duration
	// verified holds the ranges of damaged partitions that were read without error.
	verified map[verifiedKey]span
	// corruptUntil is when to check again a receiver that needs records that are corrupt here.
	corruptUntil map[receiver]time.Duration
	// limits throttle the publishers of each log, in bytes per second; 0 is unlimited.
	limits map[int]uint64
}

// sender is one transfer of one log to one node.
type sender struct {
	src *catchupSource
	receiver
	transfer peerwire.Transfer
	shards   shard.Set
	coord    *coord.Coordinator
	// have holds the follower's next sequences. plan holds their targets, and next is the entry being sent.
	have map[wal.StreamID]uint64
	more bool
	// takesFragments is Catchup.Repair. stuck: what waits in out is the last that can be sent before damage.
	takesFragments, stuck bool

	plan []peerwire.Position
	next int
	cut  shard.Cut
	// checked: what the follower lacks of damaged partitions is readable, or sending has begun.
	checked bool
	// incarnations is the table that the transfer began with; nil before it is sent.
	incarnations *incarnation.Table
	flow         peerwire.Flow
	// busy: a reply from a shard, a store or the coordinator is pending. chunk and out wait to be sent.
	busy  bool
	chunk *wal.Chunk
	out   []outPiece
	// parts counts the transfer's frames so far. chunk has the last number.
	parts uint32
	again time.Duration // when to step again
	// stuckUntil ends the pause after a corrupt record. Unlike again, it outlasts acknowledgements: the receiver asks
	// for a new transfer, and so refills from its own files, only when this one is silent.
	stuckUntil time.Duration
	done       bool
	// behind is how many bytes followed the cut at the end of the last pass.
	behind int64
	// joining: everything was sent. The rate limits stay until the follower is in the live stream, or joinDeadline.
	joining      bool
	joinDeadline time.Duration
	// baseLatency is the commit latency when the transfer began.
	baseLatency, adjustedAt time.Duration
	sent, sentBytes         uint64
}

// outPiece is a frame that waits for room.
type outPiece struct {
	frame   peerwire.BulkFrame
	payload []byte
}

// readPiece is the size of a segment read, and snapshotPiece that of a snapshot's frames.
const (
	readPiece     = 1 << 20
	snapshotPiece = 1 << 20
	sendPause     = 100 * time.Millisecond
)

// adjustEvery is how often the rate is adjusted.
const adjustEvery = 100 * time.Millisecond

// joinTimeout is how long a finished transfer waits for the follower to join the live stream. The shards keep its
// rounds as long.
const joinTimeout = 10 * time.Second

// maxSenders bounds a node's transfers: one for each log of each follower.
const maxSenders = 2 * maxShards

// request takes one frame of a catch-up request. A new transfer is refused unless this node is a legitimate source and
// its own log is complete.
func (src *catchupSource) request(from replica.NodeID, c *peerwire.Catchup, legitimate, complete bool) {
	s := src.find(from, c.Transfer)
	if s == nil {
		e := src.engine.Load()
		s = &sender{src: src, receiver: receiver{from, int(c.Log)}, transfer: c.Transfer}
		earlier := func(old *sender) bool { return old != s && old.receiver == s.receiver }
		reason := ""
		switch {
		case e == nil || s.log >= len(e.shards) || !legitimate || len(src.senders) >= maxSenders:
			reason = "this node is not the leader and did not vote for the requester"
		case !complete:
			reason = "this node's log is incomplete: its own catch-up has not finished"
		}
		if reason != "" {
			src.drop(earlier)
			src.cluster.Peers.Bulk(from, &peerwire.CatchupCancel{Transfer: c.Transfer, Reason: reason}, nil, nil)
			return
		}
		s.shards, s.coord, s.have = e.shards, e.coord, map[wal.StreamID]uint64{}
		_, s.baseLatency = s.shards[s.log].Traffic()
		if i := slices.IndexFunc(src.senders, earlier); i >= 0 && src.senders[i].joining {
			s.flow = src.senders[i].flow.Again()
		}
		src.senders = append(src.senders, s)
		src.drop(earlier)
		src.log.Info("sending bulk catch-up data to a follower", logevent.CatchupSending.Attr(),
			"peer", src.cluster.Name(from), "log", s.log)
	}
	for _, p := range c.Positions {
		s.have[streamID(p.Stream)] = p.Next
		if p.Next == 0 && !src.keepsFiles(from) { // a newer release waits for that itself
			src.suspectUntil = src.now() + announceFor
		}
	}
	s.takesFragments = c.Repair
	if s.more = c.More; !s.more {
		s.begin()
	}
}

// acknowledged opens a transfer's window.
func (src *catchupSource) acknowledged(from replica.NodeID, f *peerwire.CatchupAck) {
	s := src.find(from, f.Transfer)
	if s == nil {
		return
	}
	if err := s.flow.Acked(f.Bytes); err != nil {
		src.log.Error("follower acknowledged catch-up data that was not sent", logevent.CatchupInvalidAck.Attr(),
			"peer", src.cluster.Name(from), "err", err)
		s.cancel("invalid acknowledgements")
		return
	}
	s.again = 0
}

// step advances all transfers and returns when to call it again.
func (src *catchupSource) step(now time.Duration) time.Duration {
	next := wal.Never
	for _, s := range slices.Clone(src.senders) {
		next = min(next, s.step(now))
	}
	return next
}

// progressing reports whether a follower is getting what it lacks, and so may be able to take over soon.
func (src *catchupSource) progressing() bool {
	sending := func(s *sender) bool { return s.hasCut() && src.corruptUntil[s.receiver] == 0 }
	return slices.ContainsFunc(src.senders, sending)
}

// reset ends all transfers and forgets what is known about the engine's files.
func (src *catchupSource) reset() {
	src.drop(func(*sender) bool { return true })
	clear(src.verified)
	clear(src.corruptUntil)
}

func streamID(s peerwire.Stream) wal.StreamID {
	return wal.StreamID{Kind: wal.StreamKind(s.Kind), Topic: s.Topic, Partition: s.Partition}
}

func (src *catchupSource) find(peer replica.NodeID, t peerwire.Transfer) *sender {
	for _, s := range src.senders {
		if s.peer == peer && s.transfer == t {
			return s
		}
	}
	return nil
}

// drop ends the matching transfers.
func (src *catchupSource) drop(match func(*sender) bool) {
	var dropped []int
	src.senders = slices.DeleteFunc(src.senders, func(s *sender) bool {
		if !match(s) {
			return false
		}
		s.done = true
		dropped = append(dropped, s.log)
		if s.chunk != nil {
			s.chunk.Release()
			s.chunk = nil
		}
		return true
	})
	for _, log := range dropped {
		src.throttle(log)
	}
}

func (s *sender) end() { s.src.drop(func(o *sender) bool { return o == s }) }

// then runs f on the control loop, unless the transfer has ended.
func (s *sender) then(f func()) {
	s.src.do(func() {
		s.busy = false
		if !s.done {
			f()
		}
	})
}

func (s *sender) queue(f peerwire.BulkFrame, payload []byte) {
	s.out = append(s.out, outPiece{f, payload})
}

func (s *sender) hasCut() bool { return s.cut.Point.Index != 0 }

// begin starts the first pass, unless the coordinator cannot supply the snapshots that end a transfer. The first frame
// would make the receiver discard rounds for nothing.
func (s *sender) begin() {
	s.busy = true
	s.coord.Snapshot(s.log, func(_ coord.Snapshots, err error) {
		s.then(func() {
			if err != nil {
				s.cancel(err.Error())
				return
			}
			s.takeCut()
		})
	})
}

// takeCut begins a pass up to the newest point that is in segments.
func (s *sender) takeCut() {
	s.busy = true
	s.shards[s.log].Cut(0, func(c shard.Cut) {
		s.then(func() {
			if c.Point.Index == 0 {
				s.again = s.src.now() + sendPause // writeback follows soon
				return
			}
			if s.incarnations != nil && !s.incarnations.Equal(c.Incarnations) {
				s.cancel("topic ids were reused during the transfer")
				return
			}
			s.cut, s.plan, s.next = c, c.Partitions, 0
		})
	})
}

// step advances the transfer and returns when to call it again.
func (s *sender) step(now time.Duration) (next time.Duration) {
	if s.joining {
		if now >= s.joinDeadline || s.joined() {
			s.end()
			return wal.Never
		}
		return now + adjustEvery
	}
	for !s.busy && !s.done {
		if until := max(s.again, s.stuckUntil); until > now {
			return until
		}
		s.again = 0
		if now-s.adjustedAt >= adjustEvery {
			s.adjustedAt = now
			s.adjustRate(now)
		}
		if !s.send(now) {
			return s.again
		}
		switch {
		case s.done:
		case s.more:
			return wal.Never
		case s.stuck:
			s.stuck, s.stuckUntil = false, now+corruptRetry
		case !s.hasCut():
			s.takeCut()
		case !s.checked:
			s.verify()
		case s.incarnations == nil:
			s.sendIncarnations()
		case s.next < len(s.plan):
			s.read()
		default:
			s.finish()
		}
	}
	return wal.Never
}

// adjustRate adapts the transfer's rate, and throttles publishers if no rate is enough.
func (s *sender) adjustRate(now time.Duration) {
	if s.sent == 0 || !s.hasCut() {
		return
	}
	published, latency := s.shards[s.log].Traffic()
	slowsCommits := latency > s.baseLatency*3/2+time.Millisecond/2
	s.flow.Progress(now, s.gap()+uint64(max(published-s.cut.Bytes, 0)), uint64(published), slowsCommits)
	s.src.throttle(s.log)
}

// throttle sets a log's publish limit to the lowest that its transfers ask for.
func (src *catchupSource) throttle(log int) {
	limit := uint64(0)
	for _, s := range src.senders {
		if l := s.flow.Limit(); s.log == log && l > 0 && (limit == 0 || l < limit) {
			limit = l
		}
	}
	if limit == src.limits[log] {
		return
	}
	if src.limits[log] == 0 {
		src.log.Warn("follower cannot catch up at the current publish rate; throttling publishers",
			logevent.CatchupThrottling.Attr(), "log", log, "bytes_per_s", limit)
	} else if limit == 0 {
		src.log.Info("publishers are no longer throttled for a follower", logevent.CatchupThrottleEnded.Attr(),
			"log", log)
	}
	src.limits[log] = limit
	if e := src.engine.Load(); e != nil {
		e.shards[log].Throttle(limit)
	}
}

// gap estimates the bytes that are still to be sent up to the cut.
func (s *sender) gap() uint64 {
	if s.sent == 0 {
		return 0
	}
	records := uint64(0)
	for _, p := range s.plan[min(s.next, len(s.plan)):] {
		if have := max(s.have[streamID(p.Stream)], 1); have < p.Next {
			records += p.Next - have
		}
	}
	return uint64(float64(records) * float64(s.sentBytes) / float64(s.sent)) // a message may take less than a byte
}

// send sends the waiting frames. If it returns false, again says when to continue.
func (s *sender) send(now time.Duration) bool {
	for s.chunk != nil || len(s.out) > 0 {
		room, wait := s.flow.Room(now)
		if room <= 0 {
			s.again = now + wait
			if wait == 0 {
				s.again = now + sendPause // an acknowledgement ends the pause
			}
			return false
		}
		if c := s.chunk; c != nil {
			f := &peerwire.Records{
				Part:   peerwire.Part{Transfer: s.transfer, Number: s.parts},
				Stream: s.plan[s.next].Stream, First: uint64(c.First), Count: uint32(c.Count),
			}
			if !s.src.cluster.Peers.Bulk(s.peer, f, c.Bytes(), c) {
				s.again = now + sendPause/10
				return false
			}
			s.flow.Sent(len(c.Bytes()))
			s.sent, s.sentBytes = s.sent+uint64(c.Count), s.sentBytes+uint64(len(c.Bytes()))
			s.have[c.Stream] = uint64(c.Last()) + 1
			s.chunk = nil
			continue
		}
		p := s.out[0]
		if !s.src.cluster.Peers.Bulk(s.peer, p.frame, p.payload, nil) {
			s.again = now + sendPause/10
			return false
		}
		s.flow.Sent(len(p.payload))
		if s.out = s.out[1:]; len(s.out) == 0 {
			if _, last := p.frame.(*peerwire.CatchupDone); last {
				s.src.log.Info("finished sending catch-up data to a follower", logevent.CatchupSent.Attr(),
					"peer", s.src.cluster.Name(s.peer), "log", s.log, "point", s.cut.Point)
				s.join()
				return false
			}
		}
	}
	return true
}

// join waits while the follower reopens its engine, which keeps it from taking rounds of any log.
func (s *sender) join() {
	s.joining, s.joinDeadline = true, s.src.now()+joinTimeout
	s.again = s.joinDeadline
	for i, other := range s.shards {
		if i != s.log {
			other.KeepFor(s.peer)
		}
	}
}

// joined reports whether the follower has reached the live stream.
func (s *sender) joined() bool {
	return s.shards[s.log].PeerFlushed(s.peer) >= s.cut.Point.Index
}

const (
	// verifyPause follows each read of verify.
	verifyPause = 5 * time.Millisecond
	// corruptRetry is how long to wait before reading corrupt records again.
	corruptRetry = 30 * time.Second
)

// verify reads what the follower lacks of partitions that are damaged on either node, before anything is sent. The
// first frame makes the follower's log incomplete, so that it cannot continue alone. That does not matter if the third
// node has everything, unless the follower deletes its damaged files: they may be intact where all others are not.
// A suspect that keeps them gets whatever is readable while all nodes are present, because it may have the rest.
func (s *sender) verify() {
	rebuilds := func(p peerwire.Position) bool { return s.rebuilds(streamID(p.Stream)) }
	deletes := !s.src.keepsFiles(s.peer) && slices.ContainsFunc(s.plan, rebuilds) && !mutant.Is("discard-before-repair")
	if s.src.backed(s.peer) && !deletes || s.src.repairs(s.peer) && s.src.keepsFiles(s.peer) {
		s.checked = true
		return
	}
	to := s.receiver
	if until := s.src.corruptUntil[to]; s.src.now() < until {
		s.again = until
		return
	}
	for _, p := range s.plan {
		id := streamID(p.Stream)
		if !slices.Contains(s.cut.Damaged, id) && !s.rebuilds(id) {
			continue
		}
		known := verifiedKey{to, id}
		from, whole := max(s.have[id], 1), s.src.verified[known]
		if whole.from <= from && from < whole.next {
			from = whole.next
		} else {
			whole = span{from, from}
		}
		if from >= p.Next {
			continue
		}
		s.busy = true
		s.request(id, from, func(chunk *wal.Chunk, _ uint64, err error) {
			switch {
			case errors.Is(err, wal.ErrCorrupt):
				s.foundCorrupt(err)
				s.cut = shard.Cut{}
			case err != nil:
				s.readFailed(id, err)
			case chunk == nil:
				s.src.verified[known] = span{whole.from, p.Next} // the rest is in memory
			default:
				s.src.verified[known] = span{whole.from, uint64(chunk.Last()) + 1}
				chunk.Release()
				s.again = s.src.now() + verifyPause
			}
		})
		return
	}
	s.checked = true
}

// rebuilds reports whether the follower's partition is damaged, and nothing of it has been sent.
func (s *sender) rebuilds(id wal.StreamID) bool {
	have, listed := s.have[id]
	return listed && have == 0
}

// keepsFilesLevel is supported by exactly those releases that keep a damaged partition's files during its repair. They
// do so at any level of the cluster.
const keepsFilesLevel = 4

func (src *catchupSource) keepsFiles(peer replica.NodeID) bool {
	levels := src.levels(src.now())
	return slices.ContainsFunc(levels[:], func(r replica.LevelReport) bool {
		return r.Node == peer && r.Supported >= keepsFilesLevel
	})
}

// foundCorrupt reports records that the follower needs and this node cannot read.
func (s *sender) foundCorrupt(err error) {
	s.src.corruptUntil[s.receiver] = s.src.now() + corruptRetry
	s.src.log.Error("a peer needs messages that are damaged on this node; they must come from another copy",
		logevent.CatchupSourceDamaged.Attr(), "peer", s.src.cluster.Name(s.peer), "log", s.log, "err", err)
}

// receiver is a node that catches up on one log.
type receiver struct {
	peer replica.NodeID
	log  int
}

type verifiedKey struct {
	by receiver
	id wal.StreamID
}

// span is the half-open range of sequences [from, next).
type span struct{ from, next uint64 }

// sendIncarnations opens the transfer with the table that its records belong to. An empty table is not sent.
func (s *sender) sendIncarnations() {
	s.incarnations = new(s.cut.Incarnations)
	if !s.incarnations.Empty() {
		s.piece(peerwire.SnapshotIncarnations, 0, s.incarnations.Append(nil))
	}
}

// read reads the next records of the plan.
func (s *sender) read() {
	p := s.plan[s.next]
	id := streamID(p.Stream)
	from := max(s.have[id], 1)
	if from >= p.Next {
		s.next++
		return
	}
	s.busy = true
	s.request(id, from, func(chunk *wal.Chunk, oldest uint64, err error) { s.readDone(id, from, oldest, chunk, err) })
}

// request reads a partition. Unless the transfer has ended, then gets the records and the oldest stored sequence on the
// control loop.
func (s *sender) request(id wal.StreamID, from uint64, then func(chunk *wal.Chunk, oldest uint64, err error)) {
	req := &wal.ReadRequest{Stream: id, From: wal.Sequence(from), MaxBytes: readPiece, Salvage: true}
	req.Done = func(req *wal.ReadRequest) {
		chunk, oldest, err := req.Chunk, uint64(req.Oldest), req.Err
		s.src.do(func() {
			s.busy = false
			if s.done {
				if chunk != nil {
					chunk.Release()
				}
				return
			}
			then(chunk, oldest, err)
		})
	}
	if !s.shards[s.log].Read(req) {
		s.cancel("the engine is being reopened")
	}
}

func (s *sender) readDone(id wal.StreamID, from, oldest uint64, chunk *wal.Chunk, err error) {
	switch {
	case errors.Is(err, wal.ErrCorrupt) && (s.rebuilds(id) || oldest > from) && s.src.keepsFiles(s.peer):
		s.skip(id, max(from, oldest)) // starts the follower's repair, which can then use its own copy of these records
	case errors.Is(err, wal.ErrCorrupt):
		s.readFragment(id, from, err)
	case err != nil:
		s.readFailed(id, err)
	case chunk == nil && oldest > from: // the earlier records are trimmed
		s.skip(id, oldest)
	case chunk == nil:
		s.next++ // the rest is in memory, and comes with the live stream
	default:
		if first := uint64(chunk.First); first > from {
			s.skip(id, first)
			chunk.Release() // it is read again after the skip
			return
		}
		s.part()
		s.chunk = chunk
	}
}

// readFragment continues after a read has failed with damage. The record may be intact although its block is not.
// Otherwise the follower gets the intact parts, to combine them with those of other copies.
func (s *sender) readFragment(id wal.StreamID, from uint64, damage error) {
	s.busy = true
	accepted := s.shards[s.log].ReadFragment(id, wal.Sequence(from), func(f *wal.Fragment) {
		s.then(func() { s.sendFragment(id, from, f, damage) })
	})
	if !accepted {
		s.cancel("the engine is being reopened")
	}
}

func (s *sender) sendFragment(id wal.StreamID, from uint64, f *wal.Fragment, damage error) {
	stream := s.plan[s.next].Stream
	if record := f.Record(); record != nil {
		var rec wal.Record
		wal.PeekRecord(record, &rec)
		s.queue(&peerwire.Records{Part: s.part(), Stream: stream, First: from, Count: uint32(rec.Count())}, record)
		s.have[id] = uint64(rec.Last()) + 1
		return
	}
	s.foundCorrupt(damage)
	s.stuck = true
	switch {
	case !s.takesFragments:
	case f == nil:
		s.skip(id, from) // a follower that has restarted turns to its own copy only after a frame
	default:
		stream.Kind = peerwire.FragmentStream
		s.queue(&peerwire.Records{Part: s.part(), Stream: stream, First: from, Count: 1}, f.Encode())
	}
}

// skip advances the follower's partition to a later record.
func (s *sender) skip(id wal.StreamID, next uint64) {
	s.queue(&peerwire.Skip{Part: s.part(), Stream: s.plan[s.next].Stream, Next: next}, nil)
	s.have[id] = next
}

func (s *sender) readFailed(id wal.StreamID, err error) {
	if errors.Is(err, wal.ErrNoMemory) {
		s.coord.FreeMemory(s.log)
	}
	s.src.log.Warn("cannot read the data that a follower needs", logevent.CatchupReadFailed.Attr(), "stream", id,
		"err", err)
	s.again = s.src.now() + sendPause
}

// part numbers the next frame. Frames are sent in this order.
func (s *sender) part() peerwire.Part {
	s.parts++
	return peerwire.Part{Transfer: s.transfer, Number: s.parts}
}

func (s *sender) cancel(reason string) {
	s.src.cluster.Peers.Bulk(s.peer, &peerwire.CatchupCancel{Transfer: s.transfer, Reason: reason}, nil, nil)
	s.end()
}

// finish sends the snapshots if the live stream can continue from the cut, and otherwise starts another pass.
func (s *sender) finish() {
	s.busy = true
	point := s.cut.Point
	s.shards[s.log].Cut(point.Index, func(c shard.Cut) {
		s.then(func() {
			if c.Point != point || !s.incarnations.Equal(c.Incarnations) || s.needsAnotherPass() {
				s.cut = shard.Cut{}
				return
			}
			s.cut.Windows, s.cut.Commit = c.Windows, c.Commit
			for _, p := range c.Dropped {
				if max(s.have[streamID(p.Stream)], 1) < p.Next {
					s.queue(&peerwire.Skip{Part: s.part(), Stream: p.Stream, Next: p.Next}, nil)
				}
			}
			s.snapshots()
		})
	})
}

// needsAnotherPass reports whether so much follows the cut that it might leave memory before the follower has joined,
// and passes still reduce it.
func (s *sender) needsAnotherPass() bool {
	published, _ := s.shards[s.log].Traffic()
	was := s.behind
	s.behind = published - s.cut.Bytes
	return s.behind > s.src.history && (was == 0 || s.behind < was-was/4)
}

// snapshots asks the coordinator for its state, which is not older than the cut.
func (s *sender) snapshots() {
	s.busy = true
	s.coord.Snapshot(s.log, func(sn coord.Snapshots, err error) {
		s.then(func() {
			if err != nil {
				s.cancel(err.Error())
				return
			}
			if s.log == 0 {
				s.piece(peerwire.SnapshotMetadata, sn.MutationID, sn.Metadata)
			}
			s.piece(peerwire.SnapshotCursors, sn.LedgerPosition, sn.Cursors)
			s.piece(peerwire.SnapshotWindows, uint64(s.cut.Point.Index), s.cut.Windows)
			s.queue(&peerwire.CatchupDone{Part: s.part(), Point: s.cut.Point, Commit: s.cut.Commit}, nil)
		})
	})
}

// piece queues a snapshot in pieces.
func (s *sender) piece(what uint8, position uint64, b []byte) {
	total := uint64(len(b))
	for off := 0; off == 0 || off < len(b); off += snapshotPiece {
		s.queue(&peerwire.Snapshot{
			Part: s.part(), What: what, Epoch: *s.src.led, Position: position, Offset: uint64(off), Total: total,
		}, b[off:min(off+snapshotPiece, len(b))])
	}
}

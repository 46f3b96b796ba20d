package engine

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Catching up in bulk, on the leader: segments are read and sent, at a pace that leaves live traffic its latency.

// supplyKey names a transfer to another node.
type supplyKey struct {
	peer     replica.NodeID
	transfer peerwire.Transfer
}

// supply sends a follower what its log lacks. It belongs to the control loop.
type supply struct {
	n   *Node
	key supplyKey
	log int
	// have is what the follower's streams go on with; plan what they are to reach, up to next.
	have map[wal.StreamID]uint64
	more bool
	plan []peerwire.Position
	next int
	cut  logCut
	// sure: what the follower lacks of damaged partitions was found whole, or some of it was sent already.
	sure bool
	// incarnations is the table that the transfer began with; nil before it is sent.
	incarnations *incarnation.Table
	flow         peerwire.Flow
	// busy: an answer of a shard, a store or the coordinator is to come. chunk and out wait to be sent.
	busy  bool
	chunk *wal.Chunk
	out   []outPiece
	// parts is how many parts of the answer there are so far; a chunk has the last one's number.
	parts uint32
	again time.Duration // when to look again, without anything to wait for
	done  bool
	// behind is what lay behind the cut at the end of the last pass.
	behind int64
	// joins: everything was sent. Pace and limit are kept until joinsUntil, or until the follower is in the live stream.
	joins      bool
	joinsUntil time.Duration
	// calm is the commit latency when the transfer began; taken and takenBytes are the records sent and their bytes.
	calm, judged      time.Duration
	taken, takenBytes uint64
}

// outPiece is a frame that waits for room.
type outPiece struct {
	frame   peerwire.BulkFrame
	payload []byte
}

// readPiece is how much is read of a segment at once, snapshotPiece how much of a snapshot goes into a frame.
const (
	readPiece     = 1 << 20
	snapshotPiece = 1 << 20
	supplyPause   = 100 * time.Millisecond
)

// judgeEvery is how often the pace is looked at.
const judgeEvery = 100 * time.Millisecond

// maxSupplies bounds the transfers of one node at a time: each log of each follower has one.
const maxSupplies = 2 * maxShards

// supply takes a request for catch-up.
func (n *Node) supply(from replica.NodeID, c *peerwire.Catchup) {
	s := n.supplyOf(from, c.Transfer)
	if s == nil {
		s = &supply{n: n, key: supplyKey{from, c.Transfer}, log: int(c.Log), have: map[wal.StreamID]uint64{}, more: true}
		before := func(old *supply) bool { return old != s && old.key.peer == from && old.log == s.log }
		// A node that was elected catches up from those who have promised it the epoch.
		asked := n.led != 0 || n.machine.State().Candidate == from
		reason := ""
		switch e := n.engine.Load(); {
		case e == nil || int(c.Log) >= len(e.shards) || !asked || len(n.supplies) >= maxSupplies:
			reason = "this node is not the leader and did not vote for the requester"
		case n.logs.peek(c.Log).unfinished:
			reason = "this node's log is incomplete: its own catch-up has not finished"
		}
		if reason != "" {
			n.dropSupplies(before)
			n.opts.Peers.Bulk(from, &peerwire.CatchupCancel{Transfer: c.Transfer, Reason: reason}, nil, nil)
			return
		}
		s.calm = n.engine.Load().shards[s.log].repl.latency.get()
		if i := slices.IndexFunc(n.supplies, before); i >= 0 && n.supplies[i].joins {
			s.flow = n.supplies[i].flow.Again()
		}
		n.supplies = append(n.supplies, s)
		n.dropSupplies(before) // it asks anew
		n.log.Info("sending bulk catch-up data to a follower", logevent.CatchupSending.Attr(), "peer", n.nameOf(from), "log", s.log)
	}
	for _, p := range c.Positions {
		s.have[streamID(p.Stream)] = p.Next
	}
	if s.more = c.More; !s.more {
		s.takeCut()
	}
}

func streamID(s peerwire.Stream) wal.StreamID {
	return wal.StreamID{Kind: wal.StreamKind(s.Kind), Topic: s.Topic, Partition: s.Partition}
}

// supplyOf returns the transfer to a peer, nil if there is none.
func (n *Node) supplyOf(peer replica.NodeID, t peerwire.Transfer) *supply {
	for _, s := range n.supplies {
		if s.key == (supplyKey{peer, t}) {
			return s
		}
	}
	return nil
}

// dropSupplies ends those transfers for which drop returns true.
func (n *Node) dropSupplies(drop func(*supply) bool) {
	var dropped []int
	n.supplies = slices.DeleteFunc(n.supplies, func(s *supply) bool {
		if !drop(s) {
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
		n.slowPublishers(log)
	}
}

// end ends the transfer.
func (s *supply) end() { s.n.dropSupplies(func(o *supply) bool { return o == s }) }

// then has f run on the control loop, unless the transfer has ended.
func (s *supply) then(f func()) {
	s.n.do(func() {
		s.busy = false
		if !s.done {
			f()
		}
	})
}

// takeCut begins a pass: up to the newest point that is in the segments.
func (s *supply) takeCut() {
	s.busy = true
	s.n.post(s.log, &replicaEvent{kind: evCut, cut: func(c logCut) {
		s.then(func() {
			if !c.ok {
				s.again = s.n.now() + supplyPause // the store writes out soon
				return
			}
			if s.incarnations != nil && !s.incarnations.Equal(c.incarnations) {
				s.cancel("topic ids were reused during the transfer")
				return
			}
			s.cut, s.plan, s.next = c, c.partitions, 0
		})
	}})
}

// step goes on as far as it can, and returns when to look again.
func (s *supply) step(now time.Duration) (next time.Duration) {
	if s.joins {
		if now >= s.joinsUntil || s.joined() {
			s.end()
			return wal.Never
		}
		return now + judgeEvery
	}
	for !s.busy && !s.done {
		if s.again > now {
			return s.again
		}
		s.again = 0
		if now-s.judged >= judgeEvery {
			s.judged = now
			s.judge(now)
		}
		if !s.send(now) {
			return s.again
		}
		switch {
		case s.done:
		case s.more:
			return wal.Never
		case !s.cut.ok:
			s.takeCut()
		case !s.sure:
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

// judge looks at the pace, and has publishers slow down where none is enough.
func (s *supply) judge(now time.Duration) {
	e := s.n.engine.Load()
	if e == nil || s.taken == 0 || !s.cut.ok {
		return
	}
	published := e.shards[s.log].repl.progress.bytes()
	s.flow.Progress(now, s.gap()+uint64(max(published-s.cut.upTo, 0)), uint64(published), s.suffers())
	s.n.slowPublishers(s.log)
}

// slowPublishers limits what is published to a log to what the followers that catch up to it allow.
func (n *Node) slowPublishers(log int) {
	limit := uint64(0)
	for _, s := range n.supplies {
		if l := s.flow.Limit(); s.log == log && l > 0 && (limit == 0 || l < limit) {
			limit = l
		}
	}
	if limit == n.logs.at(log).limit {
		return
	}
	if n.logs.at(log).limit == 0 {
		n.log.Warn("follower cannot catch up at the current publish rate; throttling publishers", logevent.CatchupThrottling.Attr(), "log", log, "bytes_per_s", limit)
	} else if limit == 0 {
		n.log.Info("publishers are no longer throttled for a follower", logevent.CatchupThrottleEnded.Attr(), "log", log)
	}
	n.logs.at(log).limit = limit
	if e := n.engine.Load(); e != nil {
		n.post(log, &replicaEvent{kind: evStored, step: func() { e.shards[log].repl.limit = limit }})
	}
}

// suffers tells whether slow rounds of live traffic take longer than before the transfer: half as long again and more.
func (s *supply) suffers() bool {
	e := s.n.engine.Load()
	return e != nil && e.shards[s.log].repl.latency.get() > s.calm*3/2+time.Millisecond/2
}

// gap estimates the bytes that are still to be sent up to the cut.
func (s *supply) gap() uint64 {
	if s.taken == 0 {
		return 0
	}
	records := uint64(0)
	for _, p := range s.plan[min(s.next, len(s.plan)):] {
		if have := max(s.have[streamID(p.Stream)], 1); have < p.Next {
			records += p.Next - have
		}
	}
	return uint64(float64(records) * float64(s.takenBytes) / float64(s.taken)) // a compressed message may take less than a byte
}

// send sends what waits; false means that it has to wait on, and again says for how long (wal.Never: for the follower).
func (s *supply) send(now time.Duration) bool {
	for s.chunk != nil || len(s.out) > 0 {
		room, wait := s.flow.Room(now)
		if room <= 0 {
			s.again = now + wait
			if wait == 0 {
				s.again = now + supplyPause // an acknowledgement looks sooner
			}
			return false
		}
		if c := s.chunk; c != nil {
			f := &peerwire.Records{
				Part:   peerwire.Part{Transfer: s.key.transfer, Number: s.parts},
				Stream: s.plan[s.next].Stream, First: uint64(c.First), Count: uint32(c.Count),
			}
			if !s.n.opts.Peers.Bulk(s.key.peer, f, c.Bytes(), c) {
				s.again = now + supplyPause/10
				return false
			}
			s.flow.Sent(len(c.Bytes()))
			s.taken, s.takenBytes = s.taken+uint64(c.Count), s.takenBytes+uint64(len(c.Bytes()))
			s.have[c.Stream] = uint64(c.Last()) + 1
			s.chunk = nil
			continue
		}
		p := s.out[0]
		if !s.n.opts.Peers.Bulk(s.key.peer, p.frame, p.payload, nil) {
			s.again = now + supplyPause/10
			return false
		}
		s.flow.Sent(len(p.payload))
		if s.out = s.out[1:]; len(s.out) == 0 {
			if _, last := p.frame.(*peerwire.CatchupDone); last {
				s.n.log.Info("finished sending catch-up data to a follower", logevent.CatchupSent.Attr(), "peer", s.n.nameOf(s.key.peer), "log", s.log, "point", s.cut.point)
				s.join()
				return false
			}
		}
	}
	return true
}

// join waits for the follower to open its engine anew, which keeps it from taking rounds of any log.
func (s *supply) join() {
	s.joins, s.joinsUntil = true, s.n.now()+pinFor
	s.again = s.joinsUntil
	e := s.n.engine.Load()
	if e == nil {
		return
	}
	for i, shard := range e.shards {
		if i != s.log {
			s.n.post(i, &replicaEvent{kind: evStored, step: func() { shard.repl.keepFor(s.key.peer) }})
		}
	}
}

// joined tells whether the follower has got its log from the live stream.
func (s *supply) joined() bool {
	e := s.n.engine.Load()
	return e == nil || e.shards[s.log].repl.progress.flushed(s.key.peer) >= s.cut.point.Index
}

const (
	// verifyPause comes behind each piece of a damaged partition that is only read.
	verifyPause = 5 * time.Millisecond
	// spoiledFor is after how long it is looked again at what turned out to be damaged.
	spoiledFor = 30 * time.Second
)

// verify reads what the follower lacks of partitions that are damaged on either node, before anything is sent: with the first frame it
// gives up what it has, and its own damaged files may be whole where this node's aren't. Where the third node has everything that isn't needed.
func (s *supply) verify() {
	if s.n.machine.Backed(s.key.peer) {
		s.sure = true
		return
	}
	to := s.to()
	if until := s.n.spoiled[to]; s.n.now() < until {
		s.again = until
		return
	}
	for _, p := range s.plan {
		id := streamID(p.Stream)
		if have, listed := s.have[id]; !slices.Contains(s.cut.damaged, id) && (!listed || have > 0) {
			continue
		}
		known := lacked{to, id}
		from, whole := max(s.have[id], 1), s.n.whole[known]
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
				s.n.spoiled[to] = s.n.now() + spoiledFor
				s.n.log.Error("a peer needs messages that are damaged on this node; it must catch up from the third node", logevent.CatchupSourceDamaged.Attr(),
					"peer", s.n.nameOf(s.key.peer), "log", s.log, "err", err)
				s.cut = logCut{}
			case err != nil:
				s.unread(id, err)
			case chunk == nil:
				s.n.whole[known] = span{whole.from, p.Next} // the rest is in memory
			default:
				s.n.whole[known] = span{whole.from, uint64(chunk.Last()) + 1}
				chunk.Release()
				s.again = s.n.now() + verifyPause
			}
		})
		return
	}
	s.sure = true
}

// laggard is a node that catches up to a log.
type laggard struct {
	peer replica.NodeID
	log  int
}

func (s *supply) to() laggard { return laggard{s.key.peer, s.log} }

// lacked is a partition of which one lacks something.
type lacked struct {
	by laggard
	id wal.StreamID
}

// span are the records from from up to next, without it.
type span struct{ from, next uint64 }

// sendIncarnations opens the transfer with the table that its records belong to. An empty table is not sent.
func (s *supply) sendIncarnations() {
	s.incarnations = new(s.cut.incarnations)
	if !s.incarnations.Empty() {
		s.piece(peerwire.SnapshotIncarnations, 0, s.incarnations.Append(nil))
	}
}

// read reads the next records of the plan.
func (s *supply) read() {
	p := s.plan[s.next]
	id := streamID(p.Stream)
	from := max(s.have[id], 1)
	if from >= p.Next {
		s.next++
		return
	}
	s.busy = true
	s.request(id, from, func(chunk *wal.Chunk, oldest uint64, err error) { s.took(id, from, oldest, chunk, err) })
}

// request reads records of a partition; then gets them, and the oldest sequence that there is, on the control loop, unless the transfer has
// ended.
func (s *supply) request(id wal.StreamID, from uint64, then func(chunk *wal.Chunk, oldest uint64, err error)) {
	req := &wal.ReadRequest{Stream: id, From: wal.Sequence(from), MaxBytes: readPiece, Salvage: true}
	req.Done = func(req *wal.ReadRequest) {
		chunk, oldest, err := req.Chunk, uint64(req.Oldest), req.Err
		s.n.do(func() {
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
	if e := s.n.engine.Load(); e == nil || !e.stores[s.log].inbox.Push(storeMessage{kind: storeRead, read: req}) {
		s.cancel("the engine is being reopened")
	}
}

// took takes what was read.
func (s *supply) took(id wal.StreamID, from, oldest uint64, chunk *wal.Chunk, err error) {
	switch {
	case err != nil:
		s.unread(id, err)
	case chunk == nil && oldest > from: // nothing of before is left
		s.skip(id, oldest)
	case chunk == nil:
		s.next++ // the rest is in memory, and comes with the live stream
	default:
		if first := uint64(chunk.First); first > from {
			s.skip(id, first)
			chunk.Release() // it is read again behind the skip
			return
		}
		s.part()
		s.chunk = chunk
	}
}

// skip has the follower's partition go on with a later record.
func (s *supply) skip(id wal.StreamID, next uint64) {
	s.out = append(s.out, outPiece{frame: &peerwire.Skip{Part: s.part(), Stream: s.plan[s.next].Stream, Next: next}})
	s.have[id] = next
}

// unread waits with a partition that can't be read now.
func (s *supply) unread(id wal.StreamID, err error) {
	if e := s.n.engine.Load(); e != nil && errors.Is(err, wal.ErrNoMemory) {
		e.coord.FreeMemory(s.log)
	}
	s.n.log.Warn("cannot read the data that a follower needs", logevent.CatchupReadFailed.Attr(), "stream", id, "err", err)
	s.again = s.n.now() + supplyPause
	if errors.Is(err, wal.ErrCorrupt) {
		s.again = s.n.now() + spoiledFor
		s.n.spoiled[s.to()] = s.again
	}
}

// part begins the next frame; they are sent in this order.
func (s *supply) part() peerwire.Part {
	s.parts++
	return peerwire.Part{Transfer: s.key.transfer, Number: s.parts}
}

// cancel ends the transfer from this side.
func (s *supply) cancel(reason string) {
	s.n.opts.Peers.Bulk(s.key.peer, &peerwire.CatchupCancel{Transfer: s.key.transfer, Reason: reason}, nil, nil)
	s.end()
}

// finish looks whether the live stream can go on behind the cut, and sends the snapshots if so; otherwise another pass brings
// what has come meanwhile.
func (s *supply) finish() {
	s.busy = true
	point := s.cut.point
	s.n.post(s.log, &replicaEvent{kind: evCut, index: point.Index, cut: func(c logCut) {
		s.then(func() {
			if !c.ok || c.point != point || !s.incarnations.Equal(c.incarnations) || s.far() {
				s.cut = logCut{}
				return
			}
			s.cut.windows, s.cut.commit = c.windows, c.commit
			for _, p := range c.dropped {
				if max(s.have[streamID(p.Stream)], 1) < p.Next {
					s.out = append(s.out, outPiece{frame: &peerwire.Skip{Part: s.part(), Stream: p.Stream, Next: p.Next}})
				}
			}
			s.snapshots()
		})
	}})
}

// far tells whether so much was published behind the cut that the follower might lose the rest of it before it has joined, and another pass
// makes it less.
func (s *supply) far() bool {
	e := s.n.engine.Load()
	if e == nil {
		return false
	}
	r, was := e.shards[s.log].repl, s.behind
	s.behind = r.progress.bytes() - s.cut.upTo
	return s.behind > r.keepBytes && (was == 0 || s.behind < was-was/4)
}

// snapshots asks the coordinator for its state, which is not older than the cut.
func (s *supply) snapshots() {
	e := s.n.engine.Load()
	if e == nil {
		s.cancel("the engine is being reopened")
		return
	}
	s.busy = true
	e.coord.Snapshot(s.log, func(sn coord.Snapshots, err error) {
		s.then(func() {
			if err != nil {
				s.cancel(err.Error())
				return
			}
			if s.log == 0 {
				s.piece(peerwire.SnapshotMetadata, sn.MutationID, sn.Metadata)
			}
			s.piece(peerwire.SnapshotCursors, sn.LedgerPosition, sn.Cursors)
			s.piece(peerwire.SnapshotWindows, uint64(s.cut.point.Index), s.cut.windows)
			s.out = append(s.out, outPiece{frame: &peerwire.CatchupDone{Part: s.part(), Point: s.cut.point, Commit: s.cut.commit}})
		})
	})
}

// piece queues a snapshot in pieces.
func (s *supply) piece(what uint8, position uint64, b []byte) {
	total := uint64(len(b))
	for off := 0; off == 0 || off < len(b); off += snapshotPiece {
		s.out = append(s.out, outPiece{
			frame:   &peerwire.Snapshot{Part: s.part(), What: what, Epoch: s.n.led, Position: position, Offset: uint64(off), Total: total},
			payload: b[off:min(off+snapshotPiece, len(b))],
		})
	}
}

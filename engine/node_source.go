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
	log          *slog.Logger
	now          func() time.Duration
	runOnLoop    func(func()) // runs a function on the control loop
	cluster      *port.Cluster
	historyBytes int64 // NodeOptions.HistoryBytes
	// engine is the node's current engine. All transfers end before it is replaced.
	engine              *atomic.Pointer[Engine]
	ledEpoch            *replica.Epoch            // the epoch that the engine leads or led in
	otherPeerInSync     func(replica.NodeID) bool // replica.Node.Backed
	canRepairTogether   func(replica.NodeID) bool // replica.Node.Repairs
	featureLevelReports func(now time.Duration) [replica.MaxNodes]replica.LevelReport

	senders []*sender
	// peerSuspectKnownAt is when heartbeats will have shown that the last node to request a repair is not a voter.
	peerSuspectKnownAt time.Duration
	// verifiedRanges holds the ranges of damaged partitions that were read without error.
	verifiedRanges map[verifiedRangeKey]sequenceRange
	// corruptReadRetryAt postpones, for each receiver that needs records which are corrupt here, the next attempt to
	// read them.
	corruptReadRetryAt map[receiver]time.Duration
	// publishBytesPerSecByLog throttles the publishers of each log, in bytes per second; 0 is unlimited.
	publishBytesPerSecByLog map[int]uint64
}

// sender is one transfer of one log to one node.
type sender struct {
	src *catchupSource
	receiver
	transfer peerwire.Transfer
	shards   shard.Set
	coord    *coord.Coordinator
	// peerNextSequences is the next sequence that the receiver needs in each stream. awaitsMorePositions is set until
	// its request is complete.
	peerNextSequences   map[wal.StreamID]uint64
	awaitsMorePositions bool
	// takesFragments is Catchup.Repair. blockedByDamage is set if a corrupt record follows the frames in sendQueue.
	takesFragments, blockedByDamage bool

	// passTargets lists the sequence that each stream must reach in this pass. passTargetIndex is the entry being sent.
	passTargets     []peerwire.Position
	passTargetIndex int
	cut             shard.Cut
	// damagedRangesVerified is set once verifyDamagedRanges has found the needed records readable, or did not have to
	// check them.
	damagedRangesVerified bool
	// incarnations is the table that the transfer began with; nil before it is sent.
	incarnations *incarnation.Table
	flowControl  peerwire.Flow
	// awaitsEngineReply is set while a reply from a shard, a store or the coordinator is pending. chunk and sendQueue
	// wait to be sent.
	awaitsEngineReply bool
	chunk             *wal.Chunk
	sendQueue         []queuedFrame
	// lastPartNumber is the number given to the newest frame, which is chunk if that is set.
	lastPartNumber uint32
	nextStepAt     time.Duration // when to step again
	// damagePauseUntil ends the pause after a corrupt record. Unlike nextStepAt, it outlasts acknowledgements: the
	// receiver asks for a new transfer, and so refills from its own files, only when this one is silent.
	damagePauseUntil time.Duration
	done             bool
	// bytesAfterCut is how many bytes followed the cut at the end of the last pass.
	bytesAfterCut int64
	// awaitsLiveStreamJoin is set once everything was sent. The rate limits stay until the follower is in the live
	// stream, or until joinDeadline.
	awaitsLiveStreamJoin bool
	joinDeadline         time.Duration
	// initialCommitLatency is the commit latency when the transfer began.
	initialCommitLatency, rateAdjustedAt time.Duration
	sentMessages, sentBytes              uint64
}

// queuedFrame is a frame that waits for space in the flow-control window or the bulk lane.
type queuedFrame struct {
	frame   peerwire.BulkFrame
	payload []byte
}

// segmentReadBytes is the size of a segment read, and snapshotFrameBytes that of a snapshot's frames.
const (
	segmentReadBytes   = 1 << 20
	snapshotFrameBytes = 1 << 20
	catchupSendPause   = 100 * time.Millisecond
)

// rateAdjustInterval is how often the rate is adjusted.
const rateAdjustInterval = 100 * time.Millisecond

// liveStreamJoinTimeout is how long a finished transfer waits for the follower to join the live stream. The shards keep
// the rounds that the follower needs for the same time.
const liveStreamJoinTimeout = 10 * time.Second

// maxSenders bounds a node's transfers: one for each log of each follower.
const maxSenders = 2 * maxShards

// onRequest handles one frame of a catch-up request. A new transfer is refused unless this node is a legitimate source
// and its own log is complete.
func (src *catchupSource) onRequest(from replica.NodeID, c *peerwire.Catchup, legitimate, complete bool) {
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
			src.endTransfers(earlier)
			src.cluster.Peers.Bulk(from, &peerwire.CatchupCancel{Transfer: c.Transfer, Reason: reason}, nil, nil)
			return
		}
		s.shards, s.coord, s.peerNextSequences = e.shards, e.coord, map[wal.StreamID]uint64{}
		_, s.initialCommitLatency = s.shards[s.log].Traffic()
		if i := slices.IndexFunc(src.senders, earlier); i >= 0 && src.senders[i].awaitsLiveStreamJoin {
			s.flowControl = src.senders[i].flowControl.Again()
		}
		src.senders = append(src.senders, s)
		src.endTransfers(earlier)
		src.log.Info("sending bulk catch-up data to a follower", logevent.CatchupSending.Attr(),
			"peer", src.cluster.Name(from), "log", s.log)
	}
	for _, p := range c.Positions {
		s.peerNextSequences[streamID(p.Stream)] = p.Next
		// Next is 0 if the peer requests a repair. A release below levelKeepingDamagedFiles may request one before its
		// heartbeats show that it is suspect, so a damaged leader waits for them before it becomes suspect too.
		if p.Next == 0 && !src.keepsDamagedFiles(from) {
			src.peerSuspectKnownAt = src.now() + suspectAnnounceTimeout
		}
	}
	s.takesFragments = c.Repair
	s.awaitsMorePositions = c.More
	if !s.awaitsMorePositions {
		s.begin()
	}
}

// onAck advances a transfer's flow-control window.
func (src *catchupSource) onAck(from replica.NodeID, f *peerwire.CatchupAck) {
	s := src.find(from, f.Transfer)
	if s == nil {
		return
	}
	if err := s.flowControl.Acked(f.Bytes); err != nil {
		src.log.Error("follower acknowledged catch-up data that was not sent", logevent.CatchupInvalidAck.Attr(),
			"peer", src.cluster.Name(from), "err", err)
		s.cancel("invalid acknowledgements")
		return
	}
	s.nextStepAt = 0
}

// step advances all transfers and returns when to call it again.
func (src *catchupSource) step(now time.Duration) time.Duration {
	next := wal.Never
	for _, s := range slices.Clone(src.senders) {
		next = min(next, s.step(now))
	}
	return next
}

// hasProgressingFollower reports whether a follower is getting what it lacks, and so may be able to take over soon.
func (src *catchupSource) hasProgressingFollower() bool {
	sending := func(s *sender) bool { return s.hasCut() && src.corruptReadRetryAt[s.receiver] == 0 }
	return slices.ContainsFunc(src.senders, sending)
}

// reset ends all transfers and forgets what is known about the engine's files.
func (src *catchupSource) reset() {
	src.endTransfers(func(*sender) bool { return true })
	clear(src.verifiedRanges)
	clear(src.corruptReadRetryAt)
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

// endTransfers ends the matching transfers.
func (src *catchupSource) endTransfers(match func(*sender) bool) {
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
		src.updatePublishLimit(log)
	}
}

func (s *sender) end() { s.src.endTransfers(func(o *sender) bool { return o == s }) }

// continueOnLoop runs f on the control loop, unless the transfer has ended.
func (s *sender) continueOnLoop(f func()) {
	s.src.runOnLoop(func() {
		s.awaitsEngineReply = false
		if !s.done {
			f()
		}
	})
}

func (s *sender) queue(f peerwire.BulkFrame, payload []byte) {
	s.sendQueue = append(s.sendQueue, queuedFrame{f, payload})
}

func (s *sender) hasCut() bool { return s.cut.Point.Index != 0 }

// begin starts the first pass, unless the coordinator cannot supply the snapshots that end a transfer. The first frame
// would make the receiver discard rounds for nothing.
func (s *sender) begin() {
	s.awaitsEngineReply = true
	s.coord.Snapshot(s.log, func(_ coord.Snapshots, err error) {
		s.continueOnLoop(func() {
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
	s.awaitsEngineReply = true
	s.shards[s.log].Cut(0, func(c shard.Cut) {
		s.continueOnLoop(func() {
			if c.Point.Index == 0 {
				s.nextStepAt = s.src.now() + catchupSendPause // writeback follows soon
				return
			}
			if s.incarnations != nil && !s.incarnations.Equal(c.Incarnations) {
				s.cancel("topic ids were reused during the transfer")
				return
			}
			s.cut, s.passTargets, s.passTargetIndex = c, c.Partitions, 0
		})
	})
}

// step advances the transfer and returns when to call it again.
func (s *sender) step(now time.Duration) (next time.Duration) {
	if s.awaitsLiveStreamJoin {
		if now >= s.joinDeadline || s.hasJoinedLiveStream() {
			s.end()
			return wal.Never
		}
		return now + rateAdjustInterval
	}
	for !s.awaitsEngineReply && !s.done {
		if until := max(s.nextStepAt, s.damagePauseUntil); until > now {
			return until
		}
		s.nextStepAt = 0
		if now-s.rateAdjustedAt >= rateAdjustInterval {
			s.rateAdjustedAt = now
			s.adjustPublishRate(now)
		}
		if !s.send(now) {
			return s.nextStepAt
		}
		switch {
		case s.done:
		case s.awaitsMorePositions:
			return wal.Never
		case s.blockedByDamage:
			s.blockedByDamage, s.damagePauseUntil = false, now+corruptReadRetryInterval
		case !s.hasCut():
			s.takeCut()
		case !s.damagedRangesVerified:
			s.verifyDamagedRanges()
		case s.incarnations == nil:
			s.sendIncarnations()
		case s.passTargetIndex < len(s.passTargets):
			s.readNext()
		default:
			s.finish()
		}
	}
	return wal.Never
}

// adjustPublishRate adapts the transfer's rate, and throttles publishers if no rate is enough.
func (s *sender) adjustPublishRate(now time.Duration) {
	if s.sentMessages == 0 || !s.hasCut() {
		return
	}
	published, latency := s.shards[s.log].Traffic()
	slowsCommits := latency > s.initialCommitLatency*3/2+time.Millisecond/2
	s.flowControl.Progress(now, s.remainingBytes()+uint64(max(published-s.cut.Bytes, 0)), uint64(published), slowsCommits)
	s.src.updatePublishLimit(s.log)
}

// updatePublishLimit sets a log's publish limit to the lowest that its transfers ask for.
func (src *catchupSource) updatePublishLimit(log int) {
	limit := uint64(0)
	for _, s := range src.senders {
		if l := s.flowControl.Limit(); s.log == log && l > 0 && (limit == 0 || l < limit) {
			limit = l
		}
	}
	if limit == src.publishBytesPerSecByLog[log] {
		return
	}
	if src.publishBytesPerSecByLog[log] == 0 {
		src.log.Warn("follower cannot catch up at the current publish rate; throttling publishers",
			logevent.CatchupThrottling.Attr(), "log", log, "bytes_per_s", limit)
	} else if limit == 0 {
		src.log.Info("publishers are no longer throttled for a follower", logevent.CatchupThrottleEnded.Attr(),
			"log", log)
	}
	src.publishBytesPerSecByLog[log] = limit
	if e := src.engine.Load(); e != nil {
		e.shards[log].Throttle(limit)
	}
}

// remainingBytes estimates the bytes that are still to be sent up to the cut.
func (s *sender) remainingBytes() uint64 {
	if s.sentMessages == 0 {
		return 0
	}
	records := uint64(0)
	for _, p := range s.passTargets[min(s.passTargetIndex, len(s.passTargets)):] {
		if have := max(s.peerNextSequences[streamID(p.Stream)], 1); have < p.Next {
			records += p.Next - have
		}
	}
	// Use floating point, because a compressed message may average less than one byte.
	return uint64(float64(records) * float64(s.sentBytes) / float64(s.sentMessages))
}

// send sends the waiting frames. If it returns false, nextStepAt says when to continue.
func (s *sender) send(now time.Duration) bool {
	for s.chunk != nil || len(s.sendQueue) > 0 {
		room, wait := s.flowControl.Room(now)
		if room <= 0 {
			s.nextStepAt = now + wait
			if wait == 0 {
				s.nextStepAt = now + catchupSendPause // an acknowledgement ends the pause
			}
			return false
		}
		if c := s.chunk; c != nil {
			f := &peerwire.Records{
				Part:   peerwire.Part{Transfer: s.transfer, Number: s.lastPartNumber},
				Stream: s.passTargets[s.passTargetIndex].Stream, First: uint64(c.First), Count: uint32(c.Count),
			}
			if !s.src.cluster.Peers.Bulk(s.peer, f, c.Bytes(), c) {
				s.nextStepAt = now + catchupSendPause/10
				return false
			}
			s.flowControl.Sent(len(c.Bytes()))
			s.sentMessages, s.sentBytes = s.sentMessages+uint64(c.Count), s.sentBytes+uint64(len(c.Bytes()))
			s.peerNextSequences[c.Stream] = uint64(c.Last()) + 1
			s.chunk = nil
			continue
		}
		p := s.sendQueue[0]
		if !s.src.cluster.Peers.Bulk(s.peer, p.frame, p.payload, nil) {
			s.nextStepAt = now + catchupSendPause/10
			return false
		}
		s.flowControl.Sent(len(p.payload))
		s.sendQueue = s.sendQueue[1:]
		if len(s.sendQueue) == 0 {
			if _, last := p.frame.(*peerwire.CatchupDone); last {
				s.src.log.Info("finished sending catch-up data to a follower", logevent.CatchupSent.Attr(),
					"peer", s.src.cluster.Name(s.peer), "log", s.log, "point", s.cut.Point)
				s.awaitLiveStreamJoin()
				return false
			}
		}
	}
	return true
}

// awaitLiveStreamJoin waits while the follower reopens its engine, which keeps it from taking rounds of any log.
func (s *sender) awaitLiveStreamJoin() {
	s.awaitsLiveStreamJoin, s.joinDeadline = true, s.src.now()+liveStreamJoinTimeout
	s.nextStepAt = s.joinDeadline
	for i, other := range s.shards {
		if i != s.log {
			other.KeepFor(s.peer)
		}
	}
}

// hasJoinedLiveStream reports whether the follower has reached the live stream.
func (s *sender) hasJoinedLiveStream() bool {
	return s.shards[s.log].PeerFlushed(s.peer) >= s.cut.Point.Index
}

const (
	// damagedRangeReadPause follows each read of verifyDamagedRanges.
	damagedRangeReadPause = 5 * time.Millisecond
	// corruptReadRetryInterval is how long to wait before reading corrupt records again.
	corruptReadRetryInterval = 30 * time.Second
)

// verifyDamagedRanges reads, before anything is sent, the records that the follower needs from partitions that are
// damaged on either node. The first frame makes the follower's log incomplete, so that it cannot continue alone.
//
// The check is skipped if the third node has everything, unless the follower deletes its damaged files: they may be
// intact where all other copies are not. It is also skipped for a suspect that keeps its files while all nodes are
// present, because its own copy may have the rest.
func (s *sender) verifyDamagedRanges() {
	rebuilds := func(p peerwire.Position) bool { return s.peerNeedsFullRebuild(streamID(p.Stream)) }
	deletes := !s.src.keepsDamagedFiles(s.peer) && slices.ContainsFunc(s.passTargets, rebuilds) &&
		!mutant.Is("discard-before-repair")
	if (s.src.otherPeerInSync(s.peer) && !deletes) || (s.src.canRepairTogether(s.peer) && s.src.keepsDamagedFiles(s.peer)) {
		s.damagedRangesVerified = true
		return
	}
	to := s.receiver
	if until := s.src.corruptReadRetryAt[to]; s.src.now() < until {
		s.nextStepAt = until
		return
	}
	for _, p := range s.passTargets {
		id := streamID(p.Stream)
		if !slices.Contains(s.cut.Damaged, id) && !s.peerNeedsFullRebuild(id) {
			continue
		}
		key := verifiedRangeKey{to, id}
		from, verified := max(s.peerNextSequences[id], 1), s.src.verifiedRanges[key]
		if verified.from <= from && from < verified.next {
			from = verified.next
		} else {
			verified = sequenceRange{from, from}
		}
		if from >= p.Next {
			continue
		}
		s.awaitsEngineReply = true
		s.readPartition(id, from, func(chunk *wal.Chunk, _ uint64, err error) {
			switch {
			case errors.Is(err, wal.ErrCorrupt):
				s.reportCorruptRecords(err)
				s.cut = shard.Cut{}
			case err != nil:
				s.readFailed(id, err)
			case chunk == nil:
				s.src.verifiedRanges[key] = sequenceRange{verified.from, p.Next} // the rest is in memory
			default:
				s.src.verifiedRanges[key] = sequenceRange{verified.from, uint64(chunk.Last()) + 1}
				chunk.Release()
				s.nextStepAt = s.src.now() + damagedRangeReadPause
			}
		})
		return
	}
	s.damagedRangesVerified = true
}

// peerNeedsFullRebuild reports whether the follower's partition is damaged, and nothing of it has been sent.
func (s *sender) peerNeedsFullRebuild(id wal.StreamID) bool {
	have, listed := s.peerNextSequences[id]
	return listed && have == 0
}

// A release keeps a damaged partition's files during its repair if and only if it supports levelKeepingDamagedFiles.
// The cluster's current feature level does not matter.
const levelKeepingDamagedFiles = 4

func (src *catchupSource) keepsDamagedFiles(peer replica.NodeID) bool {
	levels := src.featureLevelReports(src.now())
	return slices.ContainsFunc(levels[:], func(r replica.LevelReport) bool {
		return r.Node == peer && r.Supported >= levelKeepingDamagedFiles
	})
}

// reportCorruptRecords reports records that the follower needs and this node cannot read.
func (s *sender) reportCorruptRecords(err error) {
	s.src.corruptReadRetryAt[s.receiver] = s.src.now() + corruptReadRetryInterval
	s.src.log.Error("a peer needs messages that are damaged on this node; they must come from another copy",
		logevent.CatchupSourceDamaged.Attr(), "peer", s.src.cluster.Name(s.peer), "log", s.log, "err", err)
}

// receiver is a node that catches up on one log.
type receiver struct {
	peer replica.NodeID
	log  int
}

type verifiedRangeKey struct {
	receiver receiver
	stream   wal.StreamID
}

// sequenceRange is the half-open range of sequences [from, next).
type sequenceRange struct{ from, next uint64 }

// sendIncarnations opens the transfer with the table that its records belong to. An empty table is not sent.
func (s *sender) sendIncarnations() {
	s.incarnations = new(s.cut.Incarnations)
	if !s.incarnations.Empty() {
		s.queueSnapshot(peerwire.SnapshotIncarnations, 0, s.incarnations.Append(nil))
	}
}

// readNext reads the next records of the plan.
func (s *sender) readNext() {
	p := s.passTargets[s.passTargetIndex]
	id := streamID(p.Stream)
	from := max(s.peerNextSequences[id], 1)
	if from >= p.Next {
		s.passTargetIndex++
		return
	}
	s.awaitsEngineReply = true
	s.readPartition(id, from, func(chunk *wal.Chunk, oldest uint64, err error) {
		s.readDone(id, from, oldest, chunk, err)
	})
}

// readPartition starts a read. Unless the transfer has ended, the callback gets the records and the oldest stored
// sequence on the control loop.
func (s *sender) readPartition(id wal.StreamID, from uint64, then func(chunk *wal.Chunk, oldest uint64, err error)) {
	req := &wal.ReadRequest{Stream: id, From: wal.Sequence(from), MaxBytes: segmentReadBytes, Salvage: true}
	req.Done = func(req *wal.ReadRequest) {
		chunk, oldest, err := req.Chunk, uint64(req.Oldest), req.Err
		s.src.runOnLoop(func() {
			s.awaitsEngineReply = false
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
	case errors.Is(err, wal.ErrCorrupt) && (s.peerNeedsFullRebuild(id) || oldest > from) && s.src.keepsDamagedFiles(s.peer):
		// The skip starts the follower's repair, which can then use its own copy of these records
		s.queueSkip(id, max(from, oldest))
	case errors.Is(err, wal.ErrCorrupt):
		s.readFragment(id, from, err)
	case err != nil:
		s.readFailed(id, err)
	case chunk == nil && oldest > from: // the earlier records are trimmed
		s.queueSkip(id, oldest)
	case chunk == nil:
		s.passTargetIndex++ // the rest is in memory, and comes with the live stream
	default:
		if first := uint64(chunk.First); first > from {
			s.queueSkip(id, first)
			chunk.Release() // it is read again after the skip
			return
		}
		s.nextPart()
		s.chunk = chunk
	}
}

// readFragment continues after a read has failed with damage. The record may be intact although its block is not.
// Otherwise the follower gets the intact parts, to combine them with those of other copies.
func (s *sender) readFragment(id wal.StreamID, from uint64, damage error) {
	s.awaitsEngineReply = true
	accepted := s.shards[s.log].ReadFragment(id, wal.Sequence(from), func(f *wal.Fragment) {
		s.continueOnLoop(func() { s.sendFragment(id, from, f, damage) })
	})
	if !accepted {
		s.cancel("the engine is being reopened")
	}
}

func (s *sender) sendFragment(id wal.StreamID, from uint64, f *wal.Fragment, damage error) {
	stream := s.passTargets[s.passTargetIndex].Stream
	if record := f.Record(); record != nil {
		var rec wal.Record
		wal.PeekRecord(record, &rec)
		s.queue(&peerwire.Records{Part: s.nextPart(), Stream: stream, First: from, Count: uint32(rec.Count())}, record)
		s.peerNextSequences[id] = uint64(rec.Last()) + 1
		return
	}
	s.reportCorruptRecords(damage)
	s.blockedByDamage = true
	switch {
	case !s.takesFragments:
	case f == nil:
		// There is no fragment to send, so send a skip that skips nothing. A restarted follower needs one frame to
		// enter catchupReceiving. Only then does it refill the partition from its own kept segments on a retry.
		s.queueSkip(id, from)
	default:
		stream.Kind = peerwire.FragmentStream
		s.queue(&peerwire.Records{Part: s.nextPart(), Stream: stream, First: from, Count: 1}, f.Encode())
	}
}

// queueSkip advances the follower's partition to a later record.
func (s *sender) queueSkip(id wal.StreamID, next uint64) {
	s.queue(&peerwire.Skip{Part: s.nextPart(), Stream: s.passTargets[s.passTargetIndex].Stream, Next: next}, nil)
	s.peerNextSequences[id] = next
}

func (s *sender) readFailed(id wal.StreamID, err error) {
	if errors.Is(err, wal.ErrNoMemory) {
		s.coord.FreeMemory(s.log)
	}
	s.src.log.Warn("cannot read the data that a follower needs", logevent.CatchupReadFailed.Attr(), "stream", id,
		"err", err)
	s.nextStepAt = s.src.now() + catchupSendPause
}

// nextPart numbers the next frame. Frames are sent in this order.
func (s *sender) nextPart() peerwire.Part {
	s.lastPartNumber++
	return peerwire.Part{Transfer: s.transfer, Number: s.lastPartNumber}
}

func (s *sender) cancel(reason string) {
	s.src.cluster.Peers.Bulk(s.peer, &peerwire.CatchupCancel{Transfer: s.transfer, Reason: reason}, nil, nil)
	s.end()
}

// finish sends the snapshots if the live stream can continue from the cut, and otherwise starts another pass.
func (s *sender) finish() {
	s.awaitsEngineReply = true
	point := s.cut.Point
	s.shards[s.log].Cut(point.Index, func(c shard.Cut) {
		s.continueOnLoop(func() {
			// The snapshots must match the records sent, so start over if the cut is no longer usable.
			if c.Point != point || !s.incarnations.Equal(c.Incarnations) || s.needsAnotherPass() {
				s.cut = shard.Cut{}
				return
			}
			s.cut.Windows, s.cut.Commit = c.Windows, c.Commit
			for _, p := range c.Dropped {
				if max(s.peerNextSequences[streamID(p.Stream)], 1) < p.Next {
					s.queue(&peerwire.Skip{Part: s.nextPart(), Stream: p.Stream, Next: p.Next}, nil)
				}
			}
			s.sendSnapshots()
		})
	})
}

// needsAnotherPass reports whether so much follows the cut that it might leave memory before the follower has joined,
// and passes still reduce it.
func (s *sender) needsAnotherPass() bool {
	published, _ := s.shards[s.log].Traffic()
	was := s.bytesAfterCut
	s.bytesAfterCut = published - s.cut.Bytes
	return s.bytesAfterCut > s.src.historyBytes && (was == 0 || s.bytesAfterCut < was-was/4)
}

// sendSnapshots queues the coordinator's state, which is not older than the cut, and the transfer's last frame.
func (s *sender) sendSnapshots() {
	s.awaitsEngineReply = true
	s.coord.Snapshot(s.log, func(sn coord.Snapshots, err error) {
		s.continueOnLoop(func() {
			if err != nil {
				s.cancel(err.Error())
				return
			}
			if s.log == 0 {
				s.queueSnapshot(peerwire.SnapshotMetadata, sn.MutationID, sn.Metadata)
			}
			s.queueSnapshot(peerwire.SnapshotCursors, sn.LedgerPosition, sn.Cursors)
			s.queueSnapshot(peerwire.SnapshotWindows, uint64(s.cut.Point.Index), s.cut.Windows)
			s.queue(&peerwire.CatchupDone{Part: s.nextPart(), Point: s.cut.Point, Commit: s.cut.Commit}, nil)
		})
	})
}

// queueSnapshot splits a snapshot into frames and queues them. An empty snapshot takes one frame.
func (s *sender) queueSnapshot(what uint8, position uint64, b []byte) {
	total := uint64(len(b))
	for off := 0; off == 0 || off < len(b); off += snapshotFrameBytes {
		s.queue(&peerwire.Snapshot{
			Part: s.nextPart(), What: what, Epoch: *s.src.ledEpoch, Position: position, Offset: uint64(off),
			Total: total,
		}, b[off:min(off+snapshotFrameBytes, len(b))])
	}
}

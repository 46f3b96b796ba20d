package cluster

import (
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// catchupSource is the sending side of catch-ups: it sends lagging nodes the records and snapshots that their logs
// lack. It reads from segments, and limits its rate so that live traffic keeps its latency. It belongs to the control
// loop.
type catchupSource struct {
	log          *slog.Logger
	now          func() time.Duration
	runOnLoop    func(func()) // runs a function on the control loop
	cluster      *port.Cluster
	historyBytes int64 // NodeOptions.HistoryBytes
	// engine is the node's current engine. All transfers end before it is replaced.
	engine                 *atomic.Pointer[engine.Engine]
	engineLeaderEpoch      *replica.Epoch            // the epoch that the engine leads or led in
	otherPeerInSync        func(replica.NodeID) bool // whether the other follower is a caught-up voter
	canRepairFromAllCopies func(replica.NodeID) bool // see replica.Node.Repairs

	senders []*catchupSender
	// verifiedRanges holds the ranges of damaged partitions that were read without error.
	verifiedRanges map[verifiedRangeKey]sequenceRange
	// corruptReadRetryAt has an entry for each receiver that needs records which are corrupt on this node. The value is
	// the earliest time to try reading them again.
	corruptReadRetryAt map[catchupTarget]time.Duration
	// publishRateLimitByLog is the rate limit on each log's publishers, in bytes per second. 0 means unlimited.
	publishRateLimitByLog map[int]uint64
}

// catchupSender sends one log's catch-up to one node. It works in passes. Each pass takes a cut, which is a point of
// the log up to which everything is in segments, and sends the records up to that point. After the last pass it sends
// the snapshots.
type catchupSender struct {
	source *catchupSource
	catchupTarget
	transfer peerwire.Transfer
	shards   shard.Set
	coord    *coord.Coordinator
	// peerNextSequences is the next sequence that the receiver needs in each stream. A request may span several CATCHUP
	// frames, and awaitsMorePositions is set until the last one has arrived.
	peerNextSequences   map[wal.StreamID]uint64
	awaitsMorePositions bool
	// peerAcceptsFragments is set if the receiver accepts the intact parts of corrupt records; see
	// peerwire.Catchup.Repair. blockedByDamage is set if the next record to send, after the frames in sendQueue, is
	// corrupt.
	peerAcceptsFragments, blockedByDamage bool

	// passEndPositions lists the sequence that each stream must reach in this pass. currentPositionIndex is the entry
	// being sent.
	passEndPositions     []peerwire.Position
	currentPositionIndex int
	// passEndCut is the point of the log up to which this pass sends records.
	passEndCut shard.CatchupCut
	// damagedRangesVerified is set once verifyDamagedRanges has found the needed records readable, or did not have to
	// check them.
	damagedRangesVerified bool
	// incarnationsAtFirstCut is the table of topic incarnations as of the transfer's first cut. It is nil until
	// sendIncarnations has run.
	incarnationsAtFirstCut *incarnation.Table
	flowControl            peerwire.Flow
	// snapshots is set once all records are sent, or if an earlier transfer to the same receiver had got that far.
	// awaitsSnapshots is set while only they are left to send.
	snapshots       *catchupSnapshots
	awaitsSnapshots bool
	// awaitsEngineReply is set while a reply from a shard or a store is pending. unsentChunk holds records that were
	// read from a segment, and sendQueue all other frames that wait to be sent.
	awaitsEngineReply bool
	unsentChunk       *wal.Chunk
	sendQueue         []queuedFrame
	// lastPartNumber is the part number of the newest frame. While unsentChunk is set, the newest frame is the one that
	// will carry that chunk.
	lastPartNumber uint32
	pausedUntil    time.Duration // nothing is sent before this time; an acknowledgement clears it
	// damagePauseUntil is the end of the pause that follows a corrupt record. Acknowledgements do not shorten this
	// pause. The sender must stay silent until the receiver times out and repeats its request, because only then does
	// the receiver refill the partition from its own files.
	damagePauseUntil time.Duration
	ended            bool
	// backlogBytesAfterPass is how many bytes were published after the last pass's end point, measured when that pass
	// finished.
	backlogBytesAfterPass int64
	// awaitsLiveStreamJoin is set once everything has been sent. The limit on publishers stays in force until the
	// follower has rejoined live replication, or until joinDeadline.
	awaitsLiveStreamJoin bool
	joinDeadline         time.Duration
	// initialCommitLatency is the commit latency when the transfer began.
	initialCommitLatency, rateAdjustedAt time.Duration
	sentMessageCount, sentBytes          uint64
}

// queuedFrame is a frame that waits until flow control and the connection to the peer allow it to be sent.
type queuedFrame struct {
	frame   peerwire.BulkFrame
	payload []byte
}

// segmentReadBytes is the size of one read from a segment. snapshotFrameBytes is the largest piece of a snapshot in one
// frame. catchupSendPause is how long a sender that cannot proceed waits before it tries again.
const (
	segmentReadBytes   = 1 << 20
	snapshotFrameBytes = 1 << 20
	catchupSendPause   = 100 * time.Millisecond
)

// rateAdjustInterval is how often a sender reconsiders its send rate and the limit on publishers.
const rateAdjustInterval = 100 * time.Millisecond

// liveStreamJoinTimeout is how long a finished transfer waits for the follower to rejoin live replication. For the same
// period, the shards keep in memory the rounds that the follower needs.
const liveStreamJoinTimeout = 10 * time.Second

// maxCatchupSenders bounds a node's transfers: one for each log of each follower.
const maxCatchupSenders = 2 * engine.MaxShardCount

// onCatchupRequest handles one CATCHUP frame, and starts sending after the request's last frame. The parameter
// legitimate is true if this node has led or has voted for the requester. The parameter complete is true if this node's
// log has no unfinished catch-up of its own. A new transfer is refused unless both are true.
func (src *catchupSource) onCatchupRequest(from replica.NodeID, c *peerwire.Catchup, legitimate, complete bool) {
	s := src.findSender(from, c.Transfer)
	if s == nil || !s.awaitsMorePositions { // a receiver that has restarted uses its ids again
		e := src.engine.Load()
		s = &catchupSender{source: src, catchupTarget: catchupTarget{from, int(c.Log)}, transfer: c.Transfer}
		earlier := func(old *catchupSender) bool { return old != s && old.catchupTarget == s.catchupTarget }
		reason := ""
		switch {
		case e == nil || s.log >= len(e.Control().Shards) || !legitimate || len(src.senders) >= maxCatchupSenders:
			reason = "this node is not the leader and did not vote for the requester"
		case !complete:
			reason = "this node's log is incomplete: its own catch-up has not finished"
		}
		if reason != "" {
			src.endTransfers(earlier)
			src.cluster.Peers.Bulk(from, &peerwire.CatchupCancel{Transfer: c.Transfer, Reason: reason}, nil, nil)
			return
		}
		s.shards, s.coord, s.peerNextSequences = e.Control().Shards, e.Control().Coordinator, map[wal.StreamID]uint64{}
		_, s.initialCommitLatency = s.shards[s.log].LogBytesAndLatency()
		if i := slices.IndexFunc(src.senders, earlier); i >= 0 {
			s.inheritFrom(src.senders[i])
		}
		src.senders = append(src.senders, s)
		src.endTransfers(earlier)
	}
	for _, p := range c.Positions {
		s.peerNextSequences[streamID(p.Stream)] = p.Next
	}
	s.peerAcceptsFragments = c.Repair
	s.awaitsMorePositions = c.More
	switch {
	case s.awaitsMorePositions:
	case s.snapshots != nil && s.snapshots.fit(s.peerNextSequences):
		s.resumeAtSnapshots()
	default:
		s.startFirstPass()
	}
}

// inheritFrom takes over what is still useful of the transfer that s replaces.
func (s *catchupSender) inheritFrom(earlier *catchupSender) {
	if earlier.awaitsLiveStreamJoin {
		s.flowControl = earlier.flowControl.Again()
	}
	s.snapshots, earlier.snapshots = earlier.snapshots, nil
}

// onAck advances a transfer's flow-control window.
func (src *catchupSource) onAck(from replica.NodeID, f *peerwire.CatchupAck) {
	s := src.findSender(from, f.Transfer)
	if s == nil {
		return
	}
	if err := s.flowControl.Acked(f.Bytes); err != nil {
		src.log.Error("follower acknowledged catch-up data that was not sent", logevent.CatchupInvalidAck.Attr(),
			"peer", src.cluster.NodeName(from), "err", err)
		s.cancelTransfer("invalid acknowledgements")
		return
	}
	s.pausedUntil = 0
}

// advanceTransfers advances all transfers and returns when to call it again.
func (src *catchupSource) advanceTransfers(now time.Duration) time.Duration {
	next := wal.Never
	for _, s := range slices.Clone(src.senders) {
		next = min(next, s.advanceTransfer(now))
	}
	return next
}

// hasUnblockedCatchup reports whether some follower is receiving a catch-up that no corrupt record blocks. Such a
// follower may soon be able to take over as leader.
func (src *catchupSource) hasUnblockedCatchup() bool {
	sending := func(s *catchupSender) bool { return s.hasPassEndCut() && src.corruptReadRetryAt[s.catchupTarget] == 0 }
	return slices.ContainsFunc(src.senders, sending)
}

// reset ends all transfers and forgets what is known about the engine's files.
func (src *catchupSource) reset() {
	src.endTransfers(func(*catchupSender) bool { return true })
	clear(src.verifiedRanges)
	clear(src.corruptReadRetryAt)
}

func streamID(s peerwire.Stream) wal.StreamID {
	return wal.StreamID{Kind: wal.StreamKind(s.Kind), Topic: s.Topic, Partition: s.Partition}
}

func (src *catchupSource) findSender(peer replica.NodeID, t peerwire.Transfer) *catchupSender {
	for _, s := range src.senders {
		if s.peer == peer && s.transfer == t {
			return s
		}
	}
	return nil
}

// endTransfers ends the matching transfers.
func (src *catchupSource) endTransfers(match func(*catchupSender) bool) {
	var dropped []int
	src.senders = slices.DeleteFunc(src.senders, func(s *catchupSender) bool {
		if !match(s) {
			return false
		}
		s.ended = true
		s.dropSnapshots()
		dropped = append(dropped, s.log)
		if s.unsentChunk != nil {
			s.unsentChunk.Release()
			s.unsentChunk = nil
		}
		return true
	})
	for _, log := range dropped {
		src.updatePublishRateLimit(log)
	}
}

func (s *catchupSender) endTransfer() {
	s.source.endTransfers(func(o *catchupSender) bool { return o == s })
}

// continueOnLoop runs f on the control loop, unless the transfer has ended.
func (s *catchupSender) continueOnLoop(f func()) {
	s.source.runOnLoop(func() {
		s.awaitsEngineReply = false
		if !s.ended {
			f()
		}
	})
}

func (s *catchupSender) queueFrame(f peerwire.BulkFrame, payload []byte) {
	s.sendQueue = append(s.sendQueue, queuedFrame{f, payload})
}

func (s *catchupSender) hasPassEndCut() bool { return s.passEndCut.Point.Index != 0 }

// startFirstPass checks that the coordinator can supply the snapshots that end a transfer, and then takes the first
// cut. If the coordinator cannot, it cancels the transfer before sending data, because the first frame would make the
// receiver discard rounds for a transfer that cannot complete.
func (s *catchupSender) startFirstPass() {
	s.dropSnapshots()
	s.source.log.Info("sending bulk catch-up data to a follower", logevent.CatchupSending.Attr(),
		"peer", s.source.cluster.NodeName(s.peer), "log", s.log)
	if err := s.coord.CheckSnapshots(); err != nil {
		s.cancelTransfer(err.Error())
		return
	}
	s.requestPassEndCut()
}

// resumeAtSnapshots serves a repeated request of a receiver that lacks only the snapshots. It starts over if live
// replication can no longer continue from their cut.
func (s *catchupSender) resumeAtSnapshots() {
	s.awaitsEngineReply = true
	cut := s.snapshots.cut
	s.shards[s.log].PinCatchupCut(cut.Point.Index, func(c shard.CatchupCut) {
		s.continueOnLoop(func() {
			if c.Point != cut.Point || !c.Incarnations.Equal(cut.Incarnations) {
				s.startFirstPass()
				return
			}
			s.passEndCut = cut
			s.sendIncarnations()
			s.skipDeletedPartitions(c.DeletedPartitionStarts)
			s.awaitsSnapshots = true
		})
	})
}

func (s *catchupSender) dropSnapshots() {
	if s.snapshots != nil {
		s.snapshots.abandon()
		s.snapshots = nil
	}
}

// requestPassEndCut begins a pass by asking the shard for the newest point of the log up to which everything is in
// segments.
func (s *catchupSender) requestPassEndCut() {
	s.awaitsEngineReply = true
	s.shards[s.log].PinCatchupCut(0, func(c shard.CatchupCut) {
		s.continueOnLoop(func() {
			if c.Point.Index == 0 {
				s.pausedUntil = s.source.now() + catchupSendPause // there is no cut yet; wait for writeback
				return
			}
			if s.incarnationsAtFirstCut != nil && !s.incarnationsAtFirstCut.Equal(c.Incarnations) {
				s.cancelTransfer("topic ids were reused during the transfer")
				return
			}
			s.passEndCut, s.passEndPositions, s.currentPositionIndex = c, c.NextSequences, 0
		})
	})
}

// advanceTransfer sends what it can of the transfer, and returns when to call it again.
func (s *catchupSender) advanceTransfer(now time.Duration) (next time.Duration) {
	if s.awaitsLiveStreamJoin {
		if now >= s.joinDeadline || s.hasJoinedLiveStream() {
			s.endTransfer()
			return wal.Never
		}
		return now + rateAdjustInterval
	}
	for !s.awaitsEngineReply && !s.ended {
		if until := max(s.pausedUntil, s.damagePauseUntil); until > now {
			return until
		}
		s.pausedUntil = 0
		if now-s.rateAdjustedAt >= rateAdjustInterval {
			s.rateAdjustedAt = now
			s.adjustRates(now)
		}
		if !s.sendPendingFrames(now) {
			return s.pausedUntil
		}
		switch {
		case s.ended:
		case s.awaitsMorePositions:
			return wal.Never
		case s.awaitsSnapshots && !s.snapshots.ready:
			return wal.Never
		case s.awaitsSnapshots:
			s.sendSnapshots()
		case s.blockedByDamage:
			s.blockedByDamage, s.damagePauseUntil = false, now+corruptReadRetryInterval
		case !s.hasPassEndCut():
			s.requestPassEndCut()
		case !s.damagedRangesVerified:
			s.verifyDamagedRanges()
		case s.incarnationsAtFirstCut == nil:
			s.sendIncarnations()
		case s.currentPositionIndex < len(s.passEndPositions):
			s.readNextRecords()
		default:
			s.finishPass()
		}
	}
	return wal.Never
}

// adjustRates adapts the transfer's send rate to the follower's progress, and throttles publishers if even the highest
// rate does not let the follower catch up.
func (s *catchupSender) adjustRates(now time.Duration) {
	if s.sentMessageCount == 0 || !s.hasPassEndCut() {
		return
	}
	published, latency := s.shards[s.log].LogBytesAndLatency()
	slowsCommits := latency > s.initialCommitLatency*3/2+time.Millisecond/2
	s.flowControl.Progress(now, s.remainingBytes()+uint64(max(published-s.passEndCut.LogBytes, 0)),
		uint64(published), slowsCommits)
	s.source.updatePublishRateLimit(s.log)
}

// updatePublishRateLimit sets a log's publish limit to the lowest that its transfers ask for.
func (src *catchupSource) updatePublishRateLimit(log int) {
	limit := uint64(0)
	for _, s := range src.senders {
		if l := s.flowControl.Limit(); s.log == log && l > 0 && (limit == 0 || l < limit) {
			limit = l
		}
	}
	if limit == src.publishRateLimitByLog[log] {
		return
	}
	if src.publishRateLimitByLog[log] == 0 {
		src.log.Warn("follower cannot catch up at the current publish rate; throttling publishers",
			logevent.CatchupThrottling.Attr(), "log", log, "bytes_per_s", limit)
	} else if limit == 0 {
		src.log.Info("publishers are no longer throttled for a follower", logevent.CatchupThrottleEnded.Attr(),
			"log", log)
	}
	src.publishRateLimitByLog[log] = limit
	if e := src.engine.Load(); e != nil {
		e.Control().Shards[log].ThrottlePublishes(limit)
	}
}

// remainingBytes estimates the bytes that are still to be sent in the current pass.
func (s *catchupSender) remainingBytes() uint64 {
	if s.sentMessageCount == 0 {
		return 0
	}
	records := uint64(0)
	for _, p := range s.passEndPositions[min(s.currentPositionIndex, len(s.passEndPositions)):] {
		if have := max(s.peerNextSequences[streamID(p.Stream)], 1); have < p.Next {
			records += p.Next - have
		}
	}
	// Use floating point, because a compressed message may average less than one byte.
	return uint64(float64(records) * float64(s.sentBytes) / float64(s.sentMessageCount))
}

// sendPendingFrames sends unsentChunk and the frames in sendQueue. It returns false if the sender must pause, and
// pausedUntil then says until when.
func (s *catchupSender) sendPendingFrames(now time.Duration) bool {
	for s.unsentChunk != nil || len(s.sendQueue) > 0 {
		room, wait := s.flowControl.Room(now)
		if room <= 0 {
			s.pausedUntil = now + wait
			if wait == 0 {
				s.pausedUntil = now + catchupSendPause // an acknowledgement ends the pause
			}
			return false
		}
		if c := s.unsentChunk; c != nil {
			f := &peerwire.Records{
				Part:   peerwire.Part{Transfer: s.transfer, Number: s.lastPartNumber},
				Stream: s.passEndPositions[s.currentPositionIndex].Stream,
				First:  uint64(c.First), Count: uint32(c.Count),
			}
			if !s.source.cluster.Peers.Bulk(s.peer, f, c.Bytes(), c) {
				s.pausedUntil = now + catchupSendPause/10
				return false
			}
			s.flowControl.Sent(len(c.Bytes()))
			s.sentMessageCount, s.sentBytes = s.sentMessageCount+uint64(c.Count), s.sentBytes+uint64(len(c.Bytes()))
			s.peerNextSequences[c.Stream] = uint64(c.Last()) + 1
			s.unsentChunk = nil
			continue
		}
		p := s.sendQueue[0]
		if !s.source.cluster.Peers.Bulk(s.peer, p.frame, p.payload, nil) {
			s.pausedUntil = now + catchupSendPause/10
			return false
		}
		s.flowControl.Sent(len(p.payload))
		s.sendQueue = s.sendQueue[1:]
		if len(s.sendQueue) == 0 {
			if _, last := p.frame.(*peerwire.CatchupDone); last {
				s.source.log.Info("finished sending catch-up data to a follower", logevent.CatchupSent.Attr(),
					"peer", s.source.cluster.NodeName(s.peer), "log", s.log, "point", s.passEndCut.Point)
				s.beginLiveStreamJoinWait()
				return false
			}
		}
	}
	return true
}

// beginLiveStreamJoinWait starts the wait for the follower to rejoin live replication. The follower reopens its engine
// first, and accepts no rounds of any log meanwhile. The shards of the other logs are therefore told to keep in memory
// the rounds that the follower will need.
func (s *catchupSender) beginLiveStreamJoinWait() {
	s.awaitsLiveStreamJoin, s.joinDeadline = true, s.source.now()+liveStreamJoinTimeout
	s.pausedUntil = s.joinDeadline
	for i, other := range s.shards {
		if i != s.log {
			other.PinHistoryFor(s.peer)
		}
	}
}

// hasJoinedLiveStream reports whether the follower has rejoined live replication, by flushing the round at which the
// transfer ended.
func (s *catchupSender) hasJoinedLiveStream() bool {
	return s.shards[s.log].PeerFlushedIndex(s.peer) >= s.passEndCut.Point.Index
}

const (
	// damagedRangeReadPause is the pause between two reads of verifyDamagedRanges.
	damagedRangeReadPause = 5 * time.Millisecond
	// corruptReadRetryInterval is how long to wait before reading corrupt records again.
	corruptReadRetryInterval = 30 * time.Second
)

// verifyDamagedRanges checks that this node can read the records that the follower needs from partitions that are
// damaged on either node. Each call starts at most one read. The check precedes the first frame, because that frame
// makes the follower's log incomplete, after which the follower could not continue as the last surviving node.
//
// The check is skipped if the third node has all data. It is also skipped if all nodes are present and the follower is
// a suspect, whose damaged files may have the records that this node cannot read.
func (s *catchupSender) verifyDamagedRanges() {
	if s.source.otherPeerInSync(s.peer) || s.source.canRepairFromAllCopies(s.peer) {
		s.damagedRangesVerified = true
		return
	}
	to := s.catchupTarget
	if until := s.source.corruptReadRetryAt[to]; s.source.now() < until {
		s.pausedUntil = until
		return
	}
	for _, p := range s.passEndPositions {
		id := streamID(p.Stream)
		if !slices.Contains(s.passEndCut.DamagedPartitions, id) && !s.peerNeedsFullRebuild(id) {
			continue
		}
		key := verifiedRangeKey{to, id}
		from, verified := max(s.peerNextSequences[id], 1), s.source.verifiedRanges[key]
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
				s.passEndCut = shard.CatchupCut{}
			case err != nil:
				s.onReadFailed(id, err)
			case chunk == nil:
				s.source.verifiedRanges[key] = sequenceRange{verified.from, p.Next} // the rest is in memory
			default:
				s.source.verifiedRanges[key] = sequenceRange{verified.from, uint64(chunk.Last()) + 1}
				chunk.Release()
				s.pausedUntil = s.source.now() + damagedRangeReadPause
			}
		})
		return
	}
	s.damagedRangesVerified = true
}

// peerNeedsFullRebuild reports whether the follower's partition is damaged, and nothing of it has been sent.
func (s *catchupSender) peerNeedsFullRebuild(id wal.StreamID) bool {
	have, listed := s.peerNextSequences[id]
	return listed && have == 0
}

// reportCorruptRecords logs that the follower needs records which are corrupt on this node, and sets the time to try
// reading them again.
func (s *catchupSender) reportCorruptRecords(err error) {
	s.source.corruptReadRetryAt[s.catchupTarget] = s.source.now() + corruptReadRetryInterval
	s.source.log.Error("a peer needs messages that are damaged on this node; they must come from another copy",
		logevent.CatchupSourceDamaged.Attr(), "peer", s.source.cluster.NodeName(s.peer), "log", s.log, "err", err)
}

// catchupTarget identifies the receiver of a catch-up: a node and one of its logs.
type catchupTarget struct {
	peer replica.NodeID
	log  int
}

type verifiedRangeKey struct {
	receiver catchupTarget
	stream   wal.StreamID
}

// sequenceRange is the half-open range of sequences [from, next).
type sequenceRange struct{ from, next uint64 }

// sendIncarnations queues the transfer's first frame, the table of topic incarnations. It tells the receiver which
// topic each reused id stands for in the records that follow. An empty table is not sent.
func (s *catchupSender) sendIncarnations() {
	s.incarnationsAtFirstCut = new(s.passEndCut.Incarnations)
	if !s.incarnationsAtFirstCut.Empty() {
		s.queueSnapshot(peerwire.SnapshotIncarnations, 0, s.incarnationsAtFirstCut.Append(nil))
	}
}

// readNextRecords starts reading the next records that the receiver lacks in the current partition. If it lacks none,
// the pass moves to the next partition.
func (s *catchupSender) readNextRecords() {
	p := s.passEndPositions[s.currentPositionIndex]
	id := streamID(p.Stream)
	from := max(s.peerNextSequences[id], 1)
	if from >= p.Next {
		s.currentPositionIndex++
		return
	}
	s.awaitsEngineReply = true
	s.readPartition(id, from, func(chunk *wal.Chunk, oldest uint64, err error) {
		s.onRecordsRead(id, from, oldest, chunk, err)
	})
}

// readPartition starts a read. Unless the transfer has ended, the callback gets the records and the oldest stored
// sequence on the control loop.
func (s *catchupSender) readPartition(id wal.StreamID, from uint64, then func(chunk *wal.Chunk, oldest uint64, err error)) {
	req := &wal.ReadRequest{Stream: id, From: wal.Sequence(from), MaxBytes: segmentReadBytes, Salvage: true}
	req.Done = func(req *wal.ReadRequest) {
		chunk, oldest, err := req.Chunk, uint64(req.Oldest), req.Err
		s.source.runOnLoop(func() {
			s.awaitsEngineReply = false
			if s.ended {
				if chunk != nil {
					chunk.Release()
				}
				return
			}
			then(chunk, oldest, err)
		})
	}
	if !s.shards[s.log].Read(req) {
		s.cancelTransfer("the engine is being reopened")
	}
}

func (s *catchupSender) onRecordsRead(id wal.StreamID, from, oldest uint64, chunk *wal.Chunk, err error) {
	switch {
	case errors.Is(err, wal.ErrCorrupt) && (s.peerNeedsFullRebuild(id) || oldest > from):
		// Send a SKIP although these records are unreadable here. It starts the follower's repair of the partition,
		// which can then use the follower's own copy of them.
		s.queueSkip(id, max(from, oldest))
	case errors.Is(err, wal.ErrCorrupt):
		s.readFragment(id, from, err)
	case err != nil:
		s.onReadFailed(id, err)
	case chunk == nil && oldest > from: // the earlier records are trimmed
		s.queueSkip(id, oldest)
	case chunk == nil:
		s.currentPositionIndex++ // the rest is in memory, and comes with the live stream
	default:
		if first := uint64(chunk.First); first > from {
			s.queueSkip(id, first)
			chunk.Release() // it is read again after the skip
			return
		}
		s.nextPartHeader()
		s.unsentChunk = chunk
	}
}

// readFragment reads a single record after a segment read has failed its checksum. The record itself may be intact
// although its block is corrupt. If it is not, the follower gets the record's intact parts, which it can combine with
// those of other copies.
func (s *catchupSender) readFragment(id wal.StreamID, from uint64, damage error) {
	s.awaitsEngineReply = true
	accepted := s.shards[s.log].ReadFragment(id, wal.Sequence(from), func(f *wal.Fragment) {
		s.continueOnLoop(func() { s.sendFragment(id, from, f, damage) })
	})
	if !accepted {
		s.cancelTransfer("the engine is being reopened")
	}
}

func (s *catchupSender) sendFragment(id wal.StreamID, from uint64, f *wal.Fragment, damage error) {
	stream := s.passEndPositions[s.currentPositionIndex].Stream
	if record := f.Record(); record != nil {
		var rec wal.Record
		wal.PeekRecord(record, &rec)
		s.queueFrame(&peerwire.Records{Part: s.nextPartHeader(), Stream: stream, First: from,
			Count: uint32(rec.Count())}, record)
		s.peerNextSequences[id] = uint64(rec.Last()) + 1
		return
	}
	s.reportCorruptRecords(damage)
	s.blockedByDamage = true
	switch {
	case !s.peerAcceptsFragments:
	case f == nil:
		// No part of the record is intact, so send a SKIP frame that skips nothing. A restarted follower begins its
		// catch-up only when some frame arrives. After that, its next retry refills the partition from its own old
		// segments.
		s.queueSkip(id, from)
	default:
		stream.Kind = peerwire.FragmentStream
		s.queueFrame(&peerwire.Records{Part: s.nextPartHeader(), Stream: stream, First: from, Count: 1}, f.Encode())
	}
}

// queueSkip queues a SKIP frame, which makes the follower's partition continue at the sequence next.
func (s *catchupSender) queueSkip(id wal.StreamID, next uint64) {
	s.queueFrame(&peerwire.Skip{Part: s.nextPartHeader(), Stream: s.passEndPositions[s.currentPositionIndex].Stream,
		Next: next}, nil)
	s.peerNextSequences[id] = next
}

func (s *catchupSender) onReadFailed(id wal.StreamID, err error) {
	if errors.Is(err, wal.ErrNoMemory) {
		s.coord.FreeMemory(s.log)
	}
	s.source.log.Warn("cannot read the data that a follower needs", logevent.CatchupReadFailed.Attr(), "stream", id,
		"err", err)
	s.pausedUntil = s.source.now() + catchupSendPause
}

// nextPartHeader returns the header of the transfer's next frame, with a new part number. Frames must be sent in the
// order of their numbers.
func (s *catchupSender) nextPartHeader() peerwire.Part {
	s.lastPartNumber++
	return peerwire.Part{Transfer: s.transfer, Number: s.lastPartNumber}
}

func (s *catchupSender) cancelTransfer(reason string) {
	s.source.cluster.Peers.Bulk(s.peer, &peerwire.CatchupCancel{Transfer: s.transfer, Reason: reason}, nil, nil)
	s.endTransfer()
}

// finishPass sends the snapshots if live replication can continue from where this pass ended, and otherwise starts
// another pass.
func (s *catchupSender) finishPass() {
	s.awaitsEngineReply = true
	point := s.passEndCut.Point
	s.shards[s.log].PinCatchupCut(point.Index, func(c shard.CatchupCut) {
		s.continueOnLoop(func() {
			// The snapshots must match the records sent, so start another pass if this one's end point is no longer
			// usable.
			if c.Point != point || !s.incarnationsAtFirstCut.Equal(c.Incarnations) || s.needsAnotherPass() {
				s.passEndCut = shard.CatchupCut{}
				return
			}
			s.passEndCut.DedupSnapshot, s.passEndCut.CommitIndex = c.DedupSnapshot, c.CommitIndex
			s.skipDeletedPartitions(c.DeletedPartitionStarts)
			s.snapshots, s.awaitsSnapshots = requestCatchupSnapshots(s), true
		})
	})
}

// skipDeletedPartitions queues a SKIP for each of shard.CatchupCut.DeletedPartitionStarts that the receiver needs.
func (s *catchupSender) skipDeletedPartitions(starts []peerwire.Position) {
	for _, p := range starts {
		if max(s.peerNextSequences[streamID(p.Stream)], 1) < p.Next {
			s.queueFrame(&peerwire.Skip{Part: s.nextPartHeader(), Stream: p.Stream, Next: p.Next}, nil)
		}
	}
}

// needsAnotherPass reports whether another pass is both necessary and useful. It is necessary if the log has grown
// beyond this pass's end point by more than the leader keeps in memory. It is useful after the first pass, and after
// any pass that shrank this backlog by more than a quarter. The call updates backlogBytesAfterPass.
func (s *catchupSender) needsAnotherPass() bool {
	published, _ := s.shards[s.log].LogBytesAndLatency()
	was := s.backlogBytesAfterPass
	s.backlogBytesAfterPass = published - s.passEndCut.LogBytes
	return s.backlogBytesAfterPass > s.source.historyBytes && (was == 0 || s.backlogBytesAfterPass < was-was/4)
}

// sendSnapshots queues the snapshots of the metadata, the cursors and the deduplication state, and then CATCHUP_DONE.
// The metadata and the cursors may be newer than the last record sent, but never older.
func (s *catchupSender) sendSnapshots() {
	s.awaitsSnapshots = false
	if err := s.snapshots.err; err != nil {
		s.cancelTransfer(err.Error())
		return
	}
	sn := &s.snapshots.Snapshots
	if s.log == 0 {
		s.queueSnapshot(peerwire.SnapshotMetadata, sn.MutationID, sn.Metadata)
	}
	s.queueSnapshot(peerwire.SnapshotCursors, sn.LedgerPosition, sn.Cursors)
	s.queueSnapshot(peerwire.SnapshotWindows, uint64(s.passEndCut.Point.Index), s.passEndCut.DedupSnapshot)
	s.queueFrame(&peerwire.CatchupDone{
		Part: s.nextPartHeader(), Point: s.passEndCut.Point, Commit: s.passEndCut.CommitIndex,
	}, nil)
}

// queueSnapshot splits a snapshot into frames and queues them. An empty snapshot takes one frame.
func (s *catchupSender) queueSnapshot(what uint8, position uint64, b []byte) {
	total := uint64(len(b))
	for off := 0; off == 0 || off < len(b); off += snapshotFrameBytes {
		s.queueFrame(&peerwire.Snapshot{
			Part: s.nextPartHeader(), What: what, Epoch: *s.source.engineLeaderEpoch,
			Position: position, Offset: uint64(off), Total: total,
		}, b[off:min(off+snapshotFrameBytes, len(b))])
	}
}

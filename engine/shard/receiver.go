package shard

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/shard/incarnation"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// catchupReceiver receives a bulk catch-up from another node, the source. The source's records go through the journal
// to the store, in rounds that are not part of the replicated log. Snapshots replace the history of the ledger and the
// metadata log. The coordinator is not notified of any of this, because the engine is reopened once the last round is
// flushed. The receiver belongs to the shard's goroutine.
type catchupReceiver struct {
	repl              *replication
	peer              replica.NodeID
	transfer          peerwire.Transfer
	frames            container.Deque[queuedFrame]
	receivedPartCount uint32 // number of parts received in this transfer
	payloadOffset     int    // bytes of the first frame's payload that are already handled
	// awaitsStore is set while the store skips a partition ahead or installs a snapshot. pendingStoreRequestCount
	// counts the store requests that must finish before the transfer starts.
	awaitsStore              bool
	pendingStoreRequestCount int
	refill                   *localRefill  // copies this node's own intact records first; may be nil
	splicer                  recordSplicer // reassembles damaged records, across transfers
	// gatheringPayloadBytes is the total size of the payloads whose last record is in the gathering round.
	// payloadBytesPerRound has the same total for each round that is being written. These bytes are acknowledged to the
	// source when their round is flushed.
	gatheringPayloadBytes int64
	payloadBytesPerRound  container.Deque[int64]
	ackedBytes            int64
	partialSnapshots      map[uint8][]byte // bytes received so far, by peerwire.Snapshot.What
	lastStoredRound       wal.RoundNumber  // newest round that the store was given
	finalRoundSealed      bool             // the last round is being written
	// previousTransferEndIndex is the log position of an earlier transfer's last round, or 0. It caps the commit index
	// that later catch-up rounds record.
	previousTransferEndIndex replica.Index
	awaitsDiskSpace          bool // the next record waits for disk space
	ignoreFullDisk           bool // records do not wait for disk space
	// sweepRequestedAtRound is the value of lastStoredRound when a sweep was requested to free space.
	sweepRequestedAtRound wal.RoundNumber
	// incarnationsMatch is set once the journal has the same table of topic incarnations as the sending node.
	// hasPurgedTopics is set if the journal had to drop topics to adopt that table.
	incarnationsMatch, hasPurgedTopics bool
	// hasSealedRound is set once a round of this catch-up is sealed. When recovery finds such a round in the journal,
	// it knows that the uncommitted rounds before it were discarded.
	hasSealedRound  bool
	err             error
	onTransferEnded func(error)
}

type queuedFrame struct {
	frame   peerwire.BulkFrame
	payload peerwire.Payload
}

var (
	errTransferEnded = errors.New("the leader ended the transfer")
	errTransferOrder = errors.New("the leader sent records out of order")
	errTransferLost  = errors.New("part of the transfer was lost in transit")
	errTopicsPurged  = errors.New("topic ids were reused while this node was behind; it has removed the old topics")
	errBecameLeader  = errors.New("this node has become the leader")
)

// HandleBehindNotice handles a notice that the leader no longer has in memory the rounds that this log needs next. If
// the log really lacks those rounds, it calls the callback behind.
func (s *Shard) HandleBehindNotice(b *peerwire.Behind, behind func()) {
	s.repl.postToFollower(func(f *follower) {
		// If the log already has b.Base, the leader has missed the last acknowledgement and sends no rounds until it
		// gets one.
		f.repeatAck()
		if s.repl.log.Behind(b.Epoch, b.Base) {
			behind()
		}
	})
}

// CollectCatchupPositions calls send with the sequence at which each stream would continue in a catch-up. It discards
// nothing.
func (s *Shard) CollectCatchupPositions(send func([]peerwire.Position)) {
	s.repl.postToFollower(func(f *follower) {
		f.requestedPositions = s.nextStreamPositions()
		send(f.requestedPositions)
	})
}

// ReclaimSetAsideSegments lets the store free space while the node copies all its data again from a peer. The old
// segments were moved aside in dataDir, and each is removed as soon as its replacement has arrived.
func (s *Shard) ReclaimSetAsideSegments(dataDir string) {
	s.storeLoop.post(func() { s.storeLoop.segmentStore.ReclaimSetAside(dataDir) })
}

// ResumeLog lets the log take rounds again after a catch-up.
func (s *Shard) ResumeLog() { s.post(func() { s.repl.log.Resume() }) }

// BeginCatchup discards the uncommitted rounds and accepts the frames of transfer t from now on, replacing any earlier
// transfer. floor is a committed log position that the caller has persisted; see replica.Log.SetFloor. If the parameter
// small is true, the transfer is accepted even if the disk is nearly full.
//
// positions is called with the sequence at which each stream continues. If positions is nil, the transfer must start
// from the last result of CollectCatchupPositions. done is called with the outcome.
func (s *Shard) BeginCatchup(
	from replica.NodeID, t peerwire.Transfer, floor replica.Point, small bool,
	positions func([]peerwire.Position), done func(error),
) {
	s.post(func() {
		f := s.repl.follower()
		if f == nil {
			done(errBecameLeader)
			return
		}
		c := f.resetReceiver(floor)
		c.peer, c.transfer, c.ignoreFullDisk, c.onTransferEnded = from, t, small, done
		if positions != nil {
			c.refill = &localRefill{receiver: c, onRefillEnded: func() { positions(s.nextStreamPositions()) }}
		} else if err := f.checkRequestedPositions(); err != nil {
			c.fail(err)
		}
	})
}

// reset prepares the receiver for a new transfer.
func (f *catchupReceiver) reset() {
	f.dropFrames()
	f.partialSnapshots = map[uint8][]byte{}
	f.receivedPartCount, f.ackedBytes, f.gatheringPayloadBytes, f.finalRoundSealed, f.awaitsDiskSpace, f.err =
		0, 0, 0, false, false, nil
	f.incarnationsMatch, f.hasPurgedTopics = false, false
	for i := range f.payloadBytesPerRound.Len() {
		*f.payloadBytesPerRound.At(i) = 0 // those bytes belong to the previous transfer
	}
}

// saveRecoveredRounds preserves the messages of rounds that the catch-up is about to discard, by having the store copy
// them to separate files. It applies to the rounds that recovery found in the journal and that are not known to be
// committed.
func (f *catchupReceiver) saveRecoveredRounds() {
	s, found := f.repl.shard, false
	var records wal.PendingRecords
	for i := range s.inFlightRounds.Len() {
		if round := &s.inFlightRounds.At(i).repl; round.recoveredUncommitted &&
			round.point.Index > f.repl.log.Commit() {
			records.Add(round.round)
			found = true
		}
	}
	if found {
		f.pendingStoreRequestCount++
		s.storeLoop.post(func() {
			s.storeLoop.segmentStore.KeepPending(&records, func() { s.post(func() { f.pendingStoreRequestCount-- }) })
		})
	}
}

// nextStreamPositions returns each stream's next sequence. 0 marks a damaged partition, which a catch-up rebuilds from
// the start.
func (s *Shard) nextStreamPositions() []peerwire.Position {
	list := []peerwire.Position{positionOf(wal.StreamID{Kind: wal.Ledger}, s.ledgerSeq+1)}
	if s.id == 0 {
		list = append(list, positionOf(wal.StreamID{Kind: wal.Metadata}, s.metaSeq+1))
	}
	for p := range s.partitions.all() {
		switch {
		case p.quarantineErrorText != "":
			list = append(list, positionOf(p.stream, 0))
		case p.lastAppendedSeq > 0:
			list = append(list, positionOf(p.stream, p.lastAppendedSeq+1))
		}
	}
	return list
}

// resetDamagedPartitions empties the damaged partitions. The store keeps their segments until they are replaced.
func (f *catchupReceiver) resetDamagedPartitions() {
	s := f.repl.shard
	for p := range s.partitions.all() {
		if p.quarantineErrorText == "" {
			continue
		}
		p.lastAppendedSeq, p.lastCommittedSeq, p.lastTimestampMs, p.quarantineErrorText, p.endUnknown =
			0, 0, 0, "", false
		f.pendingStoreRequestCount++
		s.storeLoop.inbox.Push(storeMessage{
			kind: storeReplacePartition, stream: p.stream, position: 1,
			callback: func() {
				s.post(func() { f.pendingStoreRequestCount-- })
			},
		})
	}
}

// enqueueFrame queues a frame of the transfer.
func (f *catchupReceiver) enqueueFrame(pf *peerFrame) {
	if pf.bulkFrame.Of() != f.transfer || pf.peer != f.peer || f.err != nil {
		if pf.payload != nil {
			pf.payload.Release()
		}
		return
	}
	if part, ok := pf.bulkFrame.(peerwire.NumberedPart); ok {
		if part.PartNumber() != f.receivedPartCount+1 {
			if pf.payload != nil {
				pf.payload.Release()
			}
			if part.PartNumber() > f.receivedPartCount {
				// A part is missing, and no later check would notice that. The last frame would declare the log
				// complete although a partition or a snapshot is absent.
				f.fail(fmt.Errorf("%w: received part %d after part %d", errTransferLost, part.PartNumber(),
					f.receivedPartCount))
			}
			return
		}
		f.receivedPartCount++
	}
	f.frames.Push(queuedFrame{pf.bulkFrame, pf.payload})
}

// dropFrames releases the queued frames. Records that are already in the gathering round stay there. Their partitions'
// sequences include them, and they remain valid for any source because a catch-up sends only committed records.
func (f *catchupReceiver) dropFrames() {
	for ; f.frames.Len() > 0; f.frames.Pop() {
		if p := f.frames.Front().payload; p != nil {
			p.Release()
		}
	}
	f.payloadOffset, f.refill = 0, nil
}

// fail ends the transfer. The node then requests another.
func (f *catchupReceiver) fail(err error) {
	if f.err == nil && f.onTransferEnded != nil {
		f.err = err
		f.onTransferEnded(err)
	}
}

func (f *catchupReceiver) advanceTransfer() {
	s := f.repl.shard
	if r := f.refill; r != nil && !f.awaitsStore && f.pendingStoreRequestCount == 0 &&
		s.journal.Err() == nil && r.advanceCopying() {
		f.payloadOffset, f.refill = 0, nil
		r.onRefillEnded()
	}
	for !f.awaitsStore && f.pendingStoreRequestCount == 0 && f.frames.Len() > 0 &&
		f.err == nil && s.journal.Err() == nil && !f.finalRoundSealed {
		fr := f.frames.Front()
		ok, err := f.handleFrame(fr)
		if err != nil {
			f.fail(err)
			return
		}
		if !ok {
			break
		}
		if fr.payload != nil {
			fr.payload.Release()
		}
		f.frames.Pop()
		f.payloadOffset = 0
	}
	if records, _ := s.journal.Gathered(); records > 0 {
		f.sealCatchupRound(wal.LogPosition{Flags: wal.CatchupRound})
	}
	if f.allRecordsStored() {
		// Snapshots and duplicate records enter no round, so their bytes are acknowledged here instead of after a
		// flush.
		f.acknowledge(f.gatheringPayloadBytes)
		f.gatheringPayloadBytes = 0
		if f.awaitsDiskSpace && f.sweepRequestedAtRound != f.lastStoredRound {
			f.sweepRequestedAtRound = f.lastStoredRound
			s.storeLoop.requestSweep() // a checkpoint deletes the damaged segments that these rounds replace
		}
	}
}

// acknowledge tells the sending node that the given number of additional bytes is handled, so that it may send more.
func (f *catchupReceiver) acknowledge(bytes int64) {
	if bytes > 0 {
		f.ackedBytes += bytes
		f.repl.peers.Bulk(f.peer, &peerwire.CatchupAck{Transfer: f.transfer, Bytes: uint64(f.ackedBytes)}, nil, nil)
	}
}

// awaitsCapacity reports whether the transfer waits for journal space or writeback. The shard must poll for those.
func (f *catchupReceiver) awaitsCapacity() bool {
	pending := f.frames.Len() > 0 || (f.refill != nil && !f.refill.awaitsStore)
	return pending && !f.awaitsStore && f.pendingStoreRequestCount == 0 && !f.awaitsDiskSpace
}

// handleFrame handles the first queued frame. It returns false if the frame has to wait.
func (f *catchupReceiver) handleFrame(fr *queuedFrame) (bool, error) {
	if ok, err := f.adoptIncarnations(fr); !ok {
		return false, err
	}
	switch frame := fr.frame.(type) {
	case *peerwire.Records:
		return f.handleRecords(frame, fr.payload.Bytes())
	case *peerwire.Skip:
		return f.handleSkip(frame)
	case *peerwire.Snapshot:
		return f.handleSnapshot(frame, fr.payload)
	case *peerwire.CatchupDone:
		return f.handleDone(frame)
	case *peerwire.CatchupCancel:
		return false, fmt.Errorf("%w: %s", errTransferEnded, frame.Reason)
	default:
		return true, nil
	}
}

// adoptIncarnations switches the journal to the sending node's table of topic incarnations, before the first frame is
// handled. It returns false without an error if the frame has to wait.
func (f *catchupReceiver) adoptIncarnations(first *queuedFrame) (ok bool, err error) {
	if _, cancel := first.frame.(*peerwire.CatchupCancel); cancel || f.incarnationsMatch {
		return true, nil
	}
	var table incarnation.Table
	if sn, is := first.frame.(*peerwire.Snapshot); is && sn.What == peerwire.SnapshotIncarnations &&
		first.payload != nil {
		if table, _, err = incarnation.Decode(first.payload.Bytes()); err != nil {
			return false, err
		}
	}
	r := &f.repl.shard.topicIDRecycler
	if (r.adoptingTable || !r.savedIncarnationState.Incarnations.Equal(table)) &&
		!mutant.Is("catchup-keeps-old-topics") {
		f.hasPurgedTopics = true
		if !f.hasSealedRound {
			// Seal a catch-up round before the purge. Without one, recovery could replay the discarded rounds, and so
			// restore records of the purged topics.
			f.sealCatchupRound(wal.LogPosition{Flags: wal.CatchupRound})
			return false, nil
		}
		if !f.allRecordsStored() || f.repl.shard.inFlightRounds.Len() > 0 || !r.tryAdoptTable(table) {
			return false, nil
		}
	}
	if f.hasPurgedTopics {
		return false, errTopicsPurged // the positions in the request may have been those of the old topics
	}
	f.incarnationsMatch = true
	return true, nil
}

func (f *catchupReceiver) handleRecords(frame *peerwire.Records, b []byte) (bool, error) {
	s := f.repl.shard
	id := streamID(frame.Stream)
	if frame.Stream.Kind == peerwire.FragmentStream {
		return f.handleFragment(frame, b)
	}
	if id.Kind != wal.Messages {
		return false, fmt.Errorf("%w: received records of %v, expected a snapshot", errTransferOrder, id)
	}
	if !s.partitions.deletedTopics.has(id.Topic) {
		if taken, err := f.appendRecords(id, b); !taken {
			return false, err
		}
	}
	f.gatheringPayloadBytes += int64(len(b))
	return true, nil
}

// handleFragment merges the intact parts of a damaged record from the sending node with those of other copies, and
// appends the record once it is complete.
func (f *catchupReceiver) handleFragment(frame *peerwire.Records, b []byte) (bool, error) {
	id := wal.StreamID{Kind: wal.Messages, Topic: frame.Stream.Topic, Partition: frame.Stream.Partition}
	fragment, err := wal.DecodeFragment(wal.Sequence(frame.First), b)
	if err != nil {
		return false, fmt.Errorf("sequence %d of %v from the leader: %w", frame.First, id, err)
	}
	if !f.repl.shard.partitions.deletedTopics.has(id.Topic) {
		if taken, err := f.appendRecords(id, f.splicer.add(id, fragment)); !taken {
			return false, err
		}
	}
	f.gatheringPayloadBytes += int64(len(b))
	return true, nil
}

// appendRecords adds a partition's records, from f.payloadOffset on, to the journal. It skips those that the partition
// already has, and returns false if the rest has to wait.
func (f *catchupReceiver) appendRecords(id wal.StreamID, b []byte) (bool, error) {
	s := f.repl.shard
	p := s.partitions.ensure(id.Topic, id.Partition)
	var rec wal.Record
	for f.payloadOffset < len(b) {
		n, err := wal.DecodeRecord(b[f.payloadOffset:], &rec)
		switch {
		case err != nil:
			return false, fmt.Errorf("a record of %v from the leader: %w", id, err)
		// The record leaves a gap, or is a batch that straddles the partition's end.
		case rec.Sequence != p.lastAppendedSeq+1 && rec.Last() > p.lastAppendedSeq:
			return false, fmt.Errorf("%w: received sequence %d of %v, expected %d",
				errTransferOrder, rec.Sequence, id, p.lastAppendedSeq+1)
		case rec.Sequence == p.lastAppendedSeq+1:
			f.awaitsDiskSpace = !f.ignoreFullDisk && s.space.lacksRoomForPeer(n)
			if f.awaitsDiskSpace || s.storeLoop.pendingWritebackBytes.Load() > s.cfg.MaxWritebackLagBytes {
				return false, nil
			}
			if err := s.journal.Append(id, &rec); err != nil {
				if errors.Is(err, wal.ErrRecordTooLarge) {
					return false, fmt.Errorf("sequence %d of %v: %w", rec.Sequence, id, err)
				}
				s.handleAppendError(err)
				return false, nil
			}
			p.lastAppendedSeq, p.lastCommittedSeq, p.lastTimestampMs =
				rec.Last(), rec.Last(), max(p.lastTimestampMs, rec.TimestampMs)
			s.dedup.Replay(id, &rec)
		}
		f.payloadOffset += n
	}
	return true, nil
}

// allRecordsStored reports whether all accepted records have reached the store.
func (f *catchupReceiver) allRecordsStored() bool {
	records, _ := f.repl.shard.journal.Gathered()
	return records == 0 && f.payloadBytesPerRound.Len() == 0
}

// handleSkip advances a partition past records that the sending node no longer has.
func (f *catchupReceiver) handleSkip(frame *peerwire.Skip) (bool, error) {
	s := f.repl.shard
	if wal.StreamKind(frame.Stream.Kind) != wal.Messages || frame.Next == 0 {
		return false, fmt.Errorf("%w: unexpected skip of stream kind %d to %d",
			errTransferOrder, frame.Stream.Kind, frame.Next)
	}
	if s.partitions.deletedTopics.has(frame.Stream.Topic) {
		return true, nil
	}
	p := s.partitions.ensure(frame.Stream.Topic, frame.Stream.Partition)
	if uint64(p.lastAppendedSeq)+1 >= frame.Next {
		return true, nil
	}
	if !f.allRecordsStored() {
		return false, nil
	}
	p.lastAppendedSeq, p.lastCommittedSeq = wal.Sequence(frame.Next-1), wal.Sequence(frame.Next-1)
	f.callStore(storeMessage{kind: storeSkipToSequence, stream: p.stream, position: frame.Next})
	return true, nil
}

// callStore sends a request to the store. The transfer pauses until it is done.
func (f *catchupReceiver) callStore(m storeMessage) {
	s := f.repl.shard
	f.awaitsStore = true
	m.callback = func() {
		s.post(func() { f.awaitsStore = false })
	}
	s.storeLoop.inbox.Push(m)
}

// maxSnapshotBytes bounds a snapshot that another node sends.
const maxSnapshotBytes = 1 << 30

// handleSnapshot collects a piece of a snapshot, and installs the snapshot when it is complete.
func (f *catchupReceiver) handleSnapshot(frame *peerwire.Snapshot, payload peerwire.Payload) (bool, error) {
	s := f.repl.shard
	var b []byte
	if payload != nil {
		b = payload.Bytes()
	}
	have := f.partialSnapshots[frame.What]
	if frame.Total > maxSnapshotBytes || frame.Offset != uint64(len(have)) {
		return false, fmt.Errorf("%w: received snapshot offset %d of %d bytes, expected offset %d", errTransferOrder,
			frame.Offset, frame.Total, len(have))
	}
	complete := frame.Offset+uint64(len(b)) == frame.Total
	if complete && !f.allRecordsStored() {
		return false, nil
	}
	have = append(have, b...)
	f.partialSnapshots[frame.What] = have
	f.gatheringPayloadBytes += int64(len(b))
	if !complete {
		return true, nil
	}
	delete(f.partialSnapshots, frame.What)
	if frame.What == peerwire.SnapshotIncarnations {
		return true, nil // adoptIncarnations has already handled this snapshot
	}
	f.repl.logger.Debug("installed a snapshot from the leader", logevent.SnapshotInstalled.Attr(), "log", s.id,
		"what", frame.What, "position", frame.Position)
	m := storeMessage{kind: storeInstallSnapshot, position: frame.Position, epoch: wal.Epoch(frame.Epoch), data: have}
	switch frame.What {
	case peerwire.SnapshotMetadata:
		m.snapshotKind = wal.SnapshotMetadata
		s.metaSeq = max(s.metaSeq, wal.Sequence(frame.Position))
	case peerwire.SnapshotCursors:
		m.snapshotKind = wal.SnapshotCursors
		s.ledgerSeq = max(s.ledgerSeq, wal.Sequence(frame.Position))
	default:
		windows := s.newDedup()
		if err := windows.LoadSnapshot(have); err != nil {
			return false, fmt.Errorf("producer deduplication state from the leader: %w", err)
		}
		s.dedup = windows
		m.snapshotKind, m.position, m.data =
			wal.SnapshotDedup, uint64(f.lastStoredRound), s.topicIDRecycler.savedIncarnationState.Wrap(have)
	}
	f.callStore(m)
	return true, nil
}

// handleDone seals the catch-up's last round, which records the log position up to which this node is now complete.
// After a repair, that position may precede this node's old commit index. The leader then sends the later rounds again.
func (f *catchupReceiver) handleDone(frame *peerwire.CatchupDone) (bool, error) {
	if !f.allRecordsStored() || f.repl.shard.journal.Busy() {
		return false, nil
	}
	if len(f.partialSnapshots) > 0 || frame.Point.Index == 0 {
		return false, fmt.Errorf("%w: the transfer ended with an incomplete snapshot", errTransferOrder)
	}
	p := wal.LogPosition{Point: logPoint(frame.Point), Flags: wal.CatchupRound}
	if !f.sealCatchupRound(p) {
		return false, nil
	}
	f.finalRoundSealed, f.previousTransferEndIndex = true, frame.Point.Index
	return true, nil
}

// sealCatchupRound submits the gathered records as a round outside the replicated log. If p has an index, the round is
// the last one of the catch-up. It returns false if the round could not be sealed.
func (f *catchupReceiver) sealCatchupRound(p wal.LogPosition) bool {
	s := f.repl.shard
	if s.journal.Busy() || s.journal.Err() != nil {
		return false
	}
	// Store the commit index in the round. The catch-up's records continue the committed part of the old log, so
	// recovery must know where that part ends.
	commit := f.repl.log.Commit()
	if f.previousTransferEndIndex != 0 {
		commit = min(commit, f.previousTransferEndIndex)
	}
	if err := s.journal.Stamp(p.Point, p.Prev, wal.LogIndex(commit), p.Flags); err != nil {
		s.handleAppendError(err)
		return false
	}
	s.flushPolicy.countRound(s.inline.running())
	if s.journal.SealRound() == nil {
		return false
	}
	f.repl.writeTickets.Push(0)
	f.payloadBytesPerRound.Push(f.gatheringPayloadBytes)
	f.gatheringPayloadBytes, f.hasSealedRound = 0, true
	return true
}

// onRoundFlushed passes a flushed round of the catch-up to the store. round is borrowed.
func (f *catchupReceiver) onRoundFlushed(round *wal.Round) {
	s := f.repl.shard
	bytes := *f.payloadBytesPerRound.Front()
	f.payloadBytesPerRound.Pop()
	f.lastStoredRound = round.Number
	round.Retain()
	s.stats.countCommitted(round)
	s.sendToStore(round)
	s.storeLoop.inbox.Nudge()
	if f.finalRoundSealed && f.payloadBytesPerRound.Len() == 0 {
		f.err = errors.New("the catch-up has ended")
		f.onTransferEnded(nil)
		return
	}
	f.acknowledge(bytes)
}

func streamID(s peerwire.Stream) wal.StreamID {
	return wal.StreamID{Kind: wal.StreamKind(s.Kind), Topic: s.Topic, Partition: s.Partition}
}

func positionOf(id wal.StreamID, next wal.Sequence) peerwire.Position {
	stream := peerwire.Stream{Kind: uint8(id.Kind), Topic: id.Topic, Partition: id.Partition}
	return peerwire.Position{Stream: stream, Next: uint64(next)}
}

package shard

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// receiver takes a bulk catch-up. The source's records go through the journal to the store, in rounds that are not part
// of the log, and snapshots replace the history of the ledger and the metadata log. The engine is reopened once the
// last round is flushed, so the coordinator is told nothing. It belongs to the shard's goroutine.
type receiver struct {
	r        *replication
	peer     replica.NodeID
	transfer peerwire.Transfer
	frames   container.Deque[queuedFrame]
	parts    uint32 // received in this transfer
	off      int    // bytes taken of the first frame's payload
	// waiting: the store is busy with a Skip or an Install. resets counts the requests that come first.
	waiting bool
	resets  int
	refill  *refill // precedes the transfer, or nil
	splice  splice  // outlasts transfers
	// gathered counts the bytes of payloads that end in the gathering round, and sealed those of each round at the
	// disk.
	gathered int64
	sealed   container.Deque[int64]
	durable  int64
	pieces   map[uint8][]byte
	last     wal.RoundNumber // newest round that the store was given
	ending   bool            // the last round is at the disk
	// ended is the log position of an earlier transfer's last round, or 0. Later rounds count from there.
	ended replica.Index
	held  bool // the next record waits for disk space
	small bool // records do not wait for disk space
	// swept is the value of last when a sweep was requested to free space.
	swept wal.RoundNumber
	// agreed: the journal has the source's incarnations; purged: it had to drop topics for that.
	agreed, purged bool
	// recorded: the journal has a round of this catch-up, which tells recovery that earlier uncommitted rounds were
	// discarded.
	recorded bool
	err      error
	done     func(error)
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
	errLeading       = errors.New("this node has become the leader")
)

// Behind takes a leader's report that it no longer has in memory what the log needs next. It calls behind if that is
// true.
func (s *Shard) Behind(b *peerwire.Behind, behind func()) {
	s.do(func() {
		// If the log has the base, the leader has missed the last FLUSHED and sends no rounds until it is repeated.
		s.repl.acked = peerwire.Flushed{}
		if s.repl.log.Behind(b.Epoch, b.Base) {
			behind()
		}
	})
}

// Positions passes send where each stream would continue in a catch-up. It discards nothing.
func (s *Shard) Positions(send func([]peerwire.Position)) {
	s.do(func() {
		s.repl.asked = s.positions()
		send(s.repl.asked)
	})
}

// ReclaimSetAside lets the store remove the segments that were set aside in dataDir as it replaces them.
func (s *Shard) ReclaimSetAside(dataDir string) {
	s.store.do(func() { s.store.store.ReclaimSetAside(dataDir) })
}

// Resume lets the log take rounds again after a catch-up.
func (s *Shard) Resume() { s.do(func() { s.repl.log.Resume() }) }

// BeginCatchup discards the uncommitted rounds and takes a transfer's frames from now on, replacing any earlier
// transfer. floor must be committed and persisted. A small transfer is taken even if the disk is nearly full. positions
// gets where the streams continue; if it is nil, the transfer must fit the last result of Positions. done gets the
// outcome.
func (s *Shard) BeginCatchup(
	from replica.NodeID, t peerwire.Transfer, floor replica.Point, small bool,
	positions func([]peerwire.Position), done func(error),
) {
	s.do(func() {
		r := s.repl
		if r.leading {
			done(errLeading)
			return
		}
		f := r.resetReceiver(floor)
		f.peer, f.transfer, f.small, f.done = from, t, small, done
		if positions != nil {
			f.refill = &refill{f: f, done: func() { positions(s.positions()) }}
		} else if err := r.fits(); err != nil {
			f.fail(err)
		}
	})
}

// resetReceiver returns the log's receiver, ready for a new transfer.
func (r *replication) resetReceiver(floor replica.Point) *receiver {
	f := r.receiver
	if f == nil {
		f = &receiver{r: r, last: r.s.published}
		f.keepRecovered()
		r.discardUncommitted(floor)
		r.s.coord.Silence(r.s.id)
		r.receiver = f
		r.s.store.inbox.Push(storeMessage{kind: storeGiveUp})
		f.reset()
	}
	f.drop()
	f.pieces = map[uint8][]byte{}
	f.parts, f.durable, f.gathered, f.ending, f.held, f.err = 0, 0, 0, false, false, nil
	f.agreed, f.purged = false, false
	for i := range f.sealed.Len() {
		*f.sealed.At(i) = 0 // of the previous transfer
	}
	return f
}

// keepRecovered saves the messages of the rounds that recovery has left pending, before the journal discards them.
func (f *receiver) keepRecovered() {
	s, found := f.r.s, false
	var records wal.PendingRecords
	for i := range s.inFlight.Len() {
		if round := &s.inFlight.At(i).repl; round.recovered && round.point.Index > f.r.log.Commit() {
			records.Add(round.r)
			found = true
		}
	}
	if found {
		f.resets++
		s.store.do(func() {
			s.store.store.KeepPending(&records, func() { s.do(func() { f.resets-- }) })
		})
	}
}

// fits returns an error if the positions that were requested no longer continue the log.
func (r *replication) fits() error {
	if r.asked == nil { // data may have turned out damaged since
		return errors.New("the engine was reopened after the catch-up request")
	}
	now := map[peerwire.Stream]uint64{}
	for _, p := range r.s.positions() {
		now[p.Stream] = p.Next
	}
	for _, p := range r.asked {
		if wal.StreamKind(p.Stream.Kind) == wal.Messages && now[p.Stream] < p.Next {
			return fmt.Errorf("%v was found corrupt after the catch-up request", streamID(p.Stream))
		}
	}
	return nil
}

// discardUncommitted drops every round that is not known to be committed. floor must be committed and persisted.
func (r *replication) discardUncommitted(floor replica.Point) {
	r.dropIncoming()
	r.s.journal.Discard()
	commit := r.log.Commit()
	r.cut(commit + 1)
	e, _ := r.log.EpochAt(commit)
	nodes := append([]replica.NodeID{r.self}, r.others...)
	log, err := replica.NewLog(r.self, nodes, replica.Point{Epoch: e, Index: commit}, nil)
	if err != nil {
		r.s.fail(err)
		return
	}
	log.Fence(max(r.fenced, r.epoch))
	log.SetFloor(floor)
	r.log, r.epoch, r.leader = log, 0, 0
}

// positions returns each stream's next sequence. 0 marks a damaged partition, which a catch-up rebuilds from the start.
func (s *Shard) positions() []peerwire.Position {
	list := []peerwire.Position{positionOf(wal.StreamID{Kind: wal.Ledger}, s.ledgerSeq+1)}
	if s.id == 0 {
		list = append(list, positionOf(wal.StreamID{Kind: wal.Metadata}, s.metaSeq+1))
	}
	for _, parts := range s.topics {
		for _, p := range parts {
			switch {
			case p == nil:
			case p.refusal != "":
				list = append(list, positionOf(p.stream, 0))
			case p.last > 0:
				list = append(list, positionOf(p.stream, p.last+1))
			}
		}
	}
	return list
}

// reset empties the damaged partitions. The store keeps their segments until they are replaced.
func (f *receiver) reset() {
	s := f.r.s
	for _, parts := range s.topics {
		for _, p := range parts {
			if p == nil || p.refusal == "" {
				continue
			}
			p.last, p.committed, p.lastMs, p.refusal, p.endLost = 0, 0, 0, "", false
			f.resets++
			s.store.inbox.Push(storeMessage{kind: storeReset, stream: p.stream, position: 1, done: func() {
				s.do(func() { f.resets-- })
			}})
		}
	}
}

// take queues a frame of the transfer.
func (f *receiver) take(pf *peerFrame) {
	if pf.bulk.Of() != f.transfer || pf.peer != f.peer || f.err != nil {
		if pf.payload != nil {
			pf.payload.Release()
		}
		return
	}
	if part, ok := pf.bulk.(peerwire.NumberedPart); ok {
		if part.PartNumber() != f.parts+1 {
			if pf.payload != nil {
				pf.payload.Release()
			}
			if part.PartNumber() > f.parts {
				// Nothing else would notice: the end would declare the log complete without a partition or a snapshot.
				f.fail(fmt.Errorf("%w: received part %d after part %d", errTransferLost, part.PartNumber(), f.parts))
			}
			return
		}
		f.parts++
	}
	f.frames.Push(queuedFrame{pf.bulk, pf.payload})
}

// drop releases the queued frames. Records in the gathering round stay: their partitions already count them, and they
// are committed whichever node sent them.
func (f *receiver) drop() {
	for ; f.frames.Len() > 0; f.frames.Pop() {
		if p := f.frames.Front().payload; p != nil {
			p.Release()
		}
	}
	f.off, f.refill = 0, nil
}

// fail ends the transfer. The node then requests another.
func (f *receiver) fail(err error) {
	if f.err == nil && f.done != nil {
		f.err = err
		f.done(err)
	}
}

func (f *receiver) step() {
	s := f.r.s
	if r := f.refill; r != nil && !f.waiting && f.resets == 0 && s.journal.Err() == nil && r.step() {
		f.off, f.refill = 0, nil
		r.done()
	}
	for !f.waiting && f.resets == 0 && f.frames.Len() > 0 && f.err == nil && s.journal.Err() == nil && !f.ending {
		fr := f.frames.Front()
		ok, err := f.frame(fr)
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
		f.off = 0
	}
	if records, _ := s.journal.Gathered(); records > 0 {
		f.seal(wal.LogPosition{Flags: wal.CatchupRound})
	}
	if f.quiet() {
		f.acknowledge(f.gathered) // no round acknowledges snapshots or duplicate records
		f.gathered = 0
		if f.held && f.swept != f.last {
			f.swept = f.last
			s.store.requestSweep() // a checkpoint releases the kept segments that these rounds replace
		}
	}
}

// acknowledge opens the source's flow-control window by so many bytes.
func (f *receiver) acknowledge(bytes int64) {
	if bytes > 0 {
		f.durable += bytes
		f.r.peers.Bulk(f.peer, &peerwire.CatchupAck{Transfer: f.transfer, Bytes: uint64(f.durable)}, nil, nil)
	}
}

// stalled reports whether a frame waits for capacity, which no message announces.
func (f *receiver) stalled() bool {
	pending := f.frames.Len() > 0 || f.refill != nil && !f.refill.busy
	return pending && !f.waiting && f.resets == 0 && !f.held
}

// frame handles the first queued frame. It returns false if the frame has to wait.
func (f *receiver) frame(fr *queuedFrame) (bool, error) {
	if ok, err := f.agree(fr); !ok {
		return false, err
	}
	switch frame := fr.frame.(type) {
	case *peerwire.Records:
		return f.records(frame, fr.payload.Bytes())
	case *peerwire.Skip:
		return f.skip(frame)
	case *peerwire.Snapshot:
		return f.snapshot(frame, fr.payload)
	case *peerwire.CatchupDone:
		return f.end(frame)
	case *peerwire.CatchupCancel:
		return false, fmt.Errorf("%w: %s", errTransferEnded, frame.Reason)
	default:
		return true, nil
	}
}

// agree adopts the source's incarnations before the first frame is handled. It returns false without an error if the
// frame has to wait.
func (f *receiver) agree(first *queuedFrame) (ok bool, err error) {
	if _, cancel := first.frame.(*peerwire.CatchupCancel); cancel || f.agreed {
		return true, nil
	}
	var table incarnation.Table
	if sn, is := first.frame.(*peerwire.Snapshot); is && sn.What == peerwire.SnapshotIncarnations &&
		first.payload != nil {
		if table, _, err = incarnation.Decode(first.payload.Bytes()); err != nil {
			return false, err
		}
	}
	r := &f.r.s.recycler
	if (r.adopting || !r.saved.Incarnations.Equal(table)) && !mutant.Is("catchup-keeps-old-topics") {
		f.purged = true
		if !f.recorded {
			// Otherwise recovery could replay discarded rounds, with records of the old topics, after the purge.
			f.seal(wal.LogPosition{Flags: wal.CatchupRound})
			return false, nil
		}
		if !f.quiet() || f.r.s.inFlight.Len() > 0 || !r.adopt(table) {
			return false, nil
		}
	}
	if f.purged {
		return false, errTopicsPurged // the positions in the request may have been those of the old topics
	}
	f.agreed = true
	return true, nil
}

func (f *receiver) records(frame *peerwire.Records, b []byte) (bool, error) {
	s := f.r.s
	id := streamID(frame.Stream)
	if frame.Stream.Kind == peerwire.FragmentStream {
		return f.fragment(frame, b)
	}
	if id.Kind != wal.Messages {
		return false, fmt.Errorf("%w: received records of %v, expected a snapshot", errTransferOrder, id)
	}
	if !s.gone.has(id.Topic) {
		if taken, err := f.append(id, b); !taken {
			return false, err
		}
	}
	f.gathered += int64(len(b))
	return true, nil
}

// fragment takes the source's damaged copy of a record, and appends the record if that completes it.
func (f *receiver) fragment(frame *peerwire.Records, b []byte) (bool, error) {
	id := wal.StreamID{Kind: wal.Messages, Topic: frame.Stream.Topic, Partition: frame.Stream.Partition}
	fragment, err := wal.DecodeFragment(wal.Sequence(frame.First), b)
	if err != nil {
		return false, fmt.Errorf("sequence %d of %v from the leader: %w", frame.First, id, err)
	}
	if !f.r.s.gone.has(id.Topic) {
		if taken, err := f.append(id, f.splice.add(id, fragment)); !taken {
			return false, err
		}
	}
	f.gathered += int64(len(b))
	return true, nil
}

// append adds a partition's records from f.off on to the journal. It returns false if the rest has to wait.
func (f *receiver) append(id wal.StreamID, b []byte) (bool, error) {
	s := f.r.s
	p := s.partitionOf(id.Topic, id.Partition)
	var rec wal.Record
	for f.off < len(b) {
		n, err := wal.DecodeRecord(b[f.off:], &rec)
		switch {
		case err != nil:
			return false, fmt.Errorf("a record of %v from the leader: %w", id, err)
		case rec.Sequence != p.last+1 && rec.Last() > p.last: // a gap, or a batch that straddles the end
			return false, fmt.Errorf("%w: received sequence %d of %v, expected %d",
				errTransferOrder, rec.Sequence, id, p.last+1)
		case rec.Sequence == p.last+1:
			if f.held = !f.small && f.r.exceedsSpace(n); f.held || s.store.pending.Load() > s.cfg.MaxPending {
				return false, nil
			}
			if err := s.journal.Append(id, &rec); err != nil {
				if errors.Is(err, wal.ErrRecordTooLarge) {
					return false, fmt.Errorf("sequence %d of %v: %w", rec.Sequence, id, err)
				}
				s.appendFailed(err)
				return false, nil
			}
			p.last, p.committed, p.lastMs = rec.Last(), rec.Last(), max(p.lastMs, rec.TimestampMs)
			s.dedup.Replay(id, &rec)
		}
		f.off += n
	}
	return true, nil
}

// quiet reports whether all accepted records have reached the store.
func (f *receiver) quiet() bool {
	records, _ := f.r.s.journal.Gathered()
	return records == 0 && f.sealed.Len() == 0
}

// skip advances a partition past records that the source no longer has.
func (f *receiver) skip(frame *peerwire.Skip) (bool, error) {
	s := f.r.s
	if wal.StreamKind(frame.Stream.Kind) != wal.Messages || frame.Next == 0 {
		return false, fmt.Errorf("%w: unexpected skip of stream kind %d to %d",
			errTransferOrder, frame.Stream.Kind, frame.Next)
	}
	if s.gone.has(frame.Stream.Topic) {
		return true, nil
	}
	p := s.partitionOf(frame.Stream.Topic, frame.Stream.Partition)
	if uint64(p.last)+1 >= frame.Next {
		return true, nil
	}
	if !f.quiet() {
		return false, nil
	}
	p.last, p.committed = wal.Sequence(frame.Next-1), wal.Sequence(frame.Next-1)
	f.store(storeMessage{kind: storeSkip, stream: p.stream, position: frame.Next})
	return true, nil
}

// store sends a request to the store. The transfer pauses until it is done.
func (f *receiver) store(m storeMessage) {
	s := f.r.s
	f.waiting = true
	m.done = func() {
		s.do(func() { f.waiting = false })
	}
	s.store.inbox.Push(m)
}

// maxSnapshotBytes bounds a snapshot that another node sends.
const maxSnapshotBytes = 1 << 30

// snapshot takes a piece of a snapshot, and installs it when it is complete.
func (f *receiver) snapshot(frame *peerwire.Snapshot, payload peerwire.Payload) (bool, error) {
	s := f.r.s
	var b []byte
	if payload != nil {
		b = payload.Bytes()
	}
	have := f.pieces[frame.What]
	if frame.Total > maxSnapshotBytes || frame.Offset != uint64(len(have)) {
		return false, fmt.Errorf("%w: received snapshot offset %d of %d bytes, expected offset %d", errTransferOrder,
			frame.Offset, frame.Total, len(have))
	}
	complete := frame.Offset+uint64(len(b)) == frame.Total
	if complete && !f.quiet() {
		return false, nil
	}
	have = append(have, b...)
	f.pieces[frame.What] = have
	f.gathered += int64(len(b))
	if !complete {
		return true, nil
	}
	delete(f.pieces, frame.What)
	if frame.What == peerwire.SnapshotIncarnations {
		return true, nil // see agree
	}
	f.r.logger.Debug("installed a snapshot from the leader", logevent.SnapshotInstalled.Attr(), "log", s.id,
		"what", frame.What, "position", frame.Position)
	m := storeMessage{kind: storeInstall, position: frame.Position, epoch: wal.Epoch(frame.Epoch), data: have}
	switch frame.What {
	case peerwire.SnapshotMetadata:
		m.snapshotKind = wal.SnapshotMetadata
		s.metaSeq = max(s.metaSeq, wal.Sequence(frame.Position))
	case peerwire.SnapshotCursors:
		m.snapshotKind = wal.SnapshotCursors
		s.ledgerSeq = max(s.ledgerSeq, wal.Sequence(frame.Position))
	default:
		windows := s.newWindows()
		if err := windows.Restore(have); err != nil {
			return false, fmt.Errorf("producer deduplication state from the leader: %w", err)
		}
		s.dedup = windows
		m.snapshotKind, m.position, m.data = wal.SnapshotDedup, uint64(f.last), s.recycler.saved.Wrap(have)
	}
	f.store(m)
	return true, nil
}

// end seals the round that records up to where the log is complete. After a repair that may be before this node's old
// commit index; the later rounds are sent again.
func (f *receiver) end(frame *peerwire.CatchupDone) (bool, error) {
	if !f.quiet() || f.r.s.journal.Busy() {
		return false, nil
	}
	if len(f.pieces) > 0 || frame.Point.Index == 0 {
		return false, fmt.Errorf("%w: the transfer ended with an incomplete snapshot", errTransferOrder)
	}
	p := wal.LogPosition{Point: logPoint(frame.Point), Flags: wal.CatchupRound}
	if !f.seal(p) {
		return false, nil
	}
	f.ending, f.ended = true, frame.Point.Index
	return true, nil
}

// seal submits the gathered records as a round outside the log or, if p has an index, as the catch-up's last round.
func (f *receiver) seal(p wal.LogPosition) bool {
	s := f.r.s
	if s.journal.Busy() || s.journal.Err() != nil {
		return false
	}
	// Recovery must know how much of the old log was committed, because these records continue it.
	commit := f.r.log.Commit()
	if f.ended != 0 {
		commit = min(commit, f.ended)
	}
	if err := s.journal.Stamp(p.Point, p.Prev, wal.LogIndex(commit), p.Flags); err != nil {
		s.appendFailed(err)
		return false
	}
	if s.journal.SealRound() == nil {
		return false
	}
	f.r.flight.Push(0)
	f.sealed.Push(f.gathered)
	f.gathered, f.recorded = 0, true
	return true
}

// flushed takes a borrowed round of the catch-up that has reached the disk.
func (f *receiver) flushed(round *wal.Round) {
	s := f.r.s
	bytes := *f.sealed.Front()
	f.sealed.Pop()
	f.last = round.Number
	round.Retain()
	s.storeRound(round)
	s.store.inbox.Nudge()
	if f.ending && f.sealed.Len() == 0 {
		f.err = errors.New("the catch-up has ended")
		f.done(nil)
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

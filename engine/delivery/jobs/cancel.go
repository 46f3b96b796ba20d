package jobs

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxConcurrentCancelReads is how many CANCEL requests may be reading their messages at once. The limit leaves
	// capacity for QUERY and TRACE, which use the same searcher.
	maxConcurrentCancelReads = 16
	// maxCancelsPerWrite is the most CANCEL requests that share one table write. It bounds the work of a turn.
	maxCancelsPerWrite = 256
)

// canceller serves CANCEL. For each request it finds the message's sequence, reads the message and checks all cursors
// of the partition. It then adds the request to a table write that marks the message as cancelled and frees its id for
// publishing again. Only one such write is in flight at a time.
type canceller struct {
	requestHandler
	ids   *idTable
	marks *Marks

	queue           []*cancelRequest
	activeReadCount int
	writeInFlight   bool
	// repairedRowKeys are the keys of the rows that uncancelLostMessages has changed in marks.proposedRows.
	// The list is cleared when the write of those rows ends.
	repairedRowKeys []ledger.PackedKey
	cancelledCount  uint64
}

type cancelStage uint8

const (
	cancelQueued cancelStage = iota
	cancelReading
	cancelReadDone
	cancelWriting
)

// cancelRequest is a CANCEL in progress.
type cancelRequest struct {
	protocol.Cancel
	request port.Request
	stage   cancelStage
	topic   *port.Topic
	part    *logread.Partition
	message logread.StoredMessage
	// wasPurged is set if the message was removed before it was due. Only its id is left to free.
	wasPurged bool
}

// cancelWrite is a table write that marks messages as cancelled, with the requests that wait for it.
type cancelWrite struct {
	rowWrite
	rowKeys     []ledger.PackedKey // the keys of the written rows, whose values are in marks.proposedRows
	newRowCount int
	requests    []*cancelRequest
}

// handle queues or refuses a CANCEL. payload is borrowed. An error means that the request is malformed.
func (x *canceller) handle(r *port.Request, payload []byte) error {
	q := &cancelRequest{request: *r}
	if err := q.Decode(bytes.Clone(payload)); err != nil {
		return err
	}
	var refusal *port.Refusal
	q.part, q.topic, refusal = x.resolvePartition(r, q.TopicID, q.Incarnation, q.Partition)
	switch {
	case refusal != nil:
		x.Responder.Refuse(r, refusal)
	case len(x.queue) >= MaxQueuedRequests:
		x.respondToCancel(q, port.NewRefusal(protocol.CodeBackpressure,
			"too many cancellations are in progress: retry"))
	default:
		x.queue = append(x.queue, q)
	}
	return nil
}

func (x *canceller) respondToCancel(q *cancelRequest, refusal *port.Refusal) {
	x.respond(&q.request, &protocol.CancelResult{Sequence: q.Sequence}, refusal)
}

// advanceRequests moves each queued request through as many stages as possible without waiting. It then proposes one
// write for the requests that are ready.
func (x *canceller) advanceRequests() {
	if x.writeInFlight {
		return
	}
	if refusal := x.Ledger.Unwritable(); refusal != nil {
		x.refuseQueued(refusal)
		return
	}
	w := &cancelWrite{rowKeys: slices.Clone(x.repairedRowKeys)}
	x.queue = slices.DeleteFunc(x.queue, func(q *cancelRequest) bool {
		if len(w.requests) == maxCancelsPerWrite {
			return false
		}
		if q.stage == cancelQueued && x.activeReadCount < maxConcurrentCancelReads {
			x.startRead(q)
		}
		if q.stage == cancelReadDone {
			x.cancelOrRespond(q, w)
		}
		return q.stage == cancelWriting || q.request.Client == nil
	})
	if len(w.rowKeys) > 0 {
		x.propose(w)
	}
}

// startRead starts to read the message that a request names. A request that names the message by id stays queued while
// a write has locked the row of that id.
func (x *canceller) startRead(q *cancelRequest) {
	if q.Sequence == 0 {
		key := idKey(q.topic, q.Partition, q.ID)
		if x.ids.lockedRows[key] {
			return
		}
		row, _ := x.ids.find(key)
		q.Sequence = row.sequence
		if row.cancelled {
			x.respondToCancel(q, nil)
			return
		}
	}
	if q.Sequence == 0 || wal.Sequence(q.Sequence) > q.part.Last {
		x.respondToCancel(q, port.NewRefusal(protocol.CodeUnknownMessage, ""))
		return
	}
	q.stage = cancelReading
	x.activeReadCount++
	x.Finder.Find(q.part, wal.Sequence(q.Sequence), &q.message, func(err error) {
		x.activeReadCount--
		switch {
		case err != nil:
			x.respondToCancel(q, x.Node.ReadRefusal(err))
		case q.message.StoredAtMs == 0 && x.ids.mayFreeUnread(idKey(q.topic, q.Partition, q.ID), q.Sequence):
			// The message was purged before any consumer could get it, so its id can safely be used again.
			q.stage, q.wasPurged, q.message.ID = cancelReadDone, true, q.ID
		case q.message.StoredAtMs == 0, len(q.ID) > 0 && !bytes.Equal(q.ID, q.message.ID):
			x.respondToCancel(q, port.NewRefusal(protocol.CodeUnknownMessage, ""))
		default:
			q.stage = cancelReadDone
		}
	})
}

// cancelOrRespond handles a request whose message has been read. It responds at once if the message is already
// cancelled or cannot be cancelled. It leaves the request queued if another write is changing a row that the request
// needs. Otherwise it marks the message and adds the request to w.
func (x *canceller) cancelOrRespond(q *cancelRequest, w *cancelWrite) {
	seq := ledger.Sequence(q.Sequence)
	row, id := x.marks.rowKeyOf(q.part, seq), idKey(q.topic, q.Partition, q.message.ID)
	switch state := x.marks.StateOf(q.part, seq); {
	case q.part.IsTopicDeleted():
		x.respondToCancel(q, port.NewRefusal(protocol.CodeUnknownTopic, port.TopicDeletedText))
		return
	case state == Cancelled:
		x.respondToCancel(q, nil)
		return
	case state == CancelInDoubt, x.marks.lockedRows[row], x.ids.lockedRows[id],
		len(x.repairedRowKeys) > 0:
		return
	}
	var refusal *port.Refusal
	if !q.wasPurged {
		refusal = x.Readers.CheckCancel(q.part, seq, &q.message)
	}
	if refusal == nil && x.marks.proposedRows[row] == nil {
		refusal = x.addRow(w, row)
	}
	if refusal != nil {
		x.respondToCancel(q, refusal)
		return
	}
	x.marks.proposedRows[row].set(seq)
	x.ids.freeID(&w.rowWrite, id, q.Sequence)
	q.stage = cancelWriting
	w.requests = append(w.requests, q)
}

// addRow adds a row of the cancel table to the write w. It returns a refusal if the row is new and the table is full.
func (x *canceller) addRow(w *cancelWrite, row ledger.PackedKey) *port.Refusal {
	if x.marks.Get(row) == nil {
		if x.marks.Len()+w.newRowCount >= MaxMarkRows {
			return port.NewRefusal(protocol.CodeQuotaExceeded, fmt.Sprintf(
				"this shard has cancelled messages in %d ranges of %d sequences, which is the limit: "+
					"shorten the retention of their topics, or purge old messages",
				MaxMarkRows, SequencesPerMarkRow))
		}
		w.newRowCount++
	}
	x.marks.beginRowChange(row)
	w.rowKeys = append(w.rowKeys, row)
	return nil
}

func (x *canceller) propose(w *cancelWrite) {
	for _, row := range w.rowKeys {
		w.set(&x.marks.rowLockingTable, row, x.marks.proposedRows[row])
	}
	// Like an ACK, a cancellation is accepted on a nearly full disk, because it may let retention free space.
	w.AllowOnFullDisk = true
	w.OnStalled = func(code protocol.ErrorCode, text string) {
		for _, q := range w.requests {
			x.respondToCancel(q, port.NewRefusal(code, text))
		}
	}
	x.writeInFlight = true
	w.propose(x.Ledger, func(refusal *port.Refusal) { x.onWritten(w, refusal) })
}

// onWritten responds to the requests of a write that has ended, and wakes the readers that have waited for it.
func (x *canceller) onWritten(w *cancelWrite, refusal *port.Refusal) {
	x.writeInFlight, x.repairedRowKeys, x.marks.proposedRows = false, nil, nil
	for _, q := range w.requests {
		x.respondToCancel(q, refusal)
		if refusal != nil {
			continue
		}
		x.cancelledCount++
		x.Readers.SkipIfWaiting(q.part, ledger.Sequence(q.Sequence))
	}
	if refusal != nil {
		// Refuse the queued requests too. They were waiting for this write's commit to wake the loop, and no commit
		// will come.
		x.refuseQueued(refusal)
	}
	for i := range w.rowKeys {
		if p := x.marks.partitionOf(&w.rowKeys[i]); p != nil {
			x.Readers.Wake(p)
		}
	}
}

func (x *canceller) refuseQueued(refusal *port.Refusal) {
	for _, q := range x.queue {
		x.respondToCancel(q, refusal)
	}
	x.queue = nil
}

// uncancelLostMessages removes the cancellations of sequences beyond the ends of their partitions. It runs after the
// recovery of a standalone broker. The cancelled messages were lost with their files, and new messages will reuse their
// sequences.
func (x *canceller) uncancelLostMessages() {
	for i := range x.marks.Len() {
		key, value := x.marks.At(i)
		p, next := x.marks.partitionOf(key), firstSeqOfRow(key)
		if p != nil {
			next = max(next, ledger.Sequence(p.Last)+1)
		}
		last := lastCancelledSeq(key, value)
		if last < max(next, 1) || (p != nil && x.Partitions.IsQuarantined(p)) {
			continue
		}
		bitmap := x.marks.beginRowChange(*key)
		for seq := next; seq <= last; seq++ {
			bitmap.clear(seq)
		}
		x.repairedRowKeys = append(x.repairedRowKeys, *key)
	}
}

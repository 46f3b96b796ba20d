package delivery

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxCancelReads is how many messages are read at once. It leaves space for other searches.
	maxCancelReads = 16
	// maxCancelsPerWrite bounds the work of a turn.
	maxCancelsPerWrite = 256
)

// canceller serves CANCEL. A request finds its sequence, reads the message, checks all cursors of the partition, and
// joins a write that marks the message and frees its id. One such write is in flight at a time.
type canceller struct {
	jobGate
	ids    *dedupIDs
	marks  *cancelMarks
	parts  *partitionTable
	finder messageFinder

	queue       []*cancelRequest
	activeReads int
	writing     bool
	// repairs are the rows in marks.proposed that unmarkLostMessages has changed, until that is committed.
	repairs       []ledger.PackedKey
	cancellations uint64
}

type cancelStage uint8

const (
	cancelQueued cancelStage = iota
	cancelReading
	cancelRead
	cancelWriting
)

// cancelRequest is a CANCEL in progress.
type cancelRequest struct {
	protocol.Cancel
	request Request
	stage   cancelStage
	topic   *port.Topic
	part    *partition
	message storedMessage
}

// cancelWrite is a write of marks, and the requests that wait for it.
type cancelWrite struct {
	rowWrite
	rows      []ledger.PackedKey // those in cancelMarks.proposed
	addedRows int
	requests  []*cancelRequest
}

// handle queues or refuses a CANCEL. payload is borrowed. An error means that it is malformed.
func (x *canceller) handle(r *Request, payload []byte) error {
	q := &cancelRequest{request: *r}
	if err := q.Decode(bytes.Clone(payload)); err != nil {
		return err
	}
	var refusal *port.Refusal
	q.part, q.topic, refusal = x.resolve(r, feature.Cancel, q.TopicID, q.Incarnation, q.Partition)
	switch {
	case refusal != nil:
		x.replies.refuseRead(r, refusal)
	case len(x.queue) >= maxWaitingJobRequests:
		x.finish(q, port.Refused(protocol.CodeBackpressure, "too many cancellations are in progress: retry"))
	default:
		x.queue = append(x.queue, q)
	}
	return nil
}

func (x *canceller) finish(q *cancelRequest, refusal *port.Refusal) {
	x.respond(&q.request, &protocol.CancelResult{Sequence: q.Sequence}, refusal)
}

// advance takes each queued request as far as it can go, and proposes the resulting write.
func (x *canceller) advance() {
	if x.writing {
		return
	}
	if refusal := x.tables.Unwritable(); refusal != nil {
		x.refuseQueued(refusal)
		return
	}
	w := &cancelWrite{rows: slices.Clone(x.repairs)}
	x.queue = slices.DeleteFunc(x.queue, func(q *cancelRequest) bool {
		if len(w.requests) == maxCancelsPerWrite {
			return false
		}
		if q.stage == cancelQueued && x.activeReads < maxCancelReads {
			x.startRead(q)
		}
		if q.stage == cancelRead {
			x.decide(q, w)
		}
		return q.stage == cancelWriting || q.request.Client == nil
	})
	if len(w.rows) > 0 {
		x.propose(w)
	}
}

// startRead starts to read the message of a request, unless it has to wait for its id's row.
func (x *canceller) startRead(q *cancelRequest) {
	if q.Sequence == 0 {
		key := idKey(q.topic, q.Partition, q.ID)
		if x.ids.locked[key] {
			return
		}
		row, _ := x.ids.find(key)
		q.Sequence = row.sequence
		if row.cancelled {
			x.finish(q, nil)
			return
		}
	}
	if q.Sequence == 0 || wal.Sequence(q.Sequence) > q.part.Last {
		x.finish(q, port.Refused(protocol.CodeUnknownMessage, ""))
		return
	}
	q.stage = cancelReading
	x.activeReads++
	x.finder.find(q.part, wal.Sequence(q.Sequence), &q.message, func(err error) {
		x.activeReads--
		switch {
		case err != nil:
			x.finish(q, port.Refused(searchRefusal(err, x.node)))
		case q.message.storedAtMs == 0, len(q.ID) > 0 && !bytes.Equal(q.ID, q.message.id):
			x.finish(q, port.Refused(protocol.CodeUnknownMessage, ""))
		default:
			q.stage = cancelRead
		}
	})
}

// decide responds to a request whose message was read, or adds it to w, or leaves it to wait for a row.
func (x *canceller) decide(q *cancelRequest, w *cancelWrite) {
	seq := ledger.Sequence(q.Sequence)
	row, id := x.marks.keyOf(q.part, seq), idKey(q.topic, q.Partition, q.message.id)
	switch state := x.marks.stateOf(q.part, seq); {
	case !x.parts.has(q.part):
		x.finish(q, port.Refused(protocol.CodeUnknownTopic, port.DeletedText))
		return
	case state == marked:
		x.finish(q, nil)
		return
	case state == markInDoubt, x.marks.locked[row], x.ids.locked[id], len(x.repairs) > 0:
		return
	}
	refusal := checkCancel(q.part, seq, &q.message)
	if refusal == nil && x.marks.proposed[row] == nil {
		refusal = x.addRow(w, row)
	}
	if refusal != nil {
		x.finish(q, refusal)
		return
	}
	x.marks.proposed[row].set(seq)
	x.ids.free(&w.rowWrite, id, q.Sequence)
	q.stage = cancelWriting
	w.requests = append(w.requests, q)
}

// addRow makes a row part of w, unless it is new and the table is full.
func (x *canceller) addRow(w *cancelWrite, row ledger.PackedKey) *port.Refusal {
	if x.marks.Get(row) == nil {
		if x.marks.Len()+w.addedRows >= maxCancelRows {
			return port.Refused(protocol.CodeQuotaExceeded, fmt.Sprintf(
				"this shard has cancelled messages in %d ranges of %d sequences, which is the limit: "+
					"shorten the retention of their topics, or purge old messages", maxCancelRows, marksPerRow))
		}
		w.addedRows++
	}
	x.marks.beginChange(row)
	w.rows = append(w.rows, row)
	return nil
}

func (x *canceller) propose(w *cancelWrite) {
	for _, row := range w.rows {
		w.set(&x.marks.lockedTable, row, x.marks.proposed[row])
	}
	w.Essential = true // like an ACK, it may let retention free a full disk
	w.Stalled = func(code protocol.ErrorCode, text string) {
		for _, q := range w.requests {
			x.finish(q, port.Refused(code, text))
		}
	}
	x.writing = true
	w.propose(x.tables, func(refusal *port.Refusal) { x.onWritten(w, refusal) })
}

// onWritten responds to the requests of a write, and wakes the readers that have waited for it.
func (x *canceller) onWritten(w *cancelWrite, refusal *port.Refusal) {
	x.writing, x.repairs, x.marks.proposed = false, nil, nil
	for _, q := range w.requests {
		x.finish(q, refusal)
		if refusal != nil {
			continue
		}
		x.cancellations++
		for _, rd := range q.part.readers {
			rd.skipIfWaiting(ledger.Sequence(q.Sequence))
		}
	}
	if refusal != nil {
		x.refuseQueued(refusal) // no commit will cause the turn that they wait for
	}
	for i := range w.rows {
		if p := x.marks.partitionOf(&w.rows[i]); p != nil {
			for _, rd := range p.readers {
				rd.loop.wakeReader(rd)
			}
		}
	}
}

func (x *canceller) refuseQueued(refusal *port.Refusal) {
	for _, q := range x.queue {
		x.finish(q, refusal)
	}
	x.queue = nil
}

// unmarkLostMessages removes the marks beyond the ends of their partitions, after the recovery of a standalone broker.
// Those messages were lost with their files, and new ones will get their sequences; compare checkCursorEnd.
func (x *canceller) unmarkLostMessages() {
	for i := range x.marks.Len() {
		key, value := x.marks.At(i)
		p, next := x.marks.partitionOf(key), firstOfRow(key)
		if p != nil {
			next = max(next, ledgerSeq(p.Last)+1)
		}
		last := lastMark(key, value)
		if last < max(next, 1) || (p != nil && p.damaged) {
			continue
		}
		bitmap := x.marks.beginChange(*key)
		for seq := next; seq <= last; seq++ {
			bitmap.clear(seq)
		}
		x.repairs = append(x.repairs, *key)
	}
}

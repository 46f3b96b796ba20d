package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// sendFromPartition sends messages of one partition to a consumer, and returns why it stopped. The parameter most
// limits the number of messages. stopNone means that the next partition should be served.
func (d *Loop) sendFromPartition(con *consumer, rd *groupReader, p *waitingPull, most uint32, budget *int) stopReason {
	t := partitionTurn{loop: d, con: con, rd: rd, pull: p}
	why, ok := t.begin(most, budget)
	for ok {
		if why, ok = t.findNextMessage(budget); !ok {
			break
		}
		if why, ok = t.consumerMayTake(); !ok {
			break
		}
		why, ok = t.send(budget)
	}
	if ledger.AwaitsFinishedMessages(rd.cur) {
		d.ledger.wait.end()
	}
	return why
}

// partitionTurn is the state of one call of sendFromPartition. Each of its steps reports whether the turn continues,
// and if it does not, why.
type partitionTurn struct {
	loop *Loop
	con  *consumer
	rd   *groupReader
	pull *waitingPull // nil for a streaming consumer

	budgetFloor  int    // the turn ends when the consumer's budget has fallen to this
	messageQuota uint32 // how many more messages the turn may send

	// These describe the message that findNextMessage has found.
	seq       ledger.Sequence
	attempt   uint16
	isSuspect bool
}

// begin checks that the reader may deliver, and brings its cursor up to date.
func (t *partitionTurn) begin(most uint32, budget *int) (why stopReason, ok bool) {
	d, rd := t.loop, t.rd
	switch {
	case rd.beingRevoked, rd.group.paused, rd.loop.ledger.fatalErr != nil,
		rd.group.cursorOptions.ByKey && rd.waitIfHandoverActive(),
		d.advisoryLeaseSaver.waitIfStopping(rd),
		rd.needsLeaderLease() && rd.waitIfNoLeaderLease():
		return stopNothingToSend, false
	}
	t.budgetFloor = *budget - partitionTurnBytes
	if next := t.con.readyReaders.head; next != nil && next.loop != d {
		t.budgetFloor = *budget - crossLoopTurnBytes
	}
	if why := d.rereadOrderingKeys(rd, budget); why != stopNone {
		return why, false
	}
	if rd.group.cursorOptions.Review {
		if why := d.skipUnwantedRetries(rd, budget); why != stopNone {
			return why, false
		}
	}
	d.delayScheduler.adoptParcelsAndFireDue(rd)
	t.messageQuota = min(most, rd.fairMessageQuota())
	return stopNone, true
}

// findNextMessage asks the cursor for the next message, and passes over those that are known not to be stored.
func (t *partitionTurn) findNextMessage(budget *int) (why stopReason, ok bool) {
	d, rd := t.loop, t.rd
	for {
		switch {
		case *budget <= 0:
			return stopTurnEnded, false
		case *budget <= t.budgetFloor:
			return stopNone, false
		}
		t.seq, t.attempt, ok = rd.cur.Peek(d.leaseNow)
		if !ok {
			if cost := rd.skipWhileCommitting(); cost > 0 {
				*budget -= cost
				continue
			}
			d.delayScheduler.adoptParcelsAndFireDue(rd)
			d.releaseReadBuffers(rd)
			return stopNothingToSend, false
		}
		switch kind, end := rd.part.KnownGapAt(wal.Sequence(t.seq)); {
		case kind == logread.Removed:
			if !d.dropRemovedMessage(rd, t.seq, end) {
				return stopNothingToSend, false
			}
			*budget -= unsentMessageBudgetBytes
		case kind == logread.Compacted:
			*budget -= rd.skipGap(t.seq, end)
		case rd.cancelStateOf(t.seq) == jobs.CancelInDoubt:
			return stopNothingToSend, false // the reader is woken when the cancellation's write ends
		default:
			t.isSuspect = t.attempt > 1 && rd.cur.Suspect(t.seq)
			return stopNone, true
		}
	}
}

// consumerMayTake checks that the consumer may be sent the message.
func (t *partitionTurn) consumerMayTake() (why stopReason, ok bool) {
	switch {
	case t.con.credit.availableMessages == 0:
		return stopNoCredit, false
	case t.messageQuota == 0:
		return stopNone, false
	case t.isSuspect && !t.con.isIdle():
		return stopSuspectNeedsIdle, false
	}
	return stopNone, true
}

// send sends a frame that begins with the message, unless its record shows that it has to wait or be skipped.
func (t *partitionTurn) send(budget *int) (why stopReason, ok bool) {
	d, con, rd := t.loop, t.con, t.rd
	sent, why, handled := t.trySendByReferenceOrFile()
	if !handled {
		if deliverable, why := t.examineRecord(budget); !deliverable {
			return why, why == stopNone
		}
		sent, why = d.sendNextFrame(con, rd, t.pull, t.seq, t.attempt, t.messageQuota)
		*budget -= d.batchExpander.TakeExpandedBytes()
		t.messageQuota -= sent.count
		if why == stopNone && t.isSuspect {
			con.holdsSuspect = !con.isProxy
		}
	}
	if why != stopNone {
		rd.lastUnsentSeq = t.seq
		return why, false
	}
	if con.chargeAndCheckPullDone(rd, t.pull, sent, budget) {
		return stopPullLimit, false
	}
	return stopNone, true
}

// trySendByReferenceOrFile tries to deliver the message without reading its record into memory. Either the consumer
// fetches it from a follower, or it is sent straight from its file.
func (t *partitionTurn) trySendByReferenceOrFile() (sent creditAmount, why stopReason, handled bool) {
	d, con, rd := t.loop, t.con, t.rd
	// Let the consumer fetch the message from a follower, unless it is cancelled. A cancelled message is read and
	// skipped as usual.
	if con.sub.AcceptsReferrals && rd.cancelStateOf(t.seq) == jobs.NotCancelled {
		if sent, why, referred := d.sendByReference(con, rd, t.pull, t.seq); referred {
			return sent, why, true
		}
	}
	if rd.reads == nil || rd.reads.prefetcher.FileRanges.Empty() {
		return creditAmount{}, stopNone, false
	}
	return d.trySendFromFile(con, rd, t.pull, t.seq, t.attempt)
}

// examineRecord reads the message's record into Loop.currentRecord, and reports whether the message can be delivered
// now. Otherwise the result why is stopNone if the cursor has moved past the message, and else why the reader must wait.
func (t *partitionTurn) examineRecord(budget *int) (deliverable bool, why stopReason) {
	d, rd, seq := t.loop, t.rd, t.seq
	if kind, end := rd.seek(seq, &d.currentRecord); kind == logread.NeedsLoad {
		return false, stopAwaitsDiskRead
	} else if kind != logread.RecordFound {
		*budget -= rd.skipGap(seq, end)
		return false, stopNone
	}
	// Try to add a delayed message to a span before the tag filter can skip it. A span must account for every delayed
	// message in its range.
	if d.currentRecord.Record.DelayMs > 0 {
		if cost := d.delayScheduler.addDelayedToSpan(rd, seq, &d.currentRecord); cost > 0 {
			*budget -= cost
			return false, stopNone
		}
	}
	if rd.group.filter != nil {
		if n := d.skipUnmatchedTags(rd, seq); n > 0 {
			*budget -= n * skipBudgetBytes
			return false, stopNone
		}
	}
	if n := d.skipUnwanted(rd, seq); n > 0 {
		*budget -= n * skipBudgetBytes
		return false, stopNone
	}
	if rd.group.maxAgeMs > 0 && rd.holdIfAgeInDoubt(&d.currentRecord.Record) {
		return false, stopNothingToSend
	}
	if left := d.remainingDelay(rd, seq); left > 0 {
		if !d.deferMessage(rd, seq, left) {
			return false, stopNothingToSend
		}
		*budget -= unsentMessageBudgetBytes
		return false, stopNone
	}
	if rd.group.cursorOptions.ByKey && seq == rd.cur.Next() {
		if !d.admitNewMessages(t.con, rd, budget) {
			return false, stopAwaitsDiskRead
		}
		return false, stopNone
	}
	if t.con.isHiddenLetter(&d.currentRecord.Record) {
		if !t.passHiddenLetter() {
			return false, stopNothingToSend
		}
		*budget -= unsentMessageBudgetBytes
		return false, stopNone
	}
	return true, stopNone
}

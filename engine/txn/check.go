package txn

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxTimersPerTurn bounds the timers that fire in one turn of the delivery loop, so that deliveries continue when
	// many are due at once.
	maxTimersPerTurn = 256
	// congestionDelay is how long a check waits when every producer's connection is congested.
	congestionDelay = 250 * time.Millisecond
)

// checkTimer schedules a pending transaction's checks and its timeout. A check asks a producer for the transaction's
// outcome. The times are on Clock.Now, which stops while there is no quorum.
type checkTimer struct {
	dueAt, timeoutAt  time.Duration // the next timer event, and the transaction's timeout
	checksTowardLimit uint16        // the checks that count toward MaxChecks
	// lastCheck is the latest check. sentCheckCount counts all checks, including repetitions. The count also selects
	// the producer that gets the next check.
	lastCheck      pendingCheck
	sentCheckCount uint16
	// awaitsProducer is set if a check was due while no producer was connected.
	awaitsProducer bool
	// mayExtendTimeout is set for a transaction inherited from an earlier leader. Its timeout restarts once if it
	// expires while a check is in progress.
	mayExtendTimeout bool
	heap             *container.Heap[*transaction]
	heapPosition     int // index in heap plus 1, or 0 if not scheduled
}

// Before implements container.HeapItem.
func (tx *transaction) Before(other *transaction) bool { return tx.dueAt < other.dueAt }

// Moved implements container.HeapItem.
func (tx *transaction) Moved(place int) { tx.heapPosition = place }

func (tx *transaction) unschedule() {
	if tx.heapPosition != 0 {
		tx.heap.Remove(tx.heapPosition - 1)
	}
}

func (tx *transaction) scheduleIn(heap *container.Heap[*transaction], due time.Duration) {
	tx.unschedule()
	tx.heap, tx.dueAt = heap, due
	heap.Push(tx)
}

func msToDuration[N uint32 | uint64](ms N) time.Duration { return time.Duration(ms) * time.Millisecond }

// startTimers sets the state of tx to pending, and schedules its first check and its timeout. For a transaction
// inherited from an earlier leader, its age counts toward the timeout, as for retention. Its producers still get time
// for one check, because the broker may have been down for longer than the timeout.
func (t *Manager) startTimers(tx *transaction, inherited bool) {
	s, now := &tx.checkSchedule, t.Clock.Now()
	left := msToDuration(s.TimeoutMs)
	if inherited {
		age := msToDuration(min(tx.ageMs(t.Clock.AgeReferenceMs(uint64(s.TimeoutMs))), uint64(s.TimeoutMs)))
		left = max(left-age, min(left, msToDuration(s.CheckAfterMs)+msToDuration(s.CheckIntervalMs)))
	}
	tx.state, tx.timeoutAt, tx.mayExtendTimeout = pending, now+left, inherited
	tx.scheduleIn(&t.checkTimers, min(now+msToDuration(s.CheckAfterMs), tx.timeoutAt))
}

// runTimers sends the checks that are due, and gives up on transactions that have timed out or used up their checks.
func (t *Manager) runTimers(now time.Duration) {
	for n := 0; n < maxTimersPerTurn && len(t.checkTimers) > 0 && t.checkTimers[0].dueAt <= now; n++ {
		tx := t.checkTimers[0]
		if tx.mayExtendTimeout && now >= tx.timeoutAt && tx.lastCheck.inProgress(now) {
			tx.mayExtendTimeout, tx.timeoutAt = false, now+msToDuration(tx.checkSchedule.TimeoutMs)
		}
		switch _, live := t.topicIfExists(&tx.producerScope); {
		case !live:
			t.queueDecision(tx, rolledBack)
		case now >= tx.timeoutAt ||
			(tx.checksTowardLimit >= tx.checkSchedule.MaxChecks && !tx.lastCheck.inProgress(now)):
			tx.scheduleIn(&t.deadLetterQueue, now)
		default:
			tx.scheduleIn(&t.checkTimers, min(now+t.sendCheck(tx), tx.timeoutAt))
		}
	}
}

// sendCheck asks a producer for the outcome of tx, and returns the time until the next check. Repeating a check that is
// still in progress does not count toward MaxChecks. Checks rotate among the producers, so one that hangs cannot use
// them all up.
func (t *Manager) sendCheck(tx *transaction) time.Duration {
	group, now := t.producerTable.byScope[tx.producerScope], t.Clock.Now()
	tx.awaitsProducer = group == nil
	if tx.awaitsProducer {
		return msToDuration(tx.checkSchedule.TimeoutMs) // onListen makes the timer due when a producer connects
	}
	first := int(be.Uint16(tx.id[len(tx.id)-2:])) + int(tx.sentCheckCount)
	for i := range group.producers {
		p := group.producers[(first+i)%len(group.producers)]
		c := p.client
		if c.Outstanding() > port.OutboundPause {
			continue
		}
		tx.sentCheckCount++
		switch {
		case !tx.lastCheck.inProgress(now):
			tx.checksTowardLimit++
			t.totals.Checks++
			tx.lastCheck.recordSent(p, now)
		case tx.lastCheck.producer.closed:
			tx.lastCheck.recordSent(p, now)
		}
		m := protocol.TxCheck{
			TopicID: uint32(tx.topic), Partition: tx.partition, ID: tx.id, Checks: tx.checksTowardLimit,
			PreparedMs: tx.preparedMs, Group: []byte(tx.producerGroupName), Batch: tx.messageBatch(),
		}
		t.scratchFrame = m.AppendFrame(t.scratchFrame[:0])
		t.Responder.Push(c, t.scratchFrame)
		return msToDuration(tx.checkSchedule.CheckIntervalMs)
	}
	return congestionDelay
}

// makeTimersDue makes the timer of each matching transaction expire now.
func (t *Manager) makeTimersDue(matches func(*transaction) bool) {
	for _, tx := range slices.Clone(t.checkTimers) {
		if matches(tx) {
			tx.scheduleIn(&t.checkTimers, t.Clock.Now())
		}
	}
}

package txn

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// timersPerTurn bounds the checks of one turn, so that deliveries go on during a burst of them.
	timersPerTurn = 256
	// congestionDelay is how long a check waits when every producer's connection is congested.
	congestionDelay = 250 * time.Millisecond
)

// checkTimer is a pending transaction's schedule, on the clock that stops while there is no quorum.
type checkTimer struct {
	due, deadline time.Duration
	checks        uint16
	// lastCheck is the latest check. checksSent includes repeated checks, and rotates them among the producers.
	lastCheck  pendingCheck
	checksSent uint16
	// needsProducer is set if a check was due while no producer was connected.
	needsProducer bool
	// mayExtend is set for a transaction inherited from an earlier leader. Its timeout restarts once if it expires
	// while a check is in progress.
	mayExtend    bool
	heap         *container.Heap[*transaction]
	heapPosition int // index in heap plus 1, or 0 if not scheduled
}

// Before implements container.HeapItem.
func (tx *transaction) Before(other *transaction) bool { return tx.due < other.due }

// Moved implements container.HeapItem.
func (tx *transaction) Moved(place int) { tx.heapPosition = place }

func (tx *transaction) unschedule() {
	if tx.heapPosition != 0 {
		tx.heap.Remove(tx.heapPosition - 1)
	}
}

func (tx *transaction) scheduleIn(heap *container.Heap[*transaction], due time.Duration) {
	tx.unschedule()
	tx.heap, tx.due = heap, due
	heap.Push(tx)
}

func millis[N uint32 | uint64](ms N) time.Duration { return time.Duration(ms) * time.Millisecond }

// startTimers makes tx pending. An inherited transaction is as old as the wall clock says, but its producers always get
// time for one check: the broker may have been down for longer than the timeout.
func (t *Manager) startTimers(tx *transaction, inherited bool) {
	s, now := &tx.schedule, t.Clock.Now()
	left := millis(s.TimeoutMs)
	if inherited {
		age := millis(min(tx.ageMs(t.Clock.WallMs()), uint64(s.TimeoutMs)))
		left = max(left-age, min(left, millis(s.CheckAfterMs)+millis(s.CheckIntervalMs)))
	}
	tx.state, tx.deadline, tx.mayExtend = pending, now+left, inherited
	tx.scheduleIn(&t.timers, min(now+millis(s.CheckAfterMs), tx.deadline))
}

// runTimers sends the checks that are due, and gives up on transactions that are out of checks or time.
func (t *Manager) runTimers(now time.Duration) {
	for n := 0; n < timersPerTurn && len(t.timers) > 0 && t.timers[0].due <= now; n++ {
		tx := t.timers[0]
		if tx.mayExtend && now >= tx.deadline && tx.lastCheck.inProgress(now) {
			tx.mayExtend, tx.deadline = false, now+millis(tx.schedule.TimeoutMs)
		}
		switch _, live := t.liveTopic(&tx.scope); {
		case !live:
			t.decide(tx, rolledBack)
		case now >= tx.deadline || (tx.checks >= tx.schedule.MaxChecks && !tx.lastCheck.inProgress(now)):
			tx.scheduleIn(&t.overdue, now)
		default:
			tx.scheduleIn(&t.timers, min(now+t.sendCheck(tx), tx.deadline))
		}
	}
}

// sendCheck asks a producer for the outcome of tx, and returns the time until the next check. Repeating a check that is
// still in progress does not count toward MaxChecks. Checks rotate among the producers, so one that hangs cannot use
// them all up.
func (t *Manager) sendCheck(tx *transaction) time.Duration {
	group, now := t.producers.byScope[tx.scope], t.Clock.Now()
	tx.needsProducer = group == nil
	if tx.needsProducer {
		return millis(tx.schedule.TimeoutMs) // onListen brings it forward
	}
	first := int(be.Uint16(tx.id[len(tx.id)-2:])) + int(tx.checksSent)
	for i := range group.producers {
		p := group.producers[(first+i)%len(group.producers)]
		c := p.client
		if c.Outstanding() > port.OutboundPause {
			continue
		}
		tx.checksSent++
		switch {
		case !tx.lastCheck.inProgress(now):
			tx.checks++
			t.totals.Checks++
			tx.lastCheck.recordSent(p, now)
		case tx.lastCheck.producer.closed:
			tx.lastCheck.recordSent(p, now)
		}
		m := protocol.TxCheck{
			TopicID: uint32(tx.topic), Partition: tx.partition, ID: tx.id, Checks: tx.checks,
			PreparedMs: tx.preparedMs, Group: []byte(tx.group), Batch: tx.batch(),
		}
		t.frame = m.AppendFrame(t.frame[:0])
		t.Replies.Push(c, t.frame)
		return millis(tx.schedule.CheckIntervalMs)
	}
	return congestionDelay
}

// makeDue makes the timers of the matching transactions due.
func (t *Manager) makeDue(matches func(*transaction) bool) {
	for _, tx := range slices.Clone(t.timers) {
		if matches(tx) {
			tx.scheduleIn(&t.timers, t.Clock.Now())
		}
	}
}

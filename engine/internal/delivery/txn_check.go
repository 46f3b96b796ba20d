package delivery

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxTxListens bounds the topics and producer groups that one connection answers checks for.
	maxTxListens = 64
	// txTimersPerTurn bounds the checks of one turn, so that deliveries go on during a burst of them.
	txTimersPerTurn = 256
	// txCongestedPause is how long a check waits when every producer's connection is congested.
	txCongestedPause = 250 * time.Millisecond
)

// txTimer is a pending transaction's schedule, on the clock that stops while there is no quorum.
type txTimer struct {
	due, deadline time.Duration
	checks        uint16
	// unasked: a check was due when no producer was connected.
	unasked bool
	heap    *container.Heap[*transaction]
	place   int // in heap, plus 1
}

// Before implements container.HeapItem.
func (tx *transaction) Before(other *transaction) bool { return tx.due < other.due }

// Moved implements container.HeapItem.
func (tx *transaction) Moved(place int) { tx.place = place }

func (tx *transaction) unschedule() {
	if tx.place != 0 {
		tx.heap.Remove(tx.place - 1)
	}
}

func (tx *transaction) scheduleIn(heap *container.Heap[*transaction], due time.Duration) {
	tx.unschedule()
	tx.heap, tx.due = heap, due
	heap.Push(tx)
}

func millis[N uint32 | uint64](ms N) time.Duration { return time.Duration(ms) * time.Millisecond }

// startTimers makes tx pending. An inherited transaction is as old as the wall clock says, but its producers always get time for one check:
// the broker may have been down for longer than the timeout.
func (t *transactions) startTimers(tx *transaction, inherited bool) {
	s, now := &tx.schedule, t.d.now
	left := millis(s.TimeoutMs)
	if inherited {
		age := millis(min(t.d.wallMs-min(tx.preparedMs, t.d.wallMs), uint64(s.TimeoutMs)))
		left = max(left-age, min(left, millis(s.CheckAfterMs)+millis(s.CheckIntervalMs)))
	}
	tx.state, tx.deadline = txPending, now+left
	tx.scheduleIn(&t.timers, min(now+millis(s.CheckAfterMs), tx.deadline))
}

// runTimers sends the checks that are due, and gives up on transactions that are out of checks or time.
func (t *transactions) runTimers(now time.Duration) {
	for n := 0; n < txTimersPerTurn && len(t.timers) > 0 && t.timers[0].due <= now; n++ {
		tx := t.timers[0]
		switch _, live := t.liveTopic(&tx.txScope); {
		case !live:
			t.decide(tx, txRolledBack)
		case now >= tx.deadline || tx.checks >= tx.schedule.MaxChecks:
			tx.scheduleIn(&t.overdue, now)
		default:
			tx.scheduleIn(&t.timers, min(now+t.check(tx), tx.deadline))
		}
	}
}

// check asks a producer about tx and returns the time until the next check. Only a check that is sent counts. Successive checks of a
// transaction go to successive producers, so one that hangs cannot use them all up.
func (t *transactions) check(tx *transaction) time.Duration {
	d, producers := t.d, t.d.s.txProducers.byScope[tx.txScope]
	if tx.unasked = len(producers) == 0; tx.unasked {
		return millis(tx.schedule.TimeoutMs) // onListen brings it forward
	}
	first := int(be.Uint16(tx.id[len(tx.id)-2:])) + int(tx.checks)
	for i := range producers {
		c := producers[(first+i)%len(producers)]
		if c.Outstanding() > OutboundPause {
			continue
		}
		tx.checks++
		t.totals.Checks++
		m := protocol.TxCheck{
			TopicID: uint32(tx.topic), Partition: tx.partition, ID: tx.id, Checks: tx.checks, PreparedMs: tx.preparedMs,
			Group: []byte(tx.group), Batch: tx.batch(),
		}
		d.frame = m.AppendFrame(d.frame[:0])
		c.Push(d.frame)
		d.flushLater(c)
		return millis(tx.schedule.CheckIntervalMs)
	}
	return txCongestedPause
}

// hasten makes the timers of the matching transactions due.
func (t *transactions) hasten(matches func(*transaction) bool) {
	for _, tx := range slices.Clone(t.timers) {
		if matches(tx) {
			tx.scheduleIn(&t.timers, t.d.now)
		}
	}
}

// txProducers are the connections that answer checks. They change only during a pause.
type txProducers struct {
	byScope  map[txScope][]Client
	byClient map[uint64][]txScope
}

func newTxProducers() txProducers {
	return txProducers{make(map[txScope][]Client), make(map[uint64][]txScope)}
}

func (t *transactions) onListen(r *Request, m *protocol.TxListen) {
	topic, ok := t.topicFor(r, m.TopicID, m.Incarnation, 0)
	if !ok {
		return
	}
	p, scope, id := &t.d.s.txProducers, txScope{topic.ID, topic.Incarnation, string(m.Group)}, r.Client.ID()
	switch {
	case slices.Contains(p.byClient[id], scope):
	case len(p.byClient[id]) == maxTxListens:
		t.refuse(r, protocol.CodeTxLimit, fmt.Sprintf("a connection answers checks for at most %d topics and producer groups: open another one", maxTxListens))
		return
	default:
		p.byScope[scope], p.byClient[id] = append(p.byScope[scope], r.Client), append(p.byClient[id], scope)
		if len(p.byScope[scope]) == 1 {
			for _, d := range t.d.s.loops {
				d.txns.hasten(func(tx *transaction) bool { return tx.unasked && tx.txScope == scope })
			}
		}
	}
	t.d.answerOK(r.Client, r.Req, r.Op)
}

// AnswersChecks reports whether a connection has sent TX_LISTEN. Only the coordinator calls it, at any time.
func (s *Service) AnswersChecks(c Client) bool { return len(s.txProducers.byClient[c.ID()]) > 0 }

// ForgetProducer sends no more checks to a connection that has closed.
func (s *Service) ForgetProducer(c Client) {
	p := &s.txProducers
	for _, scope := range p.byClient[c.ID()] {
		p.byScope[scope] = slices.DeleteFunc(p.byScope[scope], func(other Client) bool { return other.ID() == c.ID() })
		if len(p.byScope[scope]) == 0 {
			delete(p.byScope, scope)
		}
	}
	delete(p.byClient, c.ID())
}

package ledger

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// status is the state of a message in the oracle.
type status uint8

const (
	sLeased status = iota
	sAcking
	sFailing
	sWaiting
	sDeferred
	sExhausted
	sParking
	sParked
	sDropping // exhausted, or removed by retention
	sDroppingParked
	sAcked
	sDropped
	sDeadLettered // dropped, with a dead letter
	numStatuses
)

// finished reports whether s is a final status.
func (s status) finished() bool { return s >= sAcked }

var statusNames = [...]string{"leased", "acking", "failing", "waiting", "deferred", "exhausted", "parking", "parked", "dropping", "dead-lettering", "acknowledged", "dropped", "dead-lettered"}

func (s status) String() string { return statusNames[s] }

// oracle is a naive cursor: a map with the status of every message.
type oracle struct {
	opts  *Options
	start Sequence
	last  Sequence
	next  Sequence
	msgs  map[Sequence]*oracleMsg
	done  Sequence // everything up to it is finished; floor resumes its scan here
	count [numStatuses]int
	owner Owner
	// pendingSeeks has the floors of the resets that are queued or proposed.
	pendingSeeks []Sequence
	// skipTo: the fresh messages below are being dropped.
	skipTo Sequence
}

type oracleMsg struct {
	status         status
	id, previousID DeliveryID // of the last delivery and the one before
	failures       int        // committed ones
	reason         Reason     // of the last one
	attempt        uint16     // of the last delivery
	until          time.Duration
	notBefore      time.Duration // waiting: no earlier than
	notAfter       time.Duration // waiting: due by then
	deadLetterEnd  Sequence
	deferred       bool // it was deferred at some time
	suspect        bool // its last delivery was that of a suspect
}

func newOracle(opts *Options) *oracle {
	return &oracle{opts: opts, next: 1, msgs: map[Sequence]*oracleMsg{}}
}

func (o *oracle) setStatus(m *oracleMsg, s status) {
	o.count[m.status]--
	m.status = s
	o.count[s]++
}

// add opens a fresh message.
func (o *oracle) add(seq Sequence, s status) *oracleMsg {
	m := &oracleMsg{status: s}
	o.msgs[seq] = m
	o.count[s]++
	o.next = max(o.next, seq+1)
	return m
}

func (o *oracle) floor() Sequence {
	for o.done+1 < o.next && o.msgs[o.done+1].status.finished() {
		o.done++
	}
	return o.done
}

// open returns the number of open messages.
func (o *oracle) open() (n int) {
	for s := status(0); !s.finished(); s++ {
		n += o.count[s]
	}
	return n
}

// activeCount returns the number of open messages that are not deferred.
func (o *oracle) activeCount() int { return o.open() - o.count[sDeferred] }

// suspectInFlight returns a suspect whose delivery has no committed outcome yet, or nil.
func (o *oracle) suspectInFlight() *oracleMsg {
	for _, m := range o.msgs {
		if m.suspect && (m.status == sLeased || m.status == sAcking || m.status == sFailing) {
			return m
		}
	}
	return nil
}

// sorted returns the sequences of the messages that ok holds for.
func (o *oracle) sorted(ok func(*oracleMsg) bool) []Sequence {
	var all []Sequence
	for seq, m := range o.msgs {
		if ok(m) {
			all = append(all, seq)
		}
	}
	slices.Sort(all)
	return all
}

// pick returns a random message in a state, nil if there is none.
func (o *oracle) pick(rnd *rand.Rand, s status) (Sequence, *oracleMsg) {
	if o.count[s] == 0 {
		return 0, nil
	}
	all := o.sorted(func(m *oracleMsg) bool { return m.status == s })
	seq := all[rnd.IntN(len(all))]
	return seq, o.msgs[seq]
}

// endLeases moves every leased message to status to.
func (o *oracle) endLeases(to status, now time.Duration) {
	for _, m := range o.msgs {
		if m.status == sLeased {
			o.setStatus(m, to)
			m.notBefore, m.notAfter = 0, now
		}
	}
}

// apply applies a committed item.
func (o *oracle) apply(it *Item, now time.Duration) {
	switch it.Kind {
	case KindFilter, KindPut, KindDelete, KindTrim, KindSchedule, KindFire, KindAdopt:
		panic("the oracle does not model " + it.Kind.String())
	case KindStart:
		*o = oracle{opts: o.opts, start: it.Floor, done: it.Floor, next: it.Floor + 1, last: max(o.last, it.Floor),
			msgs: map[Sequence]*oracleMsg{}, owner: o.owner, pendingSeeks: o.pendingSeeks}
		if len(o.pendingSeeks) > 0 {
			o.pendingSeeks = o.pendingSeeks[1:]
		}
	case KindAck, KindDrop:
		for i := range it.Len {
			first, n := it.Run(i)
			for s := first; s < first+Sequence(n); s++ {
				o.end(s, it.Kind)
			}
		}
		if o.skipTo <= o.next {
			o.skipTo = 0
		}
	case KindFail:
		for i := range it.Len {
			o.fail(it.Failure(i), now)
		}
	case KindExhausted:
		m := o.msgs[it.Seq]
		o.setStatus(m, sParked)
		m.deadLetterEnd = it.Letters
	case KindDeliver, KindForget, KindDefer:
	}
}

func (o *oracle) end(seq Sequence, kind Kind) {
	m := o.msgs[seq]
	if m == nil {
		m = o.add(seq, sDropping)
	}
	switch {
	case kind == KindAck:
		o.setStatus(m, sAcked)
	case m.status == sDroppingParked || m.status == sParked:
		o.setStatus(m, sDeadLettered)
	default:
		o.setStatus(m, sDropped)
	}
}

func (o *oracle) fail(f Failure, now time.Duration) {
	m := o.msgs[f.Sequence]
	m.failures++
	m.reason = f.Reason
	m.notBefore, m.notAfter = now, now+o.opts.MaxDelay+2*deadlineQuantum
	if f.DelayMs > 0 {
		m.notBefore = 0 // its delay began at the failure, before the record
	}
	if o.outOfAttempts(m) {
		o.setStatus(m, sExhausted)
		return
	}
	o.setStatus(m, sWaiting)
}

func (o *oracle) outOfAttempts(m *oracleMsg) bool {
	return m.failures > 0 && (m.reason == ReasonRejected || (o.opts.MaxAttempts > 0 && m.failures >= o.opts.MaxAttempts))
}

// crash discards all uncommitted state, as a restart does. next is the recovered cursor's first fresh sequence.
func (o *oracle) crash(next Sequence, now time.Duration) {
	o.pendingSeeks, o.skipTo, o.owner = nil, 0, Owner{}
	for _, seq := range slices.Sorted(maps.Keys(o.msgs)) {
		m := o.msgs[seq]
		if seq >= next { // its DELIVER was not committed, so it is fresh again
			o.count[m.status]--
			delete(o.msgs, seq)
			continue
		}
		switch {
		case m.status.finished():
		case m.status == sParked || m.status == sDroppingParked:
			o.setStatus(m, sParked)
		case o.outOfAttempts(m):
			o.setStatus(m, sExhausted)
		default:
			o.setStatus(m, sWaiting)
			m.notBefore, m.notAfter = 0, now+o.opts.MaxDelay+2*deadlineQuantum
		}
	}
	o.next = next
}

package delivery

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// A suspect (see package ledger) goes to a consumer that holds nothing else, which then gets nothing else until that
// lease has ended. Three rules keep this from holding up other messages:
//
//   - At most half of a shared group's members, rounded up, hold a suspect.
//   - After a turn at suspects a consumer rests from them for as long as the turn took, unless it has nothing else.
//   - One busy consumer at a time is drained, for a limited time. The limit doubles whenever it was too short, so that
//     suspects get their turn among long jobs too.

const (
	// firstDrain is the first limit on draining a consumer.
	firstDrain = time.Second
	// restPerDrain is how many times as long as a drain that failed the consumer then rests.
	restPerDrain = 4
	// maxSuspectTurn bounds the time in which a drained consumer starts further suspects. They share the drain's cost.
	maxSuspectTurn = 500 * time.Millisecond
)

// suspects schedules the suspects of a shared group, or those of the partitions of one owner. Its times are monotonic.
type suspects struct {
	// due reports whether readers has any, so that ordinary deliveries need no lock.
	due atomic.Bool

	// mu comes last in the lock order.
	mu      sync.Mutex
	readers []*reader
	// running counts the consumers that hold a suspect, out of members.
	running, members int
	// draining gets no other messages, so that it becomes idle. It is nil unless a suspect could start.
	draining     *consumer
	drainSince   time.Duration
	failedDrains int
}

// suspectTurn is a consumer's latest turn at suspects, guarded by suspects.mu.
type suspectTurn struct {
	since, until time.Duration // since includes the drain
	restUntil    time.Duration
}

// idle reports whether the consumer may get a suspect now. Any loop may call it.
func (con *consumer) idle() bool {
	return con.proxy || con.held.Load() <= 0 || mutant.Is("suspect-not-alone")
}

// isolated reports whether the consumer still holds a suspect. It needs con.mu.
func (con *consumer) isolated(now time.Duration) bool {
	if con.alone && con.idle() {
		con.suspects.finished(con, now)
	}
	return con.alone
}

// open reports whether a suspect may start. It needs s.mu.
func (s *suspects) open() bool {
	return len(s.readers) > 0 && (2*s.running < s.members || mutant.Is("suspects-first"))
}

// wanted reports whether an idle consumer would get a suspect, and returns the one that is being drained.
func (s *suspects) wanted() (open bool, draining *consumer) {
	if !s.due.Load() {
		return false, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open(), s.draining
}

// claim returns a reader of d whose suspect the consumer is to get, and then started or unclaim follows. Otherwise it
// returns why the consumer has to wait, or stopNone if it may get other messages. others says whether there may be any.
func (s *suspects) claim(d *Loop, con *consumer, others bool) (*reader, stop) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.open() {
		return nil, stopNone
	}
	rd, turn := s.readers[0], &con.suspectTurn
	able := con.idle() || rd.oversize.Load() && con.takesAnySize()
	rests := (con.hadSuspect || d.real < turn.restUntil) && !(able && d.real < turn.until)
	switch {
	case others && rests && !mutant.Is("suspects-first"):
		return nil, stopNone
	case able && rd.loop != d:
		con.nextLoop = rd.loop
		return nil, stopElsewhere
	case able:
		s.running++
		return rd, stopNone
	case others && s.drains(d, con):
		return nil, stopBusy
	}
	return nil, stopNone
}

// drains reports whether a busy consumer is the one to drain. It replaces one that holds more, and needs s.mu.
func (s *suspects) drains(d *Loop, con *consumer) bool {
	if s.draining == nil {
		s.draining, s.drainSince = con, d.real
		d.drains.add(s.drainDeadline(), s)
	} else if con.held.Load() < s.draining.held.Load() {
		s.draining = con
	}
	return s.draining == con
}

func (s *suspects) drainDeadline() time.Duration { return s.drainSince + firstDrain<<s.failedDrains }

// giveUp ends a drain that has reached its limit, and returns its consumer or nil.
func (s *suspects) giveUp(now time.Duration) *consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	con := s.draining
	if con == nil || now < s.drainDeadline() {
		return nil
	}
	con.suspectTurn.restUntil = now + restPerDrain*firstDrain<<s.failedDrains
	s.draining = nil
	s.failedDrains++
	return con
}

// unclaim ends a claim for which nothing was sent.
func (s *suspects) unclaim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
}

// started ends a claim for which the consumer got a message of rd. The other partitions' suspects come next.
func (s *suspects) started(con *consumer, rd *reader, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if turn := &con.suspectTurn; s.draining == con {
		turn.since, turn.until = s.drainSince, now+min(now-s.drainSince, maxSuspectTurn)
	} else if now >= turn.until {
		turn.since = now
	}
	if con.hadSuspect = true; !con.alone { // it is a proxy, or the message was merely large
		s.running--
	}
	if s.draining == con || !s.open() {
		s.draining = nil
	}
	if s.readers[0] == rd {
		s.readers = append(s.readers[1:], rd)
	}
}

// resumed isolates a consumer that has kept a suspect through a change of leader. The caller holds no lock.
func (s *suspects) resumed(con *consumer, now time.Duration) {
	con.mu.Lock()
	defer con.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !con.alone {
		s.running++
	}
	con.alone, con.hadSuspect, con.suspectTurn.since = true, true, now
	if !s.open() {
		s.draining = nil // its CREDIT SET, which follows, rouses that member
	}
}

// finished ends a consumer's isolation.
func (s *suspects) finished(con *consumer, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	con.alone, con.suspectTurn.restUntil = false, now+(now-con.suspectTurn.since)
}

// spare ends the draining of a consumer that takes no more messages.
func (s *suspects) spare(con *consumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining == con {
		s.draining = nil
	}
}

// leave removes a member of a shared group, during a pause.
func (s *suspects) leave(con *consumer) {
	if s.members--; con.alone {
		s.finished(con, 0)
	}
	if s.draining == con || !s.open() {
		s.draining = nil
	}
}

// suspectDue reports whether the reader has a suspect to deliver.
func (rd *reader) suspectDue() bool {
	return rd.cur.SuspectDue(rd.loop.now) && !rd.group.paused && !rd.draining
}

// list records whether a reader has a suspect ready, and reports whether that is news. It needs the reader's loop or a
// pause.
func (s *suspects) list(rd *reader, ready bool) bool {
	if ready {
		rd.oversize.Store(ledger.WaitlistOf(rd.cur).NextIsSetAside())
	}
	if rd.suspected == ready {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if rd.suspected = ready; ready {
		s.readers = append(s.readers, rd)
	} else if s.readers = slices.DeleteFunc(s.readers, func(o *reader) bool { return o == rd }); len(s.readers) == 0 {
		if s.draining = nil; !rd.suspectDue() {
			s.failedDrains = 0
		}
	}
	s.due.Store(len(s.readers) > 0)
	return true
}

// countEnded subtracts the leases that have ended from their holders, and queues those that waited to become idle.
// The caller holds no consumer's lock.
func (d *Loop) countEnded() {
	for _, ended := range d.ledger.book.TakeEnded() {
		g := d.s.groups[ended.Group]
		if g == nil {
			continue
		}
		con := g.members[ended.Member]
		if con == nil || con.held.Add(-ended.Count) > 0 {
			continue
		}
		con.mu.Lock()
		freed := con.alone && !con.isolated(d.real)
		if freed || con.suspects.due.Load() {
			d.enqueue(con)
		}
		queued := con.queued
		con.mu.Unlock()
		if freed && !queued && con.pool != nil {
			d.rouse(con.pool) // another member may take its place
		}
	}
}

// endDrains resumes the consumers that did not become idle in time.
func (d *Loop) endDrains() {
	for s, ok := d.drains.due(d.real); ok; s, ok = d.drains.due(d.real) {
		if con := s.giveUp(d.real); con != nil {
			con.mu.Lock()
			d.enqueue(con)
			con.mu.Unlock()
		}
	}
}

// othersReady reports whether messages other than suspects may be waiting for the consumer.
func (con *consumer) othersReady() bool {
	if con.pool != nil {
		return con.pool.hasReady(con)
	}
	return con.ready.n > 0 || len(con.short) > 0 && con.short[0].need <= con.credit.windowBytes
}

// fillSuspects sends the consumer a suspect if it is time for one. It returns stopNone if other messages may follow,
// and stopBusy if the consumer is being drained.
func (d *Loop) fillSuspects(con *consumer, p *pull, budget *int) stop {
	for !con.isolated(d.real) {
		if d.full(con) {
			return stopPaused
		}
		rd, why := con.suspects.claim(d, con, con.othersReady())
		if rd == nil {
			return why
		}
		switch why = d.sendSuspect(con, rd, p, budget); {
		case why == stopShort && con.pool == nil && uint64(d.one.Size) > con.credit.windowBytes:
			con.suspects.list(rd, false) // until the window is wider
			con.unready(rd)
			con.tooShort(rd, uint64(d.one.Size))
		case why == stopShort:
			return stopCredit
		case why == stopCredit || why == stopLimit || why == stopTurn:
			return why
		case why == stopReading && con.pool != nil:
			d.tellFault(con, rd)
		case why == stopReading && !rd.listed && rd.short == 0:
			con.await(rd, rd.fault == "")
		}
	}
	return stopEmpty
}

// sendSuspect sends at most one suspect of a reader that the consumer has claimed.
func (d *Loop) sendSuspect(con *consumer, rd *reader, p *pull, budget *int) stop {
	if con.pool != nil {
		rd.selectMember(con)
	}
	before, owner := con.credit.count, rd.cur.Owner()
	rd.cur.SelectForSuspects(owner)
	why := d.sendFrom(con, rd, p, 1, budget)
	rd.cur.Select(owner)
	if con.credit.count < before {
		con.suspects.started(con, rd, d.real)
	} else {
		con.suspects.unclaim()
	}
	con.suspects.list(rd, why != stopEmpty && why != stopReading && rd.suspectDue())
	return why
}

// setAside has the next message of a shared group, which is d.one and too large for the member's credit, wait like a
// suspect if it needs an idle member. It reports whether it did, so that the messages after it can go on.
func (d *Loop) setAside(con *consumer, rd *reader) bool {
	if con.idle() || con.credit.bytes == 0 || con.pool.fits(uint64(d.one.Size)) {
		return false
	}
	return rd.cur.SetAside(rd.shortSeq, ledger.DeliveryID(d.ids.take(1)), d.now)
}

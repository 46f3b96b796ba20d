package delivery

import (
	"math"
	"sync"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// pool matches the partitions of a shared group with its members. It keeps nothing per pair of them.
//
// A member is served like any consumer, but takes its readers from the pool. If none is ready it waits in line. Whenever a reader is ready and
// a member waits, some member is queued with a loop: Loop.wake queues one, and every member that was served queues the next (Loop.rouse).
type pool struct {
	// suspects.members counts the open subscriptions. It changes only during a pause.
	suspects suspects

	// mu follows consumer.mu in the lock order.
	mu sync.Mutex
	// ready has, by journal, the readers that may have something to deliver. Only that journal's loop changes a list.
	ready []readyList
	// first and last are the ends of the line.
	first, last *consumer
	// widest is the largest byte window that a member has had since the pool was last empty.
	widest uint64
}

// seat is a member's place in a pool, guarded by pool.mu.
type seat struct {
	waiting       bool
	ahead, behind *consumer
	// journal is where the member looks for messages first. It rotates, so that one loop's backlog does not starve the others.
	journal int
}

func (p *pool) joinLine(con *consumer) {
	con.seat.waiting, con.seat.ahead = true, p.last
	if p.last == nil {
		p.first = con
	} else {
		p.last.seat.behind = con
	}
	p.last = con
}

func (p *pool) leaveLine(con *consumer) {
	s := &con.seat
	if !s.waiting {
		return
	}
	if s.ahead == nil {
		p.first = s.behind
	} else {
		s.ahead.seat.behind = s.behind
	}
	if s.behind == nil {
		p.last = s.ahead
	} else {
		s.behind.seat.ahead = s.ahead
	}
	*s = seat{journal: s.journal}
}

// source returns the next journal in the member's rotation that has a ready reader.
func (p *pool) source(con *consumer) (journal int, ok bool) {
	for i := range p.ready {
		if journal = (con.seat.journal + i) % len(p.ready); p.ready[journal].n > 0 {
			return journal, true
		}
	}
	return 0, false
}

// loopFor returns the loop that has messages for a member, or d if none does.
func (p *pool) loopFor(d *Loop, con *consumer) *Loop {
	p.mu.Lock()
	defer p.mu.Unlock()
	if journal, ok := p.source(con); ok {
		return d.s.loops[journal]
	}
	return d
}

// hasReady takes a member out of the line, and reports whether a reader is ready.
func (p *pool) hasReady(con *consumer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leaveLine(con)
	_, ok := p.source(con)
	return ok
}

// wait puts a member that is being drained in line, so that it is roused if the drain is called off.
func (p *pool) wait(con *consumer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.joinLine(con)
}

// widen notes a member's byte window.
func (p *pool) widen(window uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.widest = max(p.widest, window)
}

// fits reports whether a message may fit some member's byte window.
func (p *pool) fits(size uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return size <= p.widest
}

// take returns a ready reader of d for a member, and putBack follows. Otherwise it returns the reason why there is
// none. With stopEmpty the member is in line.
func (p *pool) take(d *Loop, con *consumer) (*reader, stop) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leaveLine(con)
	switch journal, ok := p.source(con); {
	case !ok:
		p.joinLine(con)
		return nil, stopEmpty
	case journal != d.journal:
		con.seat.journal = journal
		return nil, stopElsewhere
	default:
		return p.ready[journal].pop(), stopNone
	}
}

// putBack ends a take, after which sendFrom has stopped for the reason why. It reports whether the member has to wait behind others, and if so puts
// it in line. A message that the member had too little credit for stays first; otherwise smaller ones could pass it forever.
func (p *pool) putBack(con *consumer, rd *reader, why stop, sent bool) (yields bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	journal := rd.loop.journal
	if why == stopShort {
		p.ready[journal].pushFirst(rd)
		return false
	}
	if why != stopEmpty && why != stopReading {
		p.ready[journal].push(rd)
	}
	con.seat.journal = journal + 1
	if yields = sent && p.first != nil && con.credit.count > 0; yields {
		p.joinLine(con)
	}
	return yields
}

// add lists a reader as ready, and reports whether it was not.
func (p *pool) add(rd *reader) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if rd.listed {
		return false
	}
	p.ready[rd.loop.journal].push(rd)
	return true
}

// next takes the first member out of the line for which there may be a message.
func (p *pool) next() *consumer {
	p.mu.Lock()
	defer p.mu.Unlock()
	open, draining := p.suspects.wanted()
	for con := p.first; con != nil && open; con = con.seat.behind {
		if con.idle() {
			p.leaveLine(con)
			return con
		}
	}
	con := p.first
	if con != nil && con == draining {
		con = con.seat.behind
	}
	if con == nil {
		return nil
	}
	if _, ok := p.source(con); !ok {
		return nil
	}
	p.leaveLine(con)
	return con
}

// rouse queues the longest-waiting member that can take a message, if there may be one. The caller holds no consumer's lock. A member that is
// passed over is queued again by its next CREDIT or PULL, or when its connection drains.
func (d *Loop) rouse(p *pool) {
	for con := p.next(); con != nil; con = p.next() {
		con.mu.Lock()
		able := con.wants() && con.credit.count > 0
		if able {
			d.enqueue(con)
		}
		con.mu.Unlock()
		if able {
			return
		}
	}
}

// fillShared is fill for a member of a shared group. The member gets one share at a time while others wait.
func (d *Loop) fillShared(con *consumer, p *pull, budget *int) stop {
	for {
		if d.full(con) {
			return stopPaused
		}
		if con.credit.count > 0 && (con.alone || con.suspects.due.Load()) {
			if why := d.fillSuspects(con, p, budget); why == stopBusy {
				con.pool.wait(con)
				return stopEmpty
			} else if why != stopNone {
				return why
			}
		}
		before := con.credit.count
		if before == 0 {
			return stopCredit
		}
		rd, why := con.pool.take(d, con)
		if rd == nil {
			return why
		}
		rd.selectMember(con)
		if why = d.sendFrom(con, rd, p, math.MaxUint32, budget); why == stopReading {
			d.tellFault(con, rd)
		} else if why == stopShort && d.setAside(con, rd) {
			why = stopNone
		}
		con.suspects.list(rd, rd.suspectDue())
		sent := con.credit.count < before
		switch yields := con.pool.putBack(con, rd, why, sent); {
		case why == stopLimit:
			return stopLimit
		case why == stopShort:
			return stopCredit
		case yields:
			return stopEmpty
		case why == stopTurn || sent && con.credit.count > 0 && d.turn.Len() > 0:
			return stopTurn
		}
	}
}

// tellFault tells one streaming member of a shared group, once per fault, why a partition cannot be read.
func (d *Loop) tellFault(con *consumer, rd *reader) {
	if rd.fault != "" && !rd.told && con.sub.Stream {
		rd.told = true
		d.pushErr(con, protocol.CodeInternal, rd.fault)
	}
}

// share returns how many messages a member may take from a partition in a row. In a shared group the backlog is divided among the members,
// so that a burst is spread even if one of them has credit for all of it.
func (rd *reader) share() uint32 {
	p := rd.group.pool
	if p == nil {
		return math.MaxUint32
	}
	backlog := uint64(max(rd.cur.Last(), rd.cur.Next()) - rd.cur.Next())
	if rd.cur.Behind() > 0 { // keys are scarce: what there is to divide is one message of each
		backlog = uint64(rd.cur.InFlight())
	}
	if rd.group.opts.ByKey {
		backlog += uint64(rd.cur.Waiting())
	}
	return uint32(min(backlog/uint64(p.suspects.members)+1, math.MaxUint32))
}

// selectMember has the cursor of a shared group act for a member.
func (rd *reader) selectMember(con *consumer) {
	rd.epoch = con.sharedEpoch()
	rd.cur.Select(ledger.Owner{Member: con.sub.Member, Epoch: rd.epoch})
}

// serves reports whether a consumer may settle messages of the partition. If so, the cursor acts for it.
func (rd *reader) serves(con *consumer) bool {
	if con.pool == nil {
		return rd.con == con
	}
	rd.selectMember(con)
	return true
}

// sharedEpoch is the ownership epoch of all deliveries to a member of a shared group.
func (con *consumer) sharedEpoch() uint64 { return uint64(con.sub.MembershipEpoch) }

// takesAnySize reports whether the next message may exceed the window, which spares a shared group partitions that only some members can read.
func (con *consumer) takesAnySize() bool {
	return con.pool != nil && con.credit.count == con.credit.windowCount
}

// joinPool adds a member. Its window stays empty until CREDIT SET, so that no message can overtake the response to its SUB.
func (s *Service) joinPool(con *consumer) {
	g := con.group
	con.pool, con.credit, g.owners[con.sharedEpoch()] = g.pool, credit{}, con
	con.suspects = &g.pool.suspects
	if con.suspects.members++; con.suspects.members == 1 {
		g.pool.widest = 0
		for rd := range g.readers() {
			rd.loop.wake(rd)
		}
	}
}

// leavePool removes a member and ends its leases: as failed attempts unless graceful.
func (s *Service) leavePool(con *consumer, graceful bool) {
	g := con.group
	g.pool.leaveLine(con)
	con.suspects.leave(con)
	delete(g.owners, con.sharedEpoch())
	for rd := range g.readers() {
		if con.suspects.members == 0 {
			rd.dropCold()
		}
		if rd.cur.InFlight() == 0 {
			continue
		}
		rd.selectMember(con)
		if mutant.Is("shared-leases-released") {
			for member := range rd.cur.Holders() {
				rd.cur.Select(ledger.Owner{Member: member, Epoch: rd.epoch})
			}
			graceful = true
		}
		if graceful || s.excuses(rd) {
			rd.cur.Return()
			rd.loop.wake(rd)
		} else {
			rd.cur.Lost(rd.loop.now)
		}
	}
	s.loops[0].rouse(g.pool) // another member may take its place at the suspects
}

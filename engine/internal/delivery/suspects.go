package delivery

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// A suspect (see package ledger) goes to a consumer that holds nothing else, which then gets nothing else until that
// lease has ended. The owner of a partition is drained for it. In a shared group every idle member takes one; if none
// is idle, one member at a time is drained while the others go on with the backlog.

// idle reports whether the consumer may get a suspect now. Any loop may call it.
func (con *consumer) idle() bool {
	return con.proxy || con.held.Load() <= 0 || mutant.Is("suspect-not-alone")
}

// isolated reports whether the consumer gets nothing until its leases have ended. It needs con.mu.
func (con *consumer) isolated() bool {
	con.alone = con.alone && !con.idle()
	return con.alone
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
		if con.alone || con.pool != nil && con.pool.hasSuspects() {
			d.enqueue(con)
		}
		con.mu.Unlock()
	}
}

// suspects is a pool's record of the suspects that are due. It is guarded by pool.mu.
type suspects struct {
	readers []*reader
	// draining gets no other messages, so that it becomes idle. It is nil if readers is empty.
	draining *consumer
}

// drains reports whether a busy member is the one to drain. It replaces one that holds more.
func (s *suspects) drains(con *consumer) bool {
	if s.draining == nil || con.held.Load() < s.draining.held.Load() {
		s.draining = con
	}
	return s.draining == con
}

// spare ends the draining of a member.
func (s *suspects) spare(con *consumer) {
	if s.draining == con {
		s.draining = nil
	}
}

func (p *pool) hasSuspects() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.suspects.readers) > 0
}

// spare has another member drained in place of one that takes no more messages.
func (p *pool) spare(con *consumer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspects.spare(con)
}

// suspectDue reports whether a reader of a shared group has a suspect to deliver.
func (rd *reader) suspectDue() bool { return rd.cur.SuspectDue(rd.loop.now) && !rd.group.paused }

// listSuspect records whether a reader has a suspect due, and reports whether that is news. Only the reader's loop
// calls it.
func (p *pool) listSuspect(rd *reader, due bool) bool {
	if rd.suspected == due {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.suspects
	if rd.suspected = due; due {
		s.readers = append(s.readers, rd)
	} else if s.readers = slices.DeleteFunc(s.readers, func(o *reader) bool { return o == rd }); len(s.readers) == 0 {
		s.draining = nil
	}
	return true
}

// sendSuspect sends one suspect to an idle member of a shared group.
func (d *Loop) sendSuspect(con *consumer, rd *reader, p *pull, budget *int) stop {
	before := con.credit.count
	rd.epoch = con.sharedEpoch()
	rd.cur.SelectForSuspects(ledger.Owner{Member: con.sub.Member, Epoch: rd.epoch})
	why := d.sendFrom(con, rd, p, budget)
	rd.selectMember(con)
	con.pool.listSuspect(rd, why != stopEmpty && why != stopReading && rd.suspectDue())
	if con.credit.count < before {
		con.pool.spare(con)
	}
	return why
}

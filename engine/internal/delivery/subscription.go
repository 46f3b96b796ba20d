package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/protocol"
)

// Subscription is one SUB of one connection. After OpenSub its exported fields change only during a pause.
type Subscription struct {
	Client Client
	// ID is the wire's subscription_id, which belongs to the connection.
	ID, Group, Topic uint16
	Member           uint64
	// Stream: messages are sent whenever there is credit, without PULL. Batches: as MSG_BATCH. Plain: but never compressed.
	Stream, Batches, Plain bool
	// Refs: a backlog may be referred to a follower.
	Refs bool
	// RefsSkipRedriven: the consumer leaves redriven messages of such a backlog to the leader.
	RefsSkipRedriven bool
	// Leases, Proxy, Hosted and Resume are the SUB flags of those names.
	Leases, Proxy, Hosted, Resume bool
	// WindowCount and WindowBytes are the initial credit window.
	WindowCount uint32
	WindowBytes uint64
	// MembershipEpoch and AssignmentEpoch are those of the member's last join and last confirmed assignment. Older ones are stale (0x0020).
	MembershipEpoch, AssignmentEpoch uint32
	// Ended is 0 while the subscription lives; afterwards it and EndedText are the response to every request.
	Ended     protocol.ErrorCode
	EndedText string

	lastOp   atomic.Int64
	consumer *consumer
}

// Touch records a sign of life of the member. Any goroutine may call it, and LastOp.
func (sub *Subscription) Touch(now time.Duration) {
	if now > sub.LastOp() {
		sub.lastOp.Store(int64(now))
	}
}

// LastOp returns when the client last sent a request for the subscription.
func (sub *Subscription) LastOp() time.Duration { return time.Duration(sub.lastOp.Load()) }

// subscription returns the subscription that a request names, or nil.
func (s *Service) subscription(c Client, id uint16) *Subscription {
	if subs := s.clients[c.ID()]; id > 0 && int(id) <= len(subs) {
		return subs[id-1]
	}
	return nil
}

// ForgetSub frees the id of a closed subscription.
func (s *Service) ForgetSub(sub *Subscription) {
	if s.subscription(sub.Client, sub.ID) == sub {
		s.clients[sub.Client.ID()][sub.ID-1] = nil
	}
}

// ForgetClient forgets the subscription ids of a connection that is gone.
func (s *Service) ForgetClient(c Client) { delete(s.clients, c.ID()) }

// OpenSub starts a subscription, which owns no partition yet.
func (s *Service) OpenSub(sub *Subscription) {
	subs := s.clients[sub.Client.ID()]
	subs = append(subs, make([]*Subscription, max(int(sub.ID)-len(subs), 0))...)
	subs[sub.ID-1], s.clients[sub.Client.ID()] = sub, subs
	g := s.groups[sub.Group]
	sub.consumer = &consumer{sub: sub, group: g, credit: newCredit(sub.WindowCount, sub.WindowBytes), windows: 1}
	sub.consumer.suspects = &suspects{members: 1}
	if g == nil {
		return
	}
	g.members[sub.Member], sub.consumer.proxy = sub.consumer, sub.Proxy
	if !sub.Resume {
		g.absent.arrived(sub.Member)
	}
	if sub.consumer.set = g.set(sub.Member); g.pool != nil {
		s.joinPool(sub.consumer)
	}
}

// CloseSub ends a subscription. Waiting PULLs get sub.Ended, and what is in flight returns: as a failed attempt unless graceful.
func (s *Service) CloseSub(sub *Subscription, graceful bool) {
	con := sub.consumer
	if con == nil || con.sub == nil {
		return
	}
	for p := con.pulls[0]; p != nil; p = con.pulls[0] {
		s.Home(sub.Client).finish(p, sub.Ended, sub.EndedText)
	}
	for len(con.readers) > 0 {
		rd := con.readers[len(con.readers)-1]
		rd.loop.detach(rd, graceful)
	}
	if con.pool != nil {
		s.leavePool(con, graceful || sub.Hosted)
	}
	con.sub = nil
	for _, d := range s.loops {
		d.countEnded() // now, so that these do not count for the member's next subscription
	}
	if g := con.group; g != nil && g.members[sub.Member] == con {
		delete(g.members, sub.Member)
	}
}

// Own lets sub receive a partition under an ownership epoch.
func (s *Service) Own(sub *Subscription, partition uint16, ownershipEpoch uint64) {
	con := sub.consumer
	if con == nil || con.sub == nil || con.set == nil || int(partition) >= len(con.set.readers) {
		return
	}
	rd := con.set.readers[partition]
	if rd.con != nil {
		rd.loop.detach(rd, true)
	}
	rd.con, rd.epoch, rd.draining = con, ownershipEpoch, false
	rd.at = len(con.readers)
	con.readers = append(con.readers, rd)
	if rd.fault != "" {
		con.faults++
	}
	rd.group.owners[ownershipEpoch] = con
	rd.cur.Own(ledger.Owner{Member: sub.Member, Epoch: ownershipEpoch})
	ledger.WaitlistOf(rd.cur).Resequence(rd.loop.now)
	rd.loop.wake(rd)
}

// Drain stops new deliveries of a partition that is being revoked; what is in flight may still be acknowledged.
func (s *Service) Drain(group uint16, member uint64, partition uint16, ownershipEpoch uint64) {
	if rd := s.groups.reader(group, member, partition); rd != nil && rd.con != nil && rd.epoch == ownershipEpoch {
		rd.draining = true
		rd.cur.Drain(rd.loop.now + rd.group.handover + s.cfg.DrainTime)
		rd.con.unready(rd)
		rd.con.suspects.list(rd, false)
		rd.loop.enqueue(rd.con) // the others may have waited for it
	}
}

// Disown ends an ownership. What is in flight returns: as a failed attempt unless graceful.
func (s *Service) Disown(group uint16, member uint64, partition uint16, ownershipEpoch uint64, graceful bool) {
	if rd := s.groups.reader(group, member, partition); rd != nil && rd.con != nil && rd.epoch == ownershipEpoch {
		rd.loop.detach(rd, graceful)
	}
}

// detach takes a partition from its owner. A member of a broadcast group that has lost its connection has not failed at
// what it had in flight: with one attempt for each message it would lose that, although it may come back.
func (d *Loop) detach(rd *reader, graceful bool) {
	con := rd.con
	if con == nil {
		return
	}
	if graceful || con.sub.Hosted || rd.group.broadcast || d.s.excuses(rd) {
		rd.cur.Return()
	} else {
		rd.cur.Lost(d.now)
	}
	rd.cur.Disown(rd.epoch)
	last := con.readers[len(con.readers)-1]
	con.readers[rd.at], last.at = last, rd.at
	con.readers[len(con.readers)-1] = nil
	con.readers = con.readers[:len(con.readers)-1]
	con.unready(rd)
	con.suspects.list(rd, false)
	d.enqueue(con)
	if rd.fault != "" {
		con.faults--
	}
	if rd.group.owners[rd.epoch] == con { // the partitions of a member of a broadcast group have one epoch
		delete(rd.group.owners, rd.epoch)
	}
	rd.con, rd.draining, rd.reported, rd.told, rd.sample = nil, false, 0, false, sample{}
	rd.dropCold()
}

// excuses reports whether a lost connection costs a reader's messages no attempt. A broker that stops, has no quorum or
// has just been paused is the likely cause, and a cursor that is being moved records nothing.
func (s *Service) excuses(rd *reader) bool {
	return s.stopping.Load() || s.cfg.Replica.handsOver() || s.cfg.Clock.stoodStill() || !rd.cur.Recorded()
}

// wake notes that a partition may have something to deliver.
func (d *Loop) wake(rd *reader) {
	if p := rd.group.pool; p != nil {
		if news := p.suspects.list(rd, rd.suspectDue()); p.add(rd) || news {
			d.rouse(p)
		}
	}
	if rd.con == nil || rd.draining {
		return
	}
	rd.con.mu.Lock()
	defer rd.con.mu.Unlock()
	rd.con.makeReady(rd)
	rd.con.suspects.list(rd, rd.suspectDue())
	d.enqueue(rd.con)
}

// enqueue queues a consumer, if something may be sent to it, with the loop that has to serve it next. It needs con.mu or a pause.
func (d *Loop) enqueue(con *consumer) {
	if con.queued || !con.wants() {
		return
	}
	to := d
	switch next := con.nextReader(); {
	case con.nextLoop != nil:
		to, con.nextLoop = con.nextLoop, nil
	case con.pool != nil:
		to = con.pool.loopFor(d, con)
	case next == nil || next.loop == d:
	case next.listed && con.credit.count == 0 && con.pulls[0] == nil:
		return // not worth waking a thread: CREDIT queues it again
	default:
		to = next.loop
	}
	if con.queued = true; to == d {
		d.turn.Push(con)
	} else {
		to.inbox.Push(event{kind: evServe, con: con})
	}
}

// writable resumes the consumers of a connection that has drained.
func (d *Loop) writable(client Client) {
	d.eachConsumer(client, func(con *consumer) {
		con.paused = false
		d.enqueue(con)
	})
}

// interrupt ends a client's waiting PULLs.
func (d *Loop) interrupt(client Client) {
	d.eachConsumer(client, d.hurry)
}

// hurry has the waiting PULLs answered with what there is. That is sent in tick, as usual.
func (d *Loop) hurry(con *consumer) {
	for _, p := range con.pulls {
		if p != nil {
			p.hurried = true
			con.paused = false
		}
	}
	d.enqueue(con)
}

// eachConsumer calls do with each consumer of a connection, locked.
func (d *Loop) eachConsumer(client Client, do func(*consumer)) {
	for _, sub := range d.s.clients[client.ID()] {
		if sub != nil && sub.consumer.sub != nil {
			sub.consumer.mu.Lock()
			do(sub.consumer)
			sub.consumer.mu.Unlock()
		}
	}
}

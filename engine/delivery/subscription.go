package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// Subscription is one SUB of one connection. After OpenSub its exported fields change only during a pause.
type Subscription struct {
	Client port.Client
	// ID is the subscription_id of the protocol, which is unique only within the connection. Group and Topic are ids
	// too.
	ID, Group, Topic uint16
	Member           uint64
	// With PushesWithoutPull, messages are sent whenever there is credit, and the consumer is called "streaming". With
	// AcceptsBatches, they are sent in MSG_BATCH frames. With UncompressedOnly, those batches are never compressed.
	PushesWithoutPull, AcceptsBatches, UncompressedOnly bool
	// AcceptsReferrals says that the leader may ask the client to fetch a backlog from a follower; see refer.go.
	AcceptsReferrals bool
	// ReferralsSkipRedriven says that the client does not take redriven messages from a follower during a referral, and
	// lets the leader send them.
	ReferralsSkipRedriven bool
	// These are flags of the SUB request. WantsLeaseFrames asks for LEASE frames. IsProxy says that the member passes
	// messages on to workers that fail independently, so it may get a suspect message along with others.
	// HostedByGateway says that a gateway holds the membership. ResumesLeases says that the member has leases from an
	// earlier leader.
	WantsLeaseFrames, IsProxy, HostedByGateway, ResumesLeases bool
	// MaySkipHeartbeats says that the member may send no heartbeats while it runs a job; see protocol.SubFlagSilent.
	MaySkipHeartbeats bool
	// WindowMessages and WindowBytes are the initial credit window.
	WindowMessages uint32
	WindowBytes    uint64
	// MembershipEpoch and AssignmentEpoch are those of the member's last join and last confirmed assignment. Requests
	// with older ones get CodeStaleGeneration.
	MembershipEpoch, AssignmentEpoch uint32
	// EndedCode is 0 while the subscription is open. Afterwards, every request for it fails with EndedCode and
	// EndedText.
	EndedCode protocol.ErrorCode
	EndedText string

	lastRequestAt atomic.Int64
	extraSilence  time.Duration
	consumer      *consumer
}

// RecordActivity records that the member was alive at the time now. Any goroutine may call RecordActivity and
// LastActiveAt.
func (sub *Subscription) RecordActivity(now time.Duration) {
	if now > sub.LastActiveAt() {
		sub.lastRequestAt.Store(int64(now))
	}
}

// LastActiveAt returns when the client last sent a request for the subscription.
func (sub *Subscription) LastActiveAt() time.Duration { return time.Duration(sub.lastRequestAt.Load()) }

// subscription returns the subscription that a request names, or nil.
func (s *Service) subscription(c port.Client, id uint16) *Subscription {
	if subs := s.subscriptionsByClient[c.ID()]; id > 0 && int(id) <= len(subs) {
		return subs[id-1]
	}
	return nil
}

// ForgetSub frees the id of a closed subscription.
func (s *Service) ForgetSub(sub *Subscription) {
	if s.subscription(sub.Client, sub.ID) == sub {
		s.subscriptionsByClient[sub.Client.ID()][sub.ID-1] = nil
	}
}

// ForgetClient forgets the subscription ids of a connection that is gone.
func (s *Service) ForgetClient(c port.Client) { delete(s.subscriptionsByClient, c.ID()) }

// OpenSub starts a subscription, which owns no partition yet.
func (s *Service) OpenSub(sub *Subscription) {
	subs := s.subscriptionsByClient[sub.Client.ID()]
	subs = append(subs, make([]*Subscription, max(int(sub.ID)-len(subs), 0))...)
	subs[sub.ID-1], s.subscriptionsByClient[sub.Client.ID()] = sub, subs
	g := s.groups[sub.Group]
	sub.consumer = &consumer{sub: sub, topic: sub.Topic, group: g,
		credit: newCredit(sub.WindowMessages, sub.WindowBytes), maxWindowsAheadOfStarved: 1}
	sub.consumer.suspectScheduler = &suspectScheduler{memberCount: 1}
	sub.consumer.letterGrants = letterGrantsOf(sub.Client, s.cfg.Topics, sub.Topic)
	if g == nil {
		return
	}
	g.members[sub.Member], sub.consumer.isProxy = sub.consumer, sub.IsProxy
	if sub.HostedByGateway {
		s.mayHaveLeasesToSave.Store(true)
	}
	if !sub.ResumesLeases {
		g.disconnectedMembers.finishResuming(sub.Member)
	}
	sub.consumer.readerSet = g.readerSetOf(sub.Member)
	if g.workQueue != nil {
		sub.extendSilenceLimit(g)
		s.joinWorkQueue(sub.consumer)
	}
}

// CloseSub ends a subscription. Its waiting PULLs fail with sub.EndedCode, and its messages in flight become available
// again. Unless graceful is set, those messages count as failed attempts, with the exceptions that detachOwner
// describes.
func (s *Service) CloseSub(sub *Subscription, graceful bool) {
	con := sub.consumer
	if con == nil || con.sub == nil {
		return
	}
	for p := con.waitingPulls[0]; p != nil; p = con.waitingPulls[0] {
		s.HomeLoopOf(sub.Client).finishPull(p, sub.EndedCode, sub.EndedText)
	}
	for len(con.readers) > 0 {
		rd := con.readers[len(con.readers)-1]
		rd.loop.detachOwner(rd, graceful)
	}
	if con.workQueue != nil {
		s.leaveWorkQueue(con, graceful || sub.HostedByGateway)
	}
	con.sub = nil
	con.endAckWaits(s.loops[0], 0) // the response to LEAVE follows theirs
	for _, d := range s.loops {
		// Count the ended leases now. Later they would be subtracted from the member's next subscription.
		d.subtractEndedLeases()
	}
	if g := con.group; g != nil && g.members[sub.Member] == con {
		delete(g.members, sub.Member)
	}
}

// AssignPartition makes sub the owner of a partition, under the given ownership epoch, and starts its deliveries.
func (s *Service) AssignPartition(sub *Subscription, partition uint16, ownershipEpoch uint64) {
	con := sub.consumer
	if con == nil || con.sub == nil || con.readerSet == nil || int(partition) >= len(con.readerSet.readers) {
		return
	}
	rd := con.readerSet.readers[partition]
	if rd.owner != nil {
		rd.loop.detachOwner(rd, true)
	}
	rd.owner, rd.ownershipEpoch, rd.beingRevoked = con, ownershipEpoch, false
	rd.indexInConsumerReaders = int32(len(con.readers))
	con.readers = append(con.readers, rd)
	if rd.readFaultText != "" {
		con.faultyReaderCount++
	}
	rd.group.ownersByEpoch[ownershipEpoch] = con
	rd.cur.Own(ledger.Owner{Member: sub.Member, Epoch: ownershipEpoch})
	rd.offerHiddenLetters()
	ledger.WaitlistOf(rd.cur).Resequence(rd.loop.leaseNow)
	rd.loop.wakeReader(rd)
}

// BeginRevocation stops new deliveries of a partition that is being revoked; what is in flight may still be
// acknowledged.
func (s *Service) BeginRevocation(group uint16, member uint64, partition uint16, ownershipEpoch uint64) {
	if rd := s.groups.reader(group, member, partition); rd != nil && rd.owner != nil &&
		rd.ownershipEpoch == ownershipEpoch {
		rd.beingRevoked = true
		rd.cur.Drain(rd.loop.leaseNow + rd.group.handoverTimeout + s.cfg.RevocationGraceTime)
		rd.owner.removeFromQueues(rd)
		rd.owner.suspectScheduler.setSuspectReady(rd, false)
		rd.loop.enqueueConsumer(rd.owner) // the owner's other partitions may have been waiting for this one
	}
}

// RevokePartition ends an ownership. Messages in flight become available again. Unless graceful is set they count as
// failed attempts, with the exceptions in detachOwner.
func (s *Service) RevokePartition(group uint16, member uint64, partition uint16, ownershipEpoch uint64, graceful bool) {
	if rd := s.groups.reader(group, member, partition); rd != nil && rd.owner != nil &&
		rd.ownershipEpoch == ownershipEpoch {
		rd.loop.detachOwner(rd, graceful)
	}
}

// detachOwner takes a partition from its owner and ends the owner's leases. The leases count as failed attempts, except
// in four cases: graceful is set, the owner is a gateway, disconnectCostsNoAttempt applies, or the group is a broadcast
// group. A broadcast group allows only one attempt per message, so a member that reconnects would otherwise lose the
// messages that it had in flight.
func (d *Loop) detachOwner(rd *groupReader, graceful bool) {
	con := rd.owner
	if con == nil {
		return
	}
	if graceful || con.sub.HostedByGateway || rd.group.isBroadcast || d.service.disconnectCostsNoAttempt(rd) {
		rd.cur.Return()
	} else {
		rd.cur.Lost(d.leaseNow)
	}
	rd.cur.Disown(rd.ownershipEpoch)
	last := con.readers[len(con.readers)-1]
	con.readers[rd.indexInConsumerReaders], last.indexInConsumerReaders = last, rd.indexInConsumerReaders
	con.readers[len(con.readers)-1] = nil
	con.readers = con.readers[:len(con.readers)-1]
	con.removeFromQueues(rd)
	con.suspectScheduler.setSuspectReady(rd, false)
	d.enqueueConsumer(con)
	if rd.readFaultText != "" {
		con.faultyReaderCount--
	}
	// The entry may be gone already, because all partitions of a broadcast group's member share one epoch.
	if rd.group.ownersByEpoch[rd.ownershipEpoch] == con {
		delete(rd.group.ownersByEpoch, rd.ownershipEpoch)
	}
	rd.owner, rd.beingRevoked, rd.faultReported, rd.latencySample = nil, false, false, latencySample{}
	rd.forgetOversizeError()
	rd.releaseColdReads()
}

// disconnectCostsNoAttempt reports whether the reader's messages in flight are returned without a failed attempt when
// their connection is lost. That is the case if the broker is the likely cause: it is stopping, is handing over
// leadership, has no quorum or was just suspended. It is also the case while the cursor is being reset, because the
// cursor cannot record a failure then.
func (s *Service) disconnectCostsNoAttempt(rd *groupReader) bool {
	return s.isStoppingOrHandingOver() || s.cfg.Clock.recentlyStopped() || !rd.cur.Recorded()
}

// wakeReader marks a partition as possibly having something to deliver, and queues a consumer for it.
func (d *Loop) wakeReader(rd *groupReader) {
	if p := rd.group.workQueue; p != nil {
		if news := p.suspectScheduler.setSuspectReady(rd, rd.hasDueSuspect()); p.markReady(rd) || news {
			d.wakeNextMember(p)
		}
	}
	if rd.owner == nil || rd.beingRevoked {
		return
	}
	rd.owner.mu.Lock()
	defer rd.owner.mu.Unlock()
	rd.owner.makeReady(rd)
	rd.owner.suspectScheduler.setSuspectReady(rd, rd.hasDueSuspect())
	d.enqueueConsumer(rd.owner)
}

// enqueueConsumer adds a consumer to the send queue of the loop that has to serve it next. It does nothing if the
// consumer is already queued or accepts no messages. The caller must hold con.mu, or the loops must be paused.
func (d *Loop) enqueueConsumer(con *consumer) {
	if con.inSendQueue || !con.acceptsMessages() {
		return
	}
	to := d
	switch next := con.nextReaderToServe(); {
	case con.loopWithSuspect != nil:
		to, con.loopWithSuspect = con.loopWithSuspect, nil
	case con.workQueue != nil:
		to = con.workQueue.loopFor(d, con)
	case next == nil || next.loop == d:
	case next.inReadyList && con.credit.availableMessages == 0 && con.waitingPulls[0] == nil:
		// The consumer has no credit, so waking the other loop is pointless. Its next CREDIT queues it again.
		return
	default:
		to = next.loop
	}
	con.inSendQueue = true
	if to == d {
		d.sendQueue.Push(con.topic, con)
	} else {
		to.inbox.Push(event{kind: evServeConsumer, con: con})
	}
}

// resumeCongestedConsumers resumes the consumers of a connection that is no longer congested.
func (d *Loop) resumeCongestedConsumers(client port.Client) {
	d.eachConsumer(client, func(con *consumer) {
		con.congested = false
		d.enqueueConsumer(con)
	})
}

// interruptPulls ends a client's waiting PULLs.
func (d *Loop) interruptPulls(client port.Client) {
	d.eachConsumer(client, d.interruptConsumerPulls)
}

// interruptConsumerPulls makes the consumer's waiting PULLs end without waiting for further messages. The PULLs still
// get the messages that are available, when the consumer is next served.
func (d *Loop) interruptConsumerPulls(con *consumer) {
	for _, p := range con.waitingPulls {
		if p != nil {
			p.interrupted = true
			con.congested = false
		}
	}
	d.enqueueConsumer(con)
}

// eachConsumer calls do for each open consumer of a connection, while holding that consumer's lock.
func (d *Loop) eachConsumer(client port.Client, do func(*consumer)) {
	for _, sub := range d.service.subscriptionsByClient[client.ID()] {
		if sub != nil && sub.consumer.sub != nil {
			sub.consumer.mu.Lock()
			do(sub.consumer)
			sub.consumer.mu.Unlock()
		}
	}
}

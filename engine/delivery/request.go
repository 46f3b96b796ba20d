package delivery

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// handleRequests handles a batch from the inbox.
func (d *Loop) handleRequests(b *port.Batch) {
	for i := range b.Requests {
		r := &b.Requests[i]
		if payload := b.Payload(r); d.service.state.servesConsumers() || port.FollowerMayServe(r.Op, payload) {
			d.handleRequest(r, payload)
		} else {
			d.respondErr(r.Client, r.Req, r.Op, protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
		}
	}
	for i := range b.Reads {
		d.onDirectFetch(&b.Reads[i])
	}
	d.inboxLoad.ReleaseBatch(b)
}

// needsCommit reports whether requests with op need a commit.
func needsCommit(op protocol.Op) bool {
	return op == protocol.OpAck || op == protocol.OpNack || op == protocol.OpAckRanges || op == protocol.OpSettle
}

// handleRequest handles one request. payload is borrowed.
func (d *Loop) handleRequest(r *port.Request, payload []byte) {
	if st := &d.service.state; (st.FailureReason != "" || st.FrozenReason != "") && needsCommit(r.Op) {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeReadOnlyDegraded, cmp.Or(st.FailureReason, st.FrozenReason))
		return
	}
	var err error
	switch r.Op {
	case protocol.OpAck:
		if err = d.ackRequest.Decode(payload); err == nil {
			d.onAck(r)
		}
	case protocol.OpAckRanges:
		if err = d.ackRangesRequest.Decode(payload); err == nil {
			d.onAckRanges(r)
		}
	case protocol.OpFetch:
		var m protocol.Fetch
		if err = m.Decode(payload); err == nil {
			d.sendRefusalIfAny(r, d.startFetch(d.frameSinkOf(r.Client), r.Client, r.Req, &m))
		}
	case protocol.OpQuery:
		err = d.onQuery(r, payload)
	case protocol.OpPrefetched:
		var m protocol.Prefetched
		if err = m.Decode(payload); err == nil {
			d.onPrefetched(r, &m)
		}
	case protocol.OpNack:
		if err = d.nackRequest.Decode(payload); err == nil {
			d.onNack(r)
		}
	case protocol.OpSettle:
		var m protocol.Settle
		if err = m.Decode(payload); err == nil {
			d.leaseSaver.onSettle(r, &m)
		}
	case protocol.OpPull:
		if err = d.pullRequest.Decode(payload); err == nil {
			d.onPull(r)
		}
	case protocol.OpCredit:
		if err = d.creditRequest.Decode(payload); err == nil {
			d.onCredit(r)
		}
	case protocol.OpTxPrepare, protocol.OpTxEnd, protocol.OpTxListen, protocol.OpTxList:
		err = d.nativeTxnManager.Handle(r, payload)
	case protocol.OpPubOnce, protocol.OpCancel:
		err = d.jobs.Handle(r, payload)
	case protocol.OpDelayed:
		err = d.jobLister.listDelayed(r, payload)
	case protocol.OpCancelled:
		err = d.jobLister.listCancelled(r, payload)
	default:
		err = protocol.CodeUnknownOp
	}
	if err != nil {
		d.refuseMalformed(r, err)
	}
}

// consumerOrRefuse returns the consumer that a request names. If there is none, it responds with an error and returns
// nil.
func (d *Loop) consumerOrRefuse(r *port.Request, id uint16) *consumer {
	s := d.service.subscription(r.Client, id)
	switch {
	case s == nil:
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownMember, "")
	case s.EndedCode != 0:
		d.respondErr(r.Client, r.Req, r.Op, s.EndedCode, s.EndedText)
	case s.consumer == nil || s.consumer.sub == nil:
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownMember, "")
	default:
		s.RecordActivity(d.leaseNow)
		return s.consumer
	}
	return nil
}

// readerOrRefuse returns the reader of the partition that a request names. If there is none, or its ledger has failed,
// it responds with an error and returns nil.
func (d *Loop) readerOrRefuse(r *port.Request, con *consumer, topic uint32, partition uint16) *groupReader {
	if topic != uint32(con.sub.Topic) {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownDelivery,
			"the subscription is for another topic: nothing was changed")
		return nil
	}
	if con.readerSet == nil || int(partition) >= len(con.readerSet.readers) {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownPartition, "")
		return nil
	}
	rd := con.readerSet.readers[partition]
	if rd.loop.ledger.fatalErr != nil {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeInternal, "")
		return nil
	}
	return rd
}

func (d *Loop) onAck(r *port.Request) {
	m := &d.ackRequest
	con := d.consumerOrRefuse(r, m.SubscriptionID)
	if con == nil {
		return
	}
	con.endAckWaits(d, r.Req)
	rd := d.readerOrRefuse(r, con, uint32(m.TopicID), m.Partition)
	if rd == nil {
		return
	}
	verdict := ledger.StaleOwner
	progress, cumulative := m.Flags&protocol.AckFlagProgress != 0, m.Flags&protocol.AckFlagCumulative != 0
	if cumulative && con.workQueue != nil {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownDelivery,
			"a shared group takes no cumulative ACK, and nothing was changed: use ACK_RANGES")
		return
	}
	if m.Flags&protocol.AckFlagResume != 0 {
		verdict = rd.resumeLease(con, m)
	} else if rd.authorizeAndSelectConsumer(con) {
		verdict = rd.cur.Ack(ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID), m.OwnershipEpoch, progress,
			cumulative, d.leaseNow)
	}
	since := uint64(0)
	if s := &rd.latencySample; verdict == ledger.Settling && s.seq != 0 &&
		(s.seq == ledger.Sequence(m.Sequence) || (cumulative && s.seq < ledger.Sequence(m.Sequence))) {
		since = s.deliverableAtMs
		*s = latencySample{}
	}
	if verdict == ledger.Renewed {
		verdict = d.leaseSaver.saveRenewedIfStopping(rd, ledger.Sequence(m.Sequence))
	}
	d.respondWithVerdict(r, rd, verdict, pendingResponse{latencySampleSinceMs: since})
}

func (d *Loop) onNack(r *port.Request) {
	m := &d.nackRequest
	con, release := d.consumerOrRefuse(r, m.SubscriptionID), m.Flags&protocol.NackFlagRelease != 0
	if con == nil || (release && d.refuseWithoutLeasesFlag(r, con, "flag RELEASE")) {
		return
	}
	con.endAckWaits(d, r.Req)
	detach := m.Flags&protocol.NackFlagDetach != 0
	if detach && d.refuseWithoutLeasesFlag(r, con, "flag DETACH") {
		return
	}
	rd := d.readerOrRefuse(r, con, uint32(m.TopicID), m.Partition)
	if rd == nil {
		return
	}
	verdict := ledger.StaleOwner
	switch {
	case !rd.authorizeAndSelectConsumer(con):
	case detach && rd.group.savesLeases():
		verdict = d.leaseSaver.detachLeaseFromMember(rd, m)
	case detach:
		verdict = d.advisoryLeaseSaver.detach(rd, m)
	case release:
		verdict = rd.cur.Release(ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID), m.OwnershipEpoch)
		rd.loop.wakeReader(rd)
		if q := con.workQueue; verdict == ledger.Released && q != nil && q.limiter != nil {
			q.limiter.refundToken()
			d.wakeNextMember(q)
		}
	default:
		verdict = rd.applyNack(m, d.leaseNow)
	}
	if rd.latencySample.seq == ledger.Sequence(m.Sequence) {
		rd.latencySample = latencySample{}
	}
	d.respondWithVerdict(r, rd, verdict, pendingResponse{nackedReader: rd, nackedSeq: ledger.Sequence(m.Sequence)})
}

// respondWithVerdict responds to an ACK or NACK according to the ledger's verdict v. If the response has to wait for a
// commit, it copies the client, id and operation of r into the given pendingResponse, and queues that instead.
func (d *Loop) respondWithVerdict(r *port.Request, rd *groupReader, v ledger.Verdict, a pendingResponse) {
	switch v {
	case ledger.Settling:
		a.client, a.requestID, a.op = r.Client, r.Req, r.Op
		rd.loop.ledger.respondAfterCommit(a)
	case ledger.Renewed, ledger.Released:
		d.respondOK(r.Client, r.Req, r.Op)
	case ledger.StaleOwner:
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeStaleOwner, "")
	case ledger.UnknownDelivery:
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownDelivery, "")
	}
}

func (d *Loop) onCredit(r *port.Request) {
	m := &d.creditRequest
	con := d.consumerOrRefuse(r, m.SubscriptionID)
	if con == nil || (m.Mode == protocol.CreditResize && d.refuseWithoutLeasesFlag(r, con, "mode RESIZE")) {
		return
	}
	if m.MembershipEpoch < con.sub.MembershipEpoch {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeStaleGeneration, "")
		return
	}
	con.mu.Lock()
	defer con.mu.Unlock()
	var count uint16
	var bytes uint32
	switch m.Mode {
	case protocol.CreditSet:
		count, bytes = con.credit.resetWindow(m.Count, m.Bytes)
		if con.workQueue != nil {
			con.group.disconnectedMembers.finishResuming(con.sub.Member)
		}
	case protocol.CreditAdd:
		count, bytes = con.credit.giveBack(m.Count, m.Bytes)
	case protocol.CreditResize:
		count = m.Count
		con.credit.resize(count)
	}
	if con.workQueue != nil && con.credit.availableMessages == 0 {
		con.suspectScheduler.cancelDrain(con)
	}
	if con.workQueue != nil && m.Mode == protocol.CreditSet {
		con.workQueue.noteByteWindow(con.credit.windowBytes)
	}
	res := con.credit.toCreditResult(count, bytes)
	d.responseBuffer = res.AppendOK(d.responseBuffer[:0])
	d.Reply(r.Client, r.Req, d.responseBuffer)
	con.lastCreditRequestAt = d.monotonicNow
	con.wakeCreditWaiters()
	// A SET always queues the consumer, because a new window changes which messages are oversize.
	if con.readyReaders.length > 0 || con.workQueue != nil ||
		con.suspectScheduler.hasReadySuspects.Load() || m.Mode == protocol.CreditSet {
		d.enqueueConsumer(con)
	}
}

func (d *Loop) onPull(r *port.Request) {
	m := &d.pullRequest
	con := d.consumerOrRefuse(r, m.SubscriptionID)
	if con == nil {
		return
	}
	con.mu.Lock()
	defer con.mu.Unlock()
	if code := d.pullRefusalCode(con, m); code != 0 {
		d.respondErr(r.Client, r.Req, r.Op, code, "")
		return
	}
	maxWait := d.service.cfg.PollMaxWait
	p := &con.pullSlots[0]
	if p == con.waitingPulls[0] {
		p = &con.pullSlots[1]
	}
	*p = waitingPull{
		con: con, requestID: r.Req, maxMsgs: uint32(m.MaxMsgs), maxBytes: uint64(m.MaxBytes), minBytes: uint64(m.MinBytes),
		deadline: d.monotonicNow + min(time.Duration(m.WaitMs)*time.Millisecond, maxWait), diskDeadline: d.monotonicNow + maxWait,
	}
	r.Client.Pulls().Add(1)
	if con.waitingPulls[0] == nil {
		con.waitingPulls[0] = p
	} else {
		con.waitingPulls[1] = p
	}
	if p.deadline > d.monotonicNow {
		d.pullTimers.add(p)
	} else {
		p.deadlinePassed = true
	}
	d.enqueueConsumer(con)
}

// pullRefusalCode returns the code with which to refuse a PULL, or 0 if it is valid.
func (d *Loop) pullRefusalCode(con *consumer, m *protocol.Pull) protocol.ErrorCode {
	s := con.sub
	switch {
	case m.MemberID != s.Member:
		return protocol.CodeUnknownMember
	case m.MembershipEpoch < s.MembershipEpoch || m.AssignmentEpoch < s.AssignmentEpoch:
		return protocol.CodeStaleGeneration
	case con.waitingPulls[maxWaitingPulls-1] != nil:
		return protocol.CodeMaxWaitingPulls
	}
	for _, epoch := range m.OwnershipEpochs {
		switch owner := con.ownerOfEpoch(epoch); {
		case owner == nil:
			return protocol.CodeStaleGeneration
		case owner != con:
			return protocol.CodeNotOwner
		}
	}
	if con.credit.availableMessages == 0 {
		return protocol.CodeNoCredit
	}
	return 0
}

// ownerOfEpoch returns the member of the consumer's group that holds an ownership epoch, or nil.
func (con *consumer) ownerOfEpoch(epoch uint64) *consumer {
	if con.group == nil {
		return nil
	}
	return con.group.ownersByEpoch[epoch]
}

// finishPull responds to p, the consumer's oldest PULL, with code, where 0 is OK.
func (d *Loop) finishPull(p *waitingPull, code protocol.ErrorCode, text string) {
	con := p.con
	client := con.sub.Client
	d.pushBufferedFrames(con)
	if code == 0 {
		d.respondOK(client, p.requestID, protocol.OpPull)
	} else {
		d.respondErr(client, p.requestID, protocol.OpPull, code, text)
	}
	client.Pulls().Add(-1)
	p.stopTimer()
	con.waitingPulls[0], con.waitingPulls[1] = con.waitingPulls[1], nil
	*p = waitingPull{}
}

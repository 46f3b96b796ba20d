package delivery

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

// leaseSaver preserves leases across a planned stop, move or change of leader, by saving them in the ledger. It does so
// for the groups whose promises depend on which jobs are running; see groupDelivery.savesLeases. Each loop has one.
type leaseSaver struct{ loop *Loop }

// savesLeases reports whether the group has order per key or a limit on its jobs in flight.
func (g *groupDelivery) savesLeases() bool { return g.cursorOptions.ByKey || g.limitsInFlight }

// SaveLeases writes the leases of such groups to the ledger, and the advisory leases of others, for the next leader or
// the next start. Call it after BeginShutdown or after a handover has begun, when those groups no longer deliver. done
// is called, on any goroutine, when the records are committed or cannot be. Any goroutine may call SaveLeases.
func (s *Service) SaveLeases(done func(error)) {
	if !s.mayHaveLeasesToSave.Load() {
		done(nil)
		return
	}
	finish := doneAfterNCalls(len(s.loops), done)
	for _, d := range s.loops {
		if !d.Do(func() { d.leaseSaver.saveAll(finish) }) {
			finish(nil) // the loop has stopped, so it has no leases
		}
	}
}

// SaveLeasesAtFence is SaveLeases for a final backup. Call it in the pause that sets State.Fenced, because workers
// leave a fenced broker, which ends their leases.
func (s *Service) SaveLeasesAtFence(done func(error)) {
	finish := doneAfterNCalls(len(s.loops), done)
	for _, d := range s.loops {
		d.leaseSaver.saveAll(finish)
		// A lease that ends before its row is in a record is not saved, so do not wait for the records in flight.
		d.ledger.ignoresInFlightLimit = true
		d.proposeLedgerRecords(d.ledger)
		d.ledger.ignoresInFlightLimit = false
	}
}

// isStoppingOrHandingOver reports whether the node is shutting down or transferring its leadership.
func (s *Service) isStoppingOrHandingOver() bool {
	return s.stopping.Load() || s.cfg.Replica.isHandingOver()
}

// graceOf returns how long a member's saved leases may wait for it after the next start, or 0 if it cannot resume them.
//
// A member that does not reconnect to a restarted broker within rejoinTimeout is removed, and can resume nothing. Only a
// member that may be too busy to reconnect, or that stands for other workers, keeps its leases beyond that time.
func (k leaseSaver) graceOf(g *groupDelivery, member uint64) time.Duration {
	switch con := g.members[member]; {
	case k.loop.service.cfg.Replica != nil, con == nil, con.sub.HostedByGateway, con.sub.MaySkipHeartbeats:
		return ledger.WholeLease
	case con.sub.WantsLeaseFrames:
		return rejoinTimeout
	default:
		return 0
	}
}

func (k leaseSaver) savedLeasesOf(rd *groupReader) ledger.SavedLeases {
	return ledger.SavedLeasesOf(rd.cur, k.loop.leaseNow, k.loop.wallMs)
}

func (k leaseSaver) saveAll(done func(error)) {
	d, saved := k.loop, k.loop.advisoryLeaseSaver.saveAll()
	for _, cur := range d.ledger.stateMachine.Cursors() {
		d.service.noteProgressOf(d)
		if rd := d.service.groups.readerOf(cur.Key()); rd != nil && rd.group.savesLeases() &&
			d.service.state.servesConsumers() {
			saved += k.savedLeasesOf(rd).SaveAll(func(member uint64) time.Duration {
				return k.graceOf(rd.group, member)
			})
		}
	}
	refusal := d.tableWriter.Unwritable()
	if refusal != nil && refusal.Text == waits.FencedText && d.ledger.fatalErr == nil {
		refusal = nil // the fence refuses clients, but the journal still commits
	}
	switch {
	case saved == 0:
		done(nil)
	case refusal != nil:
		done(refusal)
	default:
		d.ledger.respondAfterCommit(pendingResponse{onOutcome: done})
	}
}

// saveRenewedIfStopping handles a lease that was just renewed or resumed, and returns the verdict for the request. If
// the node is stopping or handing over, saveAll may have run already. The lease is then saved here, and the response
// waits for that commit.
func (k leaseSaver) saveRenewedIfStopping(rd *groupReader, seq ledger.Sequence) ledger.Verdict {
	if !k.loop.service.isStoppingOrHandingOver() {
		return ledger.Renewed
	}
	if !rd.group.savesLeases() {
		return k.loop.advisoryLeaseSaver.saveRenewed(rd, seq)
	}
	member, _ := rd.cur.Holder(seq)
	grace := k.graceOf(rd.group, member)
	if grace == 0 {
		return ledger.Renewed
	}
	k.savedLeasesOf(rd).Save(seq, grace)
	return ledger.Settling
}

// releaseUnresumed ends a lease that recovery restored from the ledger. It does so in the loop's next turn, unless its
// member has resumed it by then. Any goroutine may call it.
func (k leaseSaver) releaseUnresumed(rd *groupReader, seq ledger.Sequence, member uint64) {
	k.loop.Do(func() {
		if k.savedLeasesOf(rd).Release(seq, member) && k.loop.service.groups.readerOf(rd.cur.Key()) == rd {
			k.loop.wakeReader(rd)
		}
	})
}

// detachLeaseFromMember serves a NACK with the flag DETACH. The message stays leased, but the lease no longer belongs
// to a member. A later SETTLE request can finish the message.
func (k leaseSaver) detachLeaseFromMember(rd *groupReader, m *protocol.Nack) ledger.Verdict {
	left := cmp.Or(time.Duration(m.LeaseMs)*time.Millisecond, rd.group.cursorOptions.Lease)
	return k.savedLeasesOf(rd).Detach(ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID),
		m.OwnershipEpoch, left, m.Token)
}

// onSettle serves a SETTLE request, which acknowledges, fails or extends a lease that no member holds.
func (k leaseSaver) onSettle(r *port.Request, m *protocol.Settle) {
	d := k.loop
	p, refusal := d.readablePartition(r.Client, m.TopicID, m.Incarnation, m.Partition, protocol.NodeLeading)
	if refusal = cmp.Or(refusal, d.tableWriter.Unwritable()); refusal != nil {
		d.sendRefusalIfAny(r, refusal)
		return
	}
	at := slices.IndexFunc(p.readers, func(rd *groupReader) bool { return rd.group.name == m.Group })
	// A queue may still have saved leases after its limit was removed.
	if at < 0 || p.readers[at].group.workQueue == nil {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownDelivery, "")
		return
	}
	rd, response := p.readers[at], pendingResponse{}
	if m.Action == protocol.SettleNack {
		response.nackedReader, response.nackedSeq = rd, ledger.Sequence(m.Sequence)
	}
	d.respondWithVerdict(r, rd, k.settleOwnerlessLease(rd, m), response)
}

func (k leaseSaver) settleOwnerlessLease(rd *groupReader, m *protocol.Settle) ledger.Verdict {
	seq, epoch := ledger.Sequence(m.Sequence), ledger.DetachedOwner.Epoch
	id, ok := k.savedLeasesOf(rd).Claim(seq, m.Token)
	if !ok {
		return ledger.UnknownDelivery
	}
	nack := protocol.Nack{Sequence: m.Sequence, DeliveryID: uint64(id), OwnershipEpoch: epoch}
	switch m.Action {
	case protocol.SettleNack:
		nack.Reason, nack.DelayMs, nack.Error = m.Reason, m.TimeMs, m.Error
		return rd.applyNack(&nack, k.loop.leaseNow)
	case protocol.SettleExtend:
		nack.LeaseMs, nack.Token = m.TimeMs, m.Token
		return k.detachLeaseFromMember(rd, &nack)
	default:
		return rd.cur.Ack(seq, id, epoch, false, false, k.loop.leaseNow)
	}
}

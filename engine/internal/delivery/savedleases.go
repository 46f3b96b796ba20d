package delivery

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// leaseKeeper carries one loop's leases with order per key through planned changes; see ledger.SavedLeases.
type leaseKeeper struct{ loop *Loop }

// SaveLeases records the leases with order per key for the next leader or the next start. It follows Stopping or the
// start of a handover, which end the deliveries of those groups. done is called, on any goroutine, when the records
// are committed or cannot be. Any goroutine may call it.
func (s *Service) SaveLeases(done func(error)) {
	if !s.usesKeyOrder.Load() {
		done(nil)
		return
	}
	finish := doneAfterNCalls(len(s.loops), done)
	for _, d := range s.loops {
		if !d.Do(func() { d.leases.saveAll(finish) }) {
			finish(nil) // it has stopped, so it has no leases
		}
	}
}

// isLeaving reports whether the node is about to stop serving, as planned.
func (s *Service) isLeaving() bool { return s.stopping.Load() || s.cfg.Replica.isHandingOver() }

// covers reports whether a reader's leases can be saved.
func (k leaseKeeper) covers(rd *groupReader) bool {
	return rd.group.opts.ByKey && k.loop.topics.FeatureLevel() >= feature.SavedLeases.Level
}

func (k leaseKeeper) of(rd *groupReader) ledger.SavedLeases {
	return ledger.SavedLeasesOf(rd.cur, k.loop.leaseNow, k.loop.wallMs)
}

func (k leaseKeeper) saveAll(done func(error)) {
	d, saved := k.loop, 0
	for _, cur := range d.ledger.book.Cursors() {
		if rd := d.s.groups.readerOf(cur.Key()); rd != nil && k.covers(rd) && d.s.state.serving() {
			saved += k.of(rd).SaveAll()
		}
	}
	switch refusal := d.tables.Unwritable(); {
	case saved == 0:
		done(nil)
	case refusal != nil:
		done(refusal)
	default:
		d.ledger.respondAfterCommit(pendingResponse{instead: done})
	}
}

// onRenewed saves a lease that was renewed or resumed too late for saveAll. It returns the request's verdict.
func (k leaseKeeper) onRenewed(rd *groupReader, seq ledger.Sequence) ledger.Verdict {
	if !k.loop.s.isLeaving() || !k.covers(rd) {
		return ledger.Renewed
	}
	k.of(rd).Save(seq)
	return ledger.Settling
}

// releaseSoon ends a restored lease unless its member has resumed it. Any goroutine may call it.
func (k leaseKeeper) releaseSoon(rd *groupReader, seq ledger.Sequence, member uint64) {
	k.loop.Do(func() {
		if k.of(rd).Release(seq, member) && k.loop.s.groups.readerOf(rd.cur.Key()) == rd {
			k.loop.wakeReader(rd)
		}
	})
}

// detach serves a NACK with the flag DETACH for the selected owner.
func (k leaseKeeper) detach(rd *groupReader, m *protocol.Nack) ledger.Verdict {
	left := cmp.Or(time.Duration(m.LeaseMs)*time.Millisecond, rd.group.opts.Lease)
	return k.of(rd).Detach(ledger.Sequence(m.Sequence), ledger.DeliveryID(m.DeliveryID), m.OwnershipEpoch, left, m.Token)
}

// onSettle serves a SETTLE request.
func (k leaseKeeper) onSettle(r *Request, m *protocol.Settle) {
	d := k.loop
	p, refusal := d.readablePartition(r.Client, m.TopicID, m.Incarnation, m.Partition, protocol.NodeLeading)
	if refusal = cmp.Or(refusal, d.tables.Unwritable()); refusal != nil {
		d.refuseRead(r, refusal)
		return
	}
	at := slices.IndexFunc(p.readers, func(rd *groupReader) bool { return rd.group.name == m.Group })
	if at < 0 || !k.covers(p.readers[at]) {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeUnknownDelivery, "")
		return
	}
	rd, response := p.readers[at], pendingResponse{}
	if m.Action == protocol.SettleNack {
		response.nackedReader, response.nackedSeq = rd, ledger.Sequence(m.Sequence)
	}
	d.respondWithVerdict(r, rd, k.settle(rd, m), response)
}

func (k leaseKeeper) settle(rd *groupReader, m *protocol.Settle) ledger.Verdict {
	seq, epoch := ledger.Sequence(m.Sequence), ledger.DetachedOwner.Epoch
	id, ok := k.of(rd).Claim(seq, m.Token)
	if !ok {
		return ledger.UnknownDelivery
	}
	nack := protocol.Nack{Sequence: m.Sequence, DeliveryID: uint64(id), OwnershipEpoch: epoch}
	switch m.Action {
	case protocol.SettleNack:
		nack.Reason, nack.DelayMs, nack.Error = m.Reason, m.TimeMs, m.Error
		return rd.applyNack(&nack, k.loop.topics.FeatureLevel(), k.loop.leaseNow)
	case protocol.SettleExtend:
		nack.LeaseMs, nack.Token = m.TimeMs, m.Token
		return k.detach(rd, &nack)
	default:
		return rd.cur.Ack(seq, id, epoch, false, false, k.loop.leaseNow)
	}
}

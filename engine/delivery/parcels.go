package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// maxAdoptedParcels is the most parcels that one call of adoptParcels hands to a cursor.
const maxAdoptedParcels = 4096

// firstStartableSeq returns the first sequence at or after seq at which a group may start, including messages in
// parcels.
func (p *partition) firstStartableSeq(seq wal.Sequence) wal.Sequence {
	if p.compactionState != nil {
		return p.NextStored(max(seq, p.pendingTrimTarget))
	}
	if list := p.parcels.Between(seq, p.firstSeqAfterPendingTrim()); len(list) > 0 {
		return max(seq, wal.Sequence(list[0].Span.First))
	}
	return max(seq, p.firstSeqAfterPendingTrim())
}

// startForTime returns the sequence at which a group must start to get every message stored at or after the time ms.
// The parameter found is the first such message in the segments. If a parcel holds such a message, the group starts at
// the beginning of that parcel.
func (p *partition) startForTime(ms uint64, found wal.Sequence) wal.Sequence {
	if p.compactionState != nil {
		return p.compactionState.CorrectTimeLookup(ms, found)
	}
	for _, pc := range p.parcels.Between(0, p.firstSeqAfterPendingTrim()) {
		if pc.Span.StoredMs >= ms {
			return wal.Sequence(pc.Span.First)
		}
	}
	return max(found, p.firstSeqAfterPendingTrim())
}

// adoptParcels handles a cursor whose next messages retention has removed from the segments. It moves the cursor past
// them. For each parcel in the removed range, the cursor gets a span (ledger.Span), so that the parcel's delayed
// messages are still delivered.
func (rd *groupReader) adoptParcels() {
	p, next := rd.part, wal.Sequence(rd.cur.Next())
	if p.parcels.Len() == 0 || next >= p.First || rd.cur.Skipping() {
		return
	}
	list, to := p.parcels.Between(next, p.First), ledgerSeq(p.First)
	if len(list) == 0 {
		rd.cur.Skip(to)
		return
	}
	if len(list) > maxAdoptedParcels {
		list, to = list[:maxAdoptedParcels], list[maxAdoptedParcels].Span.First
	}
	spans := make([]ledger.Span, len(list))
	for i, pc := range list {
		spans[i] = pc.Span
	}
	rd.cur.Adopt(spans, to)
}

// parcelsMayHaveMessages reports whether parcels may hold messages of p at or after the given sequence and time. A
// follower knows only whether its journal has any parcels.
func (d *Loop) parcelsMayHaveMessages(p *partition, from wal.Sequence, sinceMs uint64) bool {
	if from >= p.First || p.compactionState != nil {
		return false
	}
	if d.service.state.IsFollower {
		return d.timerStore.RowCount() > 0
	}
	list := p.parcels.Between(from, p.First)
	return len(list) > 0 && list[len(list)-1].Span.StoredMs >= sinceMs
}

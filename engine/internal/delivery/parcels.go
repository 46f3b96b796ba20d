package delivery

import (
	"cmp"
	"encoding/binary"
	"log/slog"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// Retention removes whole segments, but a delayed message has to outlive the other messages of its segment. Before a
// trim, the leader therefore copies delayed records unchanged into parcels. A parcel consists of one record of
// TimerTopic and one row of parcelTable. Both are in the same journal as the source partition, and are committed
// together. Replication, recovery, catch-up and backup treat them like any other record and row.

// TimerTopic is the system topic that holds parcels. It has one partition for each journal, and clients cannot see it.
const TimerTopic = port.TimerTopic

// parcelTable has a row for each parcel:
//
//	key    topic u16 | partition u16 | first u64
//	value  span | incarnation u64 | by_size u8 | sequence in TimerTopic u64
const (
	parcelTable    ledger.TableID = 6
	parcelKeyLen                  = 2 + 2 + 8
	parcelValueLen                = ledger.SpanBytes + 8 + 1 + 8
)

// maxAdoptedParcels is the most parcels that one call of adoptParcels hands to a cursor.
const maxAdoptedParcels = 4096

// parcel describes the delayed records of a range of a partition that were copied to TimerTopic.
type parcel struct {
	topic, partition uint16
	incarnation      uint64
	span             ledger.Span
	// removedBySizeLimit is set if the topic's size limit removed the range. The messages then expire as soon as they
	// are due, instead of after the topic's retention time.
	removedBySizeLimit bool
	recordSeq          wal.Sequence
}

func (pc *parcel) key() []byte {
	b := binary.BigEndian.AppendUint16(make([]byte, 0, parcelKeyLen), pc.topic)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, pc.partition), uint64(pc.span.First))
}

func (pc *parcel) value() []byte {
	b := append(binary.BigEndian.AppendUint64(pc.span.Append(make([]byte, 0, parcelValueLen)), pc.incarnation), 0)
	if pc.removedBySizeLimit {
		b[len(b)-1] = 1
	}
	return binary.BigEndian.AppendUint64(b, uint64(pc.recordSeq))
}

func decodeParcel(key string, value []byte) (pc parcel, ok bool) {
	if len(key) != parcelKeyLen || len(value) != parcelValueLen || !pc.span.Decode(value) {
		return pc, false
	}
	be, k, v := binary.BigEndian, []byte(key), value[ledger.SpanBytes:]
	pc.topic, pc.partition = be.Uint16(k), be.Uint16(k[2:])
	pc.incarnation, pc.removedBySizeLimit, pc.recordSeq = be.Uint64(v), v[8] == 1, wal.Sequence(be.Uint64(v[9:]))
	return pc, be.Uint64(k[4:]) == uint64(pc.span.First) && v[8] <= 1 && pc.span.Count > 0 && pc.recordSeq > 0
}

// loadParcels reads parcelTable and attaches each parcel to its partition. It runs when the node becomes the leader.
func (ts *timerStore) loadParcels(meta *metadata.State) {
	if t := meta.TopicByName(TimerTopic); t != nil {
		ts.useTimerTopic(t.ID)
	}
	var owners []*partition
	for key, value := range ts.tableWriter.Table(parcelTable).All() {
		pc, ok := decodeParcel(key, value)
		if !ok || ts.timerTopicPartition == nil {
			ts.unusedRowKeys = append(ts.unusedRowKeys, key)
			continue
		}
		if t, ok := ts.topics.Topic(pc.topic); ok && t.Incarnation == pc.incarnation && pc.partition < t.Partitions {
			p := ts.ensurePartition(pc.topic, pc.partition)
			p.parcels = append(p.parcels, &pc)
			if len(p.parcels) == 1 {
				owners = append(owners, p)
			}
		}
	}
	if len(ts.unusedRowKeys) > 0 {
		ts.log.Error("the timer store lacks delayed messages that the ledger names; they are lost",
			logevent.TimerParcelsLost.Attr(), slog.Int("journal", ts.journal), slog.Int("blocks", len(ts.unusedRowKeys)))
	}
	for _, p := range owners {
		slices.SortFunc(p.parcels, func(a, b *parcel) int { return cmp.Compare(a.span.First, b.span.First) })
	}
}

// parcelsBetween returns the parcels that overlap the sequences [from, to).
func (p *partition) parcelsBetween(from, to wal.Sequence) []*parcel {
	list := p.parcels
	list = list[sort.Search(len(list), func(i int) bool { return list[i].span.Last >= ledgerSeq(from) }):]
	return list[:sort.Search(len(list), func(i int) bool { return list[i].span.First >= ledgerSeq(to) })]
}

// ParcelFrom implements logread.DelayedParcels.
func (p *partition) ParcelFrom(seq wal.Sequence) (logread.Parcel, bool) {
	list := p.parcelsBetween(seq, logread.AllSequences)
	if len(list) == 0 {
		return logread.Parcel{}, false
	}
	first, last := wal.Sequence(list[0].span.First), wal.Sequence(list[0].span.Last)
	return logread.Parcel{Topic: TimerTopic, StoredAtSequence: list[0].recordSeq, First: first, Last: last}, true
}

// parcelsMayHaveMessages reports whether parcels may hold messages of p at or after the given sequence and time. A
// follower knows only whether its journal has any parcels.
func (ts *timerStore) parcelsMayHaveMessages(p *partition, from wal.Sequence, sinceMs uint64) bool {
	if from >= p.First || p.compactionState != nil {
		return false
	}
	if ts.tableWriter.state.IsFollower {
		return ts.tableWriter.Table(parcelTable).Len() > 0
	}
	list := p.parcelsBetween(from, p.First)
	return len(list) > 0 && list[len(list)-1].span.StoredMs >= sinceMs
}

// firstStartableSeq returns the first sequence at or after seq at which a group may start, including messages in
// parcels.
func (p *partition) firstStartableSeq(seq wal.Sequence) wal.Sequence {
	if p.compactionState != nil {
		return p.NextStored(max(seq, p.pendingTrimTarget))
	}
	if list := p.parcelsBetween(seq, p.firstSeqAfterPendingTrim()); len(list) > 0 {
		return max(seq, wal.Sequence(list[0].span.First))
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
	for _, pc := range p.parcelsBetween(0, p.firstSeqAfterPendingTrim()) {
		if pc.span.StoredMs >= ms {
			return wal.Sequence(pc.span.First)
		}
	}
	return max(found, p.firstSeqAfterPendingTrim())
}

// adoptParcels handles a cursor whose next messages retention has removed from the segments. It moves the cursor past
// them. For each parcel in the removed range, the cursor gets a span (ledger.Span), so that the parcel's delayed
// messages are still delivered.
func (rd *groupReader) adoptParcels() {
	p, next := rd.part, wal.Sequence(rd.cur.Next())
	if len(p.parcels) == 0 || next >= p.First || rd.cur.Skipping() {
		return
	}
	list, to := p.parcelsBetween(next, p.First), ledgerSeq(p.First)
	if len(list) == 0 {
		rd.cur.Skip(to)
		return
	}
	if len(list) > maxAdoptedParcels {
		list, to = list[:maxAdoptedParcels], list[maxAdoptedParcels].span.First
	}
	spans := make([]ledger.Span, len(list))
	for i, pc := range list {
		spans[i] = pc.span
	}
	rd.cur.Adopt(spans, to)
}

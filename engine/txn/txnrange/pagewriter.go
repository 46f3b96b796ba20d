package txnrange

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// targetRangesPerWrite is the number of ranges after which no further page is added to a write.
	targetRangesPerWrite = 4 * maxWriteRows
	// maxPagesPerWrite bounds the pages of a write.
	maxPagesPerWrite = 1024
	// pageRetryDelay is how long the writer waits when it can write nothing, as on a full disk.
	pageRetryDelay = time.Second
	// refusalBackoff is how long the writer skips a partition that has refused a page.
	refusalBackoff = time.Minute
)

// pageWriter moves aborted ranges from the ledger into pages while the ledger has too many. One atomic write appends
// the pages and deletes the rows, so every node always has each range in a row or in a page. Only a leader has a
// pageWriter.
type pageWriter struct {
	index           *rangeIndex
	ledger          Ledger
	partitionAccess PartitionAccess
	topics          *port.RegistryHolder
	collector       *obsoleteRowCollector
	limits          pageLimits

	writeInFlight bool
	resumeAt      time.Duration
}

// writeIfDue starts to write pages if the ledger holds too many aborted ranges. It returns when to call it again, or 0.
func (x *pageWriter) writeIfDue(now time.Duration) time.Duration {
	if x.writeInFlight || x.index.abortedCount <= x.limits.maxLedgerRanges {
		return 0
	}
	if now >= x.resumeAt {
		x.writePages(now)
	}
	if x.writeInFlight {
		return 0
	}
	return x.resumeAt
}

// fullestPartitions returns the writable partitions with the most aborted ranges, in descending order. It omits those
// with less than half as many as the first.
func (x *pageWriter) fullestPartitions(now time.Duration) []*Partition {
	list := slices.DeleteFunc(x.index.sortedPartitions(), func(p *Partition) bool {
		return p.abortedCount == 0 || now < p.backoffUntil || !partitionExists(x.topics.Registry(), p.ID) ||
			x.partitionAccess.Extent(p.ID).Quarantined
	})
	slices.SortStableFunc(list, func(p, q *Partition) int { return cmp.Compare(q.abortedCount, p.abortedCount) })
	if i := slices.IndexFunc(list, func(p *Partition) bool { return 2*p.abortedCount < list[0].abortedCount }); i >= 0 {
		return list[:i]
	}
	return list
}

func (x *pageWriter) writePages(now time.Duration) {
	w, moved := new(port.Write), 0
	var paged []*Partition // parallel to w.Messages
	for _, p := range x.fullestPartitions(now) {
		if moved >= targetRangesPerWrite || len(paged) == maxPagesPerWrite {
			break
		}
		if rows := p.abortedRowsUpTo(x.partitionAccess.Extent(p.ID).Last); len(rows) > 0 {
			rows = rows[:min(len(rows), x.limits.maxRangesPerPage)]
			x.addPage(w, p, rows)
			paged, moved, p.writingPage = append(paged, p), moved+len(rows), true
		}
	}
	x.resumeAt = now + pageRetryDelay
	if len(paged) == 0 {
		return
	}
	x.writeInFlight = true
	w.Done = func(refusal *port.Refusal) {
		x.writeInFlight = false
		for _, p := range paged {
			p.writingPage = false
			if x.index.partitions[p.ID] == p {
				x.collector.enqueue(p)
			}
		}
		if refusal == nil {
			x.resumeAt = 0
		} else if refusal.MessageIndex >= 0 {
			paged[refusal.MessageIndex].backoffUntil = now + refusalBackoff
		}
	}
	propose(x.ledger, w)
}

// addPage adds to w the changes that replace the given rows of p with a new page.
func (x *pageWriter) addPage(w *port.Write, p *Partition, rows []*rangeRow) {
	ranges := make([]pagedRange, len(rows))
	for i, r := range rows {
		ranges[i] = pagedRange{r.producerID(), seqInterval{r.first, r.last}}
	}
	if mutant.Is("kafka-tx-page-forgotten") {
		ranges[0].producerID++
	}
	pg, roots := newPage(p.rootPages, ranges, x.limits.maxChildren)
	w.Changes.Put(rangeTable, rootsKey(p.ID), appendRefs(nil, append(roots, pg.ref(0))))
	w.Messages = append(w.Messages, port.WriteMessage{
		Topic: p.ID.Topic, Partition: p.ID.Partition, Incarnation: p.ID.Incarnation,
		Record:         wal.Record{Flags: wal.FlagControl, Value: pg.encode()},
		SequenceOffset: w.Changes.Len() - pageSeqBytesFromEnd,
	})
	for _, r := range rows {
		w.Changes.Delete(rangeTable, r.key())
	}
}

// truncateRoots adds to w a change that cuts p's references to its root pages off at the sequence `last`, because the
// partition's later records are lost. The messages that a lost page covered stay unreadable, but new messages that
// reuse the lost sequences are not affected.
func truncateRoots(w *port.Write, p *Partition, last wal.Sequence) {
	var roots []pageRef
	for _, r := range p.rootPages {
		r.last, r.storedAtSeq = min(r.last, last), min(r.storedAtSeq, last)
		if r.first <= last {
			roots = append(roots, r)
		}
	}
	if len(roots) == 0 {
		w.Changes.Delete(rangeTable, rootsKey(p.ID))
	} else {
		w.Changes.Put(rangeTable, rootsKey(p.ID), appendRefs(nil, roots))
	}
}

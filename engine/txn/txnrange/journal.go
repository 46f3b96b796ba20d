package txnrange

import (
	"cmp"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// MaxRanges bounds the open and aborted transaction ranges in a journal's ledger, because every checkpoint has to
	// encode all of them.
	MaxRanges = 1 << 18
	// Beyond MaxRanges, a journal has a reserve of MaxRanges/rangeReserveDivisor ranges. Only topics that hold fewer
	// than MaxRanges/smallTopicDivisor ranges may use the reserve, so that one topic cannot block the others.
	rangeReserveDivisor = 4
	smallTopicDivisor   = 16
	// maxWriteRows bounds the transaction ranges that one ledger write changes.
	maxWriteRows = 2048
	// retryDelay is how long a write that must succeed waits after a refusal.
	retryDelay = 100 * time.Millisecond
)

// Ledger reads and writes the keyed tables of a journal's ledger.
type Ledger interface {
	Table(id ledger.TableID) *ledger.Table
	// Propose starts a write. If it returns a refusal, w.Done is not called.
	Propose(w *port.Write) *port.Refusal
	// Do runs f on the journal's loop, where f may call the other methods. It returns false without running f if the
	// loop has stopped. Any goroutine may call it.
	Do(f func()) bool
}

// PartitionAccess gives access to a journal's partitions in its delivery loop and its shard.
type PartitionAccess interface {
	// ApplyRanges makes the readers of a partition observe the open and aborted ranges in p.
	ApplyRanges(p *Partition)
	// Extent returns the stored sequences of the partition that now has id's topic id and partition number. It ignores
	// id's incarnation.
	Extent(id kafkatxn.Partition) Extent
	// OpenGates lets the producer named in each gate append transactional batches to that gate's partition. It takes
	// effect before any later append.
	OpenGates(gates []port.Gate)
	// ReadControlRecord reads the control record at sequence `at`, and passes its value to the callback `then`,
	// possibly before it returns. The value is valid only during that call. It is nil if the partition has no such
	// record at that sequence.
	ReadControlRecord(id kafkatxn.Partition, at wal.Sequence, then func(value []byte, err error))
	// UsesTestLimits reports whether to use very small limits, with which a test needs only a few aborts to fill pages.
	UsesTestLimits() bool
}

// Extent is the range of sequences that the leader stores for a partition.
type Extent struct {
	// Start is the first sequence that no committed trim has removed. Last is the last committed sequence.
	Start, Last wal.Sequence
	// Quarantined is set if the partition is quarantined, so Last may be too low.
	Quarantined bool
	// MissingFromMetadata is set if the partition has messages of a topic that this node's metadata never received, and
	// the node continues without its peers.
	MissingFromMetadata bool
}

// journalRanges manages the ranges of one journal. Call its methods on that journal's delivery loop, or while all
// delivery loops are paused.
type journalRanges struct {
	ledger          Ledger
	partitionAccess PartitionAccess
	topics          *port.RegistryHolder
	index           *rangeIndex
	pageReader      *pageReader // nil until startApplyingRanges

	// Only a leader uses these.
	maxRanges              int
	openingRangeCount      int // number of ranges that the writes in flight will open
	pendingTruncationCount int // writes of proposeTruncation that have not committed
	retries                retryQueue
	collector              *obsoleteRowCollector
	pageWriter             *pageWriter
}

// retryQueue holds work that starts again after retryDelay.
type retryQueue struct {
	work  []func()
	dueAt time.Duration // when the work is retried; 0 until schedule has set it
}

func (q *retryQueue) add(f func()) { q.work = append(q.work, f) }

func (q *retryQueue) runDue(now time.Duration) {
	if q.dueAt == 0 || now < q.dueAt {
		return
	}
	work := q.work
	*q = retryQueue{}
	for _, f := range work {
		f()
	}
}

// schedule starts the delay if work is waiting. It returns when to call runDue, or 0.
func (q *retryQueue) schedule(now time.Duration) time.Duration {
	if q.dueAt == 0 && len(q.work) > 0 {
		q.dueAt = now + retryDelay
	}
	return q.dueAt
}

func (j *journalRanges) onRowChanged(key string, value []byte) {
	p := j.index.apply(key, value)
	if p == nil || j.pageReader == nil {
		return
	}
	p.pageReader = j.pageReader
	j.partitionAccess.ApplyRanges(p)
	if j.collector != nil && value != nil {
		j.collector.enqueue(p)
	}
}

// startApplyingRanges passes the recovered rows to their partitions, and from then on every change.
func (j *journalRanges) startApplyingRanges() {
	if j.pageReader == nil {
		j.pageReader = &pageReader{ledger: j.ledger, partitionAccess: j.partitionAccess, limits: defaultLimits}
		if j.partitionAccess.UsesTestLimits() {
			j.pageReader.limits = tinyLimits
		}
	}
	for _, p := range j.index.sortedPartitions() {
		p.pageReader = j.pageReader
		j.partitionAccess.ApplyRanges(p)
	}
}

// becomeLeader prepares the journal for leading, and returns its open ranges. It truncates the rows that extend past
// the ends of their partitions. It also reopens the gates, the producers' permissions to append, of those rows and of
// the open ranges. It does so even if a range's outcome is already decided, because a gate always stays open until the
// write that closes its range.
func (j *journalRanges) becomeLeader() (open []kafkatxn.Range) {
	j.collector = &obsoleteRowCollector{
		index: j.index, ledger: j.ledger, partitionAccess: j.partitionAccess, topics: j.topics,
		retries: &j.retries,
	}
	j.pageWriter = &pageWriter{index: j.index, ledger: j.ledger, partitionAccess: j.partitionAccess, topics: j.topics,
		collector: j.collector, limits: j.pageReader.limits}
	j.truncatePageRefs()
	var gates []port.Gate
	for key := range j.ledger.Table(rangeTable).All() {
		r := j.index.rows[key]
		if r == nil {
			continue
		}
		live := partitionExists(j.topics.Registry(), r.partition)
		switch {
		case !r.aborted:
			open = append(open, r.asRange())
		case live && j.extendsPastEnd(r):
			j.pendingTruncationCount++
			j.proposeTruncation(func(w *port.Write) { r.addClosing(w, false) })
		default:
			continue
		}
		if live {
			gates = append(gates, r.gate())
		}
	}
	if len(gates) > 0 {
		j.partitionAccess.OpenGates(gates)
	}
	return open
}

// extendsPastEnd reports whether an aborted range reaches beyond the end of its partition, where it would hide the
// producer's future messages. That has three causes: the abort happened while the partition was quarantined, a restore
// from a backup aborted the range, or a repair has shortened the partition.
func (j *journalRanges) extendsPastEnd(r *rangeRow) bool {
	e := j.partitionAccess.Extent(r.partition)
	return r.last > e.Last && r.last >= r.first && !e.Quarantined
}

// truncatePageRefs truncates the references to pages that were lost when a repair shortened their partition.
func (j *journalRanges) truncatePageRefs() {
	for _, p := range j.index.sortedPartitions() {
		if !partitionExists(j.topics.Registry(), p.ID) {
			continue
		}
		if e := j.partitionAccess.Extent(p.ID); lastPageSequence(p.rootPages) > e.Last && !e.Quarantined {
			j.pendingTruncationCount++
			j.proposeTruncation(func(w *port.Write) { truncateRoots(w, p, e.Last) })
		}
	}
}

// proposeTruncation proposes, in a later turn, a change that truncates a row to the end of its partition. It retries
// until the change commits.
func (j *journalRanges) proposeTruncation(change func(*port.Write)) {
	w := &port.Write{AllowOnFullDisk: true}
	change(w)
	w.Done = func(refusal *port.Refusal) {
		if refusal != nil {
			j.retries.add(func() { j.proposeTruncation(change) })
			return
		}
		j.pendingTruncationCount--
	}
	j.ledger.Do(func() { propose(j.ledger, w) })
}

func partitionExists(topics *port.Registry, id kafkatxn.Partition) bool {
	t, ok := topics.Topic(id.Topic)
	return ok && t.Incarnation == id.Incarnation && id.Partition < t.Partitions
}

// propose proposes w to the ledger. Unlike Ledger.Propose, it also reports an immediate refusal through w.Done.
func propose(l Ledger, w *port.Write) {
	if refusal := l.Propose(w); refusal != nil {
		w.Done(refusal)
	}
}

// openRanges opens a range for a transaction in each partition in ids, which has no duplicates. That may take
// several writes. It appends the ranges to the slice `opened`, and passes the result to the callback `done`.
func (j *journalRanges) openRanges(
	t kafkatxn.Txn, startedMs uint64, ids []kafkatxn.Partition, opened []kafkatxn.Range,
	done func([]kafkatxn.Range, error),
) {
	w, next := &port.Write{}, 0
	var added []kafkatxn.Partition
	var err error
	for ; next < len(ids) && len(added) < maxWriteRows; next++ {
		r := rangeRow{partition: ids[next], txn: t, startedMs: startedMs}
		if old := j.index.rows[string(r.key())]; old != nil && !old.aborted {
			opened = append(opened, old.asRange())
		} else if refusal := j.checkCanOpenRange(&r, old, len(added)); refusal != nil {
			err = refusal
		} else {
			r.addAsOpenTo(w)
			added = append(added, r.partition)
		}
	}
	if err != nil || len(added) == 0 {
		done(opened, err)
		return
	}
	j.openingRangeCount += len(added)
	w.Done = func(refusal *port.Refusal) {
		j.openingRangeCount -= len(added)
		if refusal != nil {
			done(opened, refusal)
			return
		}
		for _, id := range added {
			r := rangeRow{partition: id, txn: t}
			if stored := j.index.rows[string(r.key())]; stored != nil {
				opened = append(opened, stored.asRange())
			}
		}
		j.openRanges(t, startedMs, ids[next:], opened, done)
	}
	propose(j.ledger, w)
}

// checkCanOpenRange returns why r cannot be opened, or nil. The parameter old is the existing row with r's key, or nil.
// The parameter others is the number of ranges that the same write already opens.
func (j *journalRanges) checkCanOpenRange(r, old *rangeRow, others int) *port.Refusal {
	p := j.index.partitions[r.partition]
	switch {
	case !partitionExists(j.topics.Registry(), r.partition):
		return port.NewRefusal(protocol.CodeUnknownTopic, port.TopicDeletedText)
	case old != nil || j.pendingTruncationCount > 0 || (p != nil && p.hasOpenRange(r.txn.Producer)):
		return port.NewRefusal(protocol.CodeBackpressure, "an earlier transaction is still being closed: retry")
	}
	return j.checkCapacity(r.partition.Topic, len(j.index.rows)+j.openingRangeCount+others)
}

// checkCapacity returns why a topic cannot open another range, or nil. The parameter held is the number of the
// journal's ranges, including those that are being opened.
func (j *journalRanges) checkCapacity(topic uint16, held int) *port.Refusal {
	switch {
	case held < j.maxRanges,
		held < j.maxRanges+j.maxRanges/rangeReserveDivisor &&
			j.index.rangeCountByTopic[topic] < j.maxRanges/smallTopicDivisor:
		return nil
	case j.index.abortedCount > j.pageWriter.limits.maxLedgerRanges:
		return port.NewRefusal(protocol.CodeBackpressure, "aborted transactions are being moved to disk: retry")
	}
	return port.NewRefusal(protocol.CodeTxLimit, fmt.Sprintf("open transactions fill the shard's %d ranges: "+
		"end some, or use fewer partitions in each", j.maxRanges))
}

// addRangeClosings adds to w the changes that commit or abort a transaction's open ranges, up to maxWriteRows of them.
func (j *journalRanges) addRangeClosings(w *port.Write, o kafkatxn.Outcome) {
	rows := j.index.openRowsOf(o.Txn)
	for _, r := range rows[:min(len(rows), maxWriteRows)] {
		if o.Commit {
			r.addClosing(w, true)
		} else {
			j.addAbort(w, *r)
		}
	}
}

// addAbort adds the abort of r to w. If an aborted range of the same producer ends right before r, they are merged.
func (j *journalRanges) addAbort(w *port.Write, r rangeRow) {
	before := j.index.partitions[r.partition].abortedRowAt(r.producerID(), r.first-1)
	if before == nil || j.pendingTruncationCount > 0 {
		r.addClosing(w, false)
		return
	}
	r.first = before.first
	r.addClosing(w, false)
	w.Changes.Delete(rangeTable, before.key())
}

// closeRanges closes all ranges of a transaction, retrying refused writes, and then calls done.
func (j *journalRanges) closeRanges(o kafkatxn.Outcome, done func()) {
	if len(j.index.openRowsOf(o.Txn)) == 0 {
		done()
		return
	}
	w := &port.Write{AllowOnFullDisk: true}
	j.addRangeClosings(w, o)
	w.Done = func(refusal *port.Refusal) {
		if refusal != nil {
			j.retries.add(func() { j.closeRanges(o, done) })
			return
		}
		j.closeRanges(o, done)
	}
	propose(j.ledger, w)
}

func (j *journalRanges) onTrimmed(topic, partition uint16) {
	if t, ok := j.topics.Registry().Topic(topic); ok && j.collector != nil {
		id := kafkatxn.Partition{Topic: topic, Partition: partition, Incarnation: t.Incarnation}
		if p := j.index.partitions[id]; p != nil {
			j.collector.enqueue(p)
		}
	}
}

// tick runs a leader's due retries, deletes obsolete rows and writes pages. It returns when to call it again, or 0 if
// no call is needed.
func (j *journalRanges) tick(now time.Duration) time.Duration {
	if j.collector == nil {
		return 0
	}
	j.retries.runDue(now)
	j.collector.collectIfIdle()
	var resume time.Duration
	if j.pendingTruncationCount == 0 { // a page never changes, so its ranges must have their final ends
		resume = j.pageWriter.writeIfDue(now)
	}
	return cmp.Or(j.retries.schedule(now), resume) // a retry is due within retryDelay, so the writer can wait for it
}

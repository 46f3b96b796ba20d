package txnrange

import (
	"cmp"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// MaxRanges bounds the ranges in a journal's ledger, because every checkpoint encodes them.
	MaxRanges = 1 << 18
	// Beyond that bound, 1/reserveShare more is admitted for topics that hold less than 1/modestShare of it.
	reserveShare = 4
	modestShare  = 16
	// writeRows bounds the ranges of one write.
	writeRows = 2048
	// retryPause is how long a write that must succeed waits after a refusal.
	retryPause = 100 * time.Millisecond
)

// Ledger reads and writes the keyed tables of a journal's ledger.
type Ledger interface {
	Table(id ledger.TableID) *ledger.Table
	// Propose starts a write. If it returns a refusal, w.Done is not called.
	Propose(w *port.Write) *port.Refusal
	// Do runs f where it may call the other methods, unless the loop has stopped. Any goroutine may call it.
	Do(f func()) bool
}

// Partitions is a journal's partitions, as its delivery loop and its shard have them.
type Partitions interface {
	// Show makes the readers of a partition follow its rows.
	Show(p *Partition)
	// Extent describes the partition that has those numbers now, whatever its incarnation.
	Extent(id kafkatxn.Partition) Extent
	// OpenGates takes effect before any later append.
	OpenGates(gates []port.Gate)
	// ReadControl passes the value of a control record to then, possibly before it returns. The value is valid only
	// during that call. It is nil if the partition has no such record at that sequence.
	ReadControl(id kafkatxn.Partition, at wal.Sequence, then func(value []byte, err error))
	// Tiny is true in tests that treat a few aborts like millions.
	Tiny() bool
}

// Extent is what a leader has of a partition.
type Extent struct {
	// Start is where the committed trims have left it, and Last its last committed sequence.
	Start, Last wal.Sequence
	// Damaged: it is quarantined, so Last may be too low.
	Damaged bool
	// Orphan: the node continues alone, and keeps the messages although its metadata never received their topic.
	Orphan bool
}

// journal has the ranges of one journal. Call it in the turn of that journal's loop or during a pause.
type journal struct {
	ledger     Ledger
	partitions Partitions
	topics     *port.Topics
	index      *index
	reader     *pageReader // nil until show

	// Only a leader uses these.
	limit       int
	opening     int // ranges in writes that have not ended
	overhanging int // rows that bound has yet to end
	retries     retries
	collector   *collector
	writer      *pageWriter
}

// retries holds work that starts again after retryPause.
type retries struct {
	work []func()
	at   time.Duration // 0 until tick has seen the work
}

func (q *retries) add(f func()) { q.work = append(q.work, f) }

func (q *retries) run(now time.Duration) {
	if q.at == 0 || now < q.at {
		return
	}
	work := q.work
	*q = retries{}
	for _, f := range work {
		f()
	}
}

// next returns when run is due, or 0.
func (q *retries) next(now time.Duration) time.Duration {
	if q.at == 0 && len(q.work) > 0 {
		q.at = now + retryPause
	}
	return q.at
}

func (j *journal) rowChanged(key string, value []byte) {
	p := j.index.apply(key, value)
	if p == nil || j.reader == nil {
		return
	}
	p.reader = j.reader
	if j.partitions.Show(p); j.collector != nil && value != nil {
		j.collector.consider(p)
	}
}

// show passes the recovered rows to their partitions, and from then on every change.
func (j *journal) show() {
	if j.reader == nil {
		j.reader = &pageReader{ledger: j.ledger, partitions: j.partitions, limits: usualLimits}
		if j.partitions.Tiny() {
			j.reader.limits = tinyLimits
		}
	}
	for _, p := range j.index.sorted() {
		p.reader = j.reader
		j.partitions.Show(p)
	}
}

// lead reopens the gates and returns the open ranges. A range whose outcome is decided gets its gate back too: that is
// its state between the decision and the closing write in any term.
func (j *journal) lead() (open []kafkatxn.Range) {
	j.collector = &collector{index: j.index, ledger: j.ledger, partitions: j.partitions, topics: j.topics,
		retries: &j.retries}
	j.writer = &pageWriter{index: j.index, ledger: j.ledger, partitions: j.partitions, topics: j.topics,
		collector: j.collector, limits: j.reader.limits}
	j.boundPages()
	var gates []port.Gate
	for key := range j.ledger.Table(rangeTable).All() {
		r := j.index.rows[key]
		if r == nil {
			continue
		}
		live := exists(j.topics.Registry(), r.partition)
		switch {
		case !r.aborted:
			open = append(open, r.asRange())
		case live && j.overhangs(r):
			j.overhanging++
			j.bound(func(w *port.Write) { r.close(w, false) })
		default:
			continue
		}
		if live {
			gates = append(gates, r.gate())
		}
	}
	if len(gates) > 0 {
		j.partitions.OpenGates(gates)
	}
	return open
}

// overhangs reports whether an aborted range reaches beyond its partition, where it would hide what its producer sends
// later. It was aborted during a quarantine or by a restore, or a repair has cut the partition short.
func (j *journal) overhangs(r *row) bool {
	e := j.partitions.Extent(r.partition)
	return r.last > e.Last && r.last >= r.first && !e.Damaged
}

// boundPages ends the references to pages that a repair has cut off their partitions.
func (j *journal) boundPages() {
	for _, p := range j.index.sorted() {
		if !exists(j.topics.Registry(), p.ID) {
			continue
		}
		if e := j.partitions.Extent(p.ID); newestAt(p.roots) > e.Last && !e.Damaged {
			j.overhanging++
			j.bound(func(w *port.Write) { cutRoots(w, p, e.Last) })
		}
	}
}

// bound commits, in a later turn, a change that ends a row at the end of its partition.
func (j *journal) bound(change func(*port.Write)) {
	w := &port.Write{Essential: true}
	change(w)
	w.Done = func(refusal *port.Refusal) {
		if refusal != nil {
			j.retries.add(func() { j.bound(change) })
			return
		}
		j.overhanging--
	}
	j.ledger.Do(func() { propose(j.ledger, w) })
}

func exists(topics *port.Registry, id kafkatxn.Partition) bool {
	t, ok := topics.Topic(id.Topic)
	return ok && t.Incarnation == id.Incarnation && id.Partition < t.Partitions
}

// propose reports every outcome through w.Done.
func propose(l Ledger, w *port.Write) {
	if refusal := l.Propose(w); refusal != nil {
		w.Done(refusal)
	}
}

// open gives a transaction a range in each of the partitions, which are distinct, and appends them to opened.
func (j *journal) open(
	t kafkatxn.Txn, startedMs uint64, ids []kafkatxn.Partition, opened []kafkatxn.Range,
	done func([]kafkatxn.Range, error),
) {
	w, next := &port.Write{}, 0
	var added []kafkatxn.Partition
	var err error
	for ; next < len(ids) && len(added) < writeRows; next++ {
		r := row{partition: ids[next], txn: t, startedMs: startedMs}
		if old := j.index.rows[string(r.key())]; old != nil && !old.aborted {
			opened = append(opened, old.asRange())
		} else if refusal := j.checkOpen(&r, old, len(added)); refusal != nil {
			err = refusal
		} else {
			r.open(w)
			added = append(added, r.partition)
		}
	}
	if err != nil || len(added) == 0 {
		done(opened, err)
		return
	}
	j.opening += len(added)
	w.Done = func(refusal *port.Refusal) {
		j.opening -= len(added)
		if refusal != nil {
			done(opened, refusal)
			return
		}
		for _, id := range added {
			r := row{partition: id, txn: t}
			if stored := j.index.rows[string(r.key())]; stored != nil {
				opened = append(opened, stored.asRange())
			}
		}
		j.open(t, startedMs, ids[next:], opened, done)
	}
	propose(j.ledger, w)
}

// checkOpen returns why r cannot be opened in addition to so many others, or nil. old is the row that has its key.
func (j *journal) checkOpen(r, old *row, others int) *port.Refusal {
	p := j.index.partitions[r.partition]
	switch {
	case !exists(j.topics.Registry(), r.partition):
		return port.Refused(protocol.CodeUnknownTopic, port.DeletedText)
	case old != nil || j.overhanging > 0 || p != nil && p.hasOpen(r.txn.Producer):
		return port.Refused(protocol.CodeBackpressure, "an earlier transaction is still being closed: retry")
	}
	return j.checkRoom(r.partition.Topic, len(j.index.rows)+j.opening+others)
}

// checkRoom returns why a topic gets no range while the ledger holds so many, or nil.
func (j *journal) checkRoom(topic uint16, held int) *port.Refusal {
	switch {
	case held < j.limit, held < j.limit+j.limit/reserveShare && j.index.byTopic[topic] < j.limit/modestShare:
		return nil
	case j.topics.FeatureLevel() < feature.AbortedRanges.Level:
		return port.Refused(protocol.CodeTxLimit, fmt.Sprintf("the shard has %d open or aborted transaction ranges, "+
			"which is the limit: run \"mortarmq cluster finalize\", or purge the topics with aborted transactions", j.limit))
	case j.index.hiding > j.writer.limits.resident:
		return port.Refused(protocol.CodeBackpressure, "aborted transactions are being moved to disk: retry")
	}
	return port.Refused(protocol.CodeTxLimit, fmt.Sprintf("open transactions fill the shard's %d ranges: "+
		"end some, or use fewer partitions in each", j.limit))
}

// addClosing adds the end of a transaction's ranges to w, as many as fit.
func (j *journal) addClosing(w *port.Write, o kafkatxn.Outcome) {
	rows := j.index.rowsOf(o.Txn)
	for _, r := range rows[:min(len(rows), writeRows)] {
		if o.Commit {
			r.close(w, true)
		} else {
			j.addAbort(w, *r)
		}
	}
}

// addAbort adds the abort of r to w. It absorbs an aborted range of its producer that ends right before it.
func (j *journal) addAbort(w *port.Write, r row) {
	before := j.index.partitions[r.partition].rowAt(r.producerID(), r.first-1)
	if before == nil || j.overhanging > 0 {
		r.close(w, false)
		return
	}
	r.first = before.first
	r.close(w, false)
	w.Changes.Delete(rangeTable, before.key())
}

// close ends all ranges of a transaction, however long that takes.
func (j *journal) close(o kafkatxn.Outcome, done func()) {
	if len(j.index.rowsOf(o.Txn)) == 0 {
		done()
		return
	}
	w := &port.Write{Essential: true}
	j.addClosing(w, o)
	w.Done = func(refusal *port.Refusal) {
		if refusal != nil {
			j.retries.add(func() { j.close(o, done) })
			return
		}
		j.close(o, done)
	}
	propose(j.ledger, w)
}

func (j *journal) trimmed(topic, partition uint16) {
	if t, ok := j.topics.Registry().Topic(topic); ok && j.collector != nil {
		id := kafkatxn.Partition{Topic: topic, Partition: partition, Incarnation: t.Incarnation}
		if p := j.index.partitions[id]; p != nil {
			j.collector.consider(p)
		}
	}
}

// tick does what is due and returns when to call it again, or 0.
func (j *journal) tick(now time.Duration) time.Duration {
	if j.collector == nil {
		return 0
	}
	j.retries.run(now)
	j.collector.step()
	var resume time.Duration
	if j.overhanging == 0 { // a page never changes, so its ranges must have their final ends
		resume = j.writer.step(now)
	}
	return cmp.Or(j.retries.next(now), resume) // retries are never far off
}

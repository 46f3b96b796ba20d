package delivery

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxParcels bounds the parcels of a journal. At the limit delayed messages hold back their segments.
	maxParcels = 1 << 18
	// maxCopyTime is how long copying may go on before the trim is made up to where it has come.
	maxCopyTime = 20 * time.Second
	// maxDeletes is the most rows that one write deletes.
	maxDeletes = 4096
)

var (
	errTooManyParcels = fmt.Errorf("the shard's timer store has reached its limit of %d parcels", maxParcels)
	errTooLarge       = errors.New("a delayed batch is too large to be copied")
	errNoTimerTopic   = errors.New("topic " + TimerTopic + " does not exist yet")
)

// timerStore is a leader's state of the parcels in one journal. Its tasks run one after the other, each with one write under way.
type timerStore struct {
	part        *partition // of TimerTopic; nil until that exists
	incarnation uint64
	// garbage are the keys of rows whose parcels are not in use any more. They are deleted before anything else is written.
	garbage []string
	tasks   container.Deque[func()] // the first one is running
	warned  time.Duration
}

func (ts *timerStore) run(task func()) {
	if ts.tasks.Push(task); ts.tasks.Len() == 1 {
		task()
	}
}

func (ts *timerStore) endTask() {
	if ts.tasks.Pop(); ts.tasks.Len() > 0 {
		(*ts.tasks.Front())()
	}
}

func (d *Loop) useTimerTopic(id uint16) {
	t, _ := d.host.Topic(id)
	for i := range t.Partitions {
		if d.s.cfg.Place(id, i) == d.journal {
			d.timers.store.part, d.timers.store.incarnation = d.partition(id, i), t.Incarnation
			return
		}
	}
}

// dropParcels takes the parcels for which drop is true out of use, and reports whether there were any.
func (d *Loop) dropParcels(p *partition, drop func(*parcel) bool) bool {
	ts, before := &d.timers.store, len(p.parcels)
	p.parcels = slices.DeleteFunc(p.parcels, func(pc *parcel) bool {
		if !drop(pc) {
			return false
		}
		ts.garbage = append(ts.garbage, string(pc.key()))
		return true
	})
	return len(p.parcels) < before
}

// writeThen calls then with the outcome of w.
func (d *Loop) writeThen(w *Write, then func(error)) {
	w.Done = func(r *Refusal) {
		if r != nil {
			then(r)
		} else {
			then(nil)
		}
	}
	if err := d.Write(w); err != nil {
		then(err)
	}
}

// deleteGarbage deletes the rows of dropped parcels.
func (d *Loop) deleteGarbage(then func(error)) {
	ts := &d.timers.store
	n := min(len(ts.garbage), maxDeletes)
	if n == 0 {
		ts.garbage = nil
		then(nil)
		return
	}
	w := &Write{Essential: true}
	for _, key := range ts.garbage[:n] {
		w.Changes.Delete(parcelTable, []byte(key))
	}
	d.writeThen(w, func(err error) {
		if err != nil {
			then(err)
			return
		}
		ts.garbage = ts.garbage[n:]
		d.deleteGarbage(then)
	})
}

// writeParcel commits a parcel's records and its row, and then sets pc.at.
func (d *Loop) writeParcel(pc *parcel, records []byte, then func(error)) {
	ts, key := &d.timers.store, pc.key()
	if ts.part == nil {
		then(errNoTimerTopic)
		return
	}
	w := new(Write)
	w.Changes.Put(parcelTable, key, pc.value())
	w.Messages = []WriteMessage{{
		Topic: ts.part.topic, Partition: ts.part.id, Incarnation: ts.incarnation, Record: wal.Record{Value: records}, SequenceAt: w.Changes.Len() - 8,
	}}
	d.writeThen(w, func(err error) {
		if err == nil {
			value, _ := d.Table(parcelTable).Get(key)
			stored, _ := decodeParcel(string(key), value)
			pc.at = stored.at
		}
		then(err)
	})
}

// copyJob copies the delayed records that the trim of one topic would remove from one journal.
type copyJob struct {
	d     *Loop
	topic Topic
	found []wal.Beginning
	// ranges are still to be copied, by partition and then oldest first.
	ranges   []wal.DelayedRange
	deadline time.Duration
	done     func([]wal.Beginning)

	parcel  *parcel // being filled
	records []byte
}

// KeepDelayed prepares the trim that a store has found: it copies the delayed messages that have to stay. done gets the beginnings that are
// safe then, which may be fewer or earlier. It is called during this pause or later on a loop.
func (s *Service) KeepDelayed(e *wal.Expiry, done func([]wal.Beginning)) {
	t, _ := s.cfg.Host.Topic(e.Topic)
	d := s.loopOf(e.Topic, e.Found[0].Partition)
	ts, job := &d.timers.store, &copyJob{d: d, topic: t, found: e.Found, done: done}
	for _, b := range e.Found {
		if p := d.known(e.Topic, b.Partition); p != nil { // these are left from a trim that was given up
			d.dropParcels(p, func(pc *parcel) bool { return pc.span.First >= sequence(p.begin()) })
		}
	}
	for _, r := range e.Delayed {
		p := d.known(e.Topic, r.Partition)
		if p == nil || mutant.Is("delayed-not-copied") {
			continue
		}
		if r.First = max(r.First, p.begin()); r.First < r.Next && (r.DueMs >= r.CutoffMs || p.mayBeHeld(r.First, r.Next-1)) {
			job.ranges = append(job.ranges, r)
		}
	}
	switch {
	case len(job.ranges) == 0 && len(ts.garbage) == 0:
		done(e.Found)
	case len(job.ranges) == 0 || ts.part != nil:
		ts.run(job.start)
	default:
		s.cfg.Host.EnsureTopic(TimerTopic, uint16(len(s.loops)), func(id uint16, err error) {
			if err != nil {
				job.giveUp(job.ranges[0].First, err)
				done(job.found)
				return
			}
			d.useTimerTopic(id)
			ts.run(job.start)
		})
	}
}

// mayBeHeld reports whether a group that retention waits for may have passed a message from first to last and not finished it.
func (p *partition) mayBeHeld(first, last wal.Sequence) bool {
	return slices.ContainsFunc(p.readers, func(rd *reader) bool {
		return !rd.group.looks && rd.cur.MayHold(sequence(first), sequence(last))
	})
}

// held reports whether such a group has passed a message of a delayed record and not finished it.
func (p *partition) held(rec *wal.Record) bool {
	for _, rd := range p.readers {
		for seq := rec.Sequence; seq <= rec.Last() && !rd.group.looks; seq++ {
			if rd.cur.Holds(sequence(seq), dueMs(rec)) {
				return true
			}
		}
	}
	return false
}

func (j *copyJob) start() {
	j.deadline = j.d.real + maxCopyTime
	j.d.deleteGarbage(func(err error) {
		if err != nil {
			j.found, j.ranges = nil, nil
		}
		j.fill()
	})
}

// fill collects the records of the next parcel.
func (j *copyJob) fill() {
	d := j.d
	var p *partition
	if len(j.ranges) > 0 {
		p = d.known(j.topic.ID, j.ranges[0].Partition)
	}
	if t, ok := d.host.Topic(j.topic.ID); len(j.ranges) > 0 && (p == nil || !ok || t.Incarnation != j.topic.Incarnation) {
		j.found, j.ranges = nil, nil
	}
	if len(j.ranges) > 0 && d.real >= j.deadline {
		j.giveUp(j.ranges[0].First, nil)
	}
	if len(j.ranges) == 0 {
		j.done(j.found)
		d.timers.store.endTask()
		return
	}
	r := &j.ranges[0]
	s := &scan{part: p, next: r.First, last: r.Next - 1}
	s.visit = func(rec *wal.Record) bool { return dueMs(rec) < r.CutoffMs && !p.held(rec) || j.add(r, rec) }
	s.done = func(err error) { j.filled(p, s.next, err) }
	j.parcel, j.records = nil, j.records[:0]
	d.startScan(s)
}

// add reports whether the record fits the parcel.
func (j *copyJob) add(r *wal.DelayedRange, rec *wal.Record) bool {
	at, size := len(j.records), wal.RecordSize(len(rec.Key), len(rec.Value))
	first, last := sequence(rec.Sequence), sequence(rec.Last())
	switch {
	case size > wal.MaxValueLen || last-first >= ledger.MaxSpanWidth:
		return false
	case j.parcel == nil:
		j.parcel = &parcel{
			topic: j.topic.ID, partition: r.Partition, incarnation: j.topic.Incarnation, bySize: r.BySize,
			span: ledger.NewSpan(first, last, rec.TimestampMs, dueMs(rec)),
		}
	case at+size > j.d.timers.limits.parcelBytes || last-j.parcel.span.First >= ledger.MaxSpanWidth:
		return false
	default:
		j.parcel.span.Add(first, last, rec.TimestampMs, dueMs(rec))
	}
	j.records = slices.Grow(j.records, size)[:at+size]
	wal.PutRecord(j.records[at:], rec)
	return true
}

// filled writes the parcel, which has what is to be kept of the first range before next.
func (j *copyJob) filled(p *partition, next wal.Sequence, err error) {
	r, pc := &j.ranges[0], j.parcel
	safe := next
	if pc != nil {
		safe = wal.Sequence(pc.span.First)
	}
	written := func(err error) {
		switch {
		case err != nil:
			j.giveUp(safe, err)
		case next < r.Next:
			r.First = next
		default:
			j.ranges = j.ranges[1:]
		}
		if err == nil && pc != nil {
			p.parcels = append(p.parcels, pc)
		}
		j.fill()
	}
	switch {
	case j.d.known(p.topic, p.id) != p: // the topic was deleted
		j.fill()
	case err != nil:
		written(err)
	case pc == nil && next < r.Next:
		written(errTooLarge)
	case pc == nil:
		written(nil)
	case j.d.Table(parcelTable).Len() >= maxParcels:
		written(errTooManyParcels)
	default:
		j.d.writeParcel(pc, j.records, written)
	}
}

// giveUp ends the job. The trims stop before what has not been copied, which begins at safe in the first range.
func (j *copyJob) giveUp(safe wal.Sequence, err error) {
	d := j.d
	j.ranges[0].First = safe
	if ts := &d.timers.store; err != nil && !errors.Is(err, wal.ErrNoMemory) && (ts.warned == 0 || d.real-ts.warned >= time.Hour) {
		ts.warned = max(d.real, 1)
		d.log.Warn("cannot copy delayed messages to the timer store; keeping their segments", logevent.TimerCopyFailed.Attr(),
			slog.String("topic", j.topic.Name), slog.Int("partition", int(j.ranges[0].Partition)), slog.Uint64("sequence", uint64(safe)), slog.Any("err", err))
	}
	limits := make(map[uint16]wal.Sequence)
	for _, r := range slices.Backward(j.ranges) {
		limits[r.Partition] = r.First
	}
	for i, b := range j.found {
		if limit, ok := limits[b.Partition]; ok {
			j.found[i].First = min(b.First, limit)
		}
	}
	j.ranges = nil
}

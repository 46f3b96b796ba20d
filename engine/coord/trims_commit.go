package coord

import (
	"cmp"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/wal"
)

// maxTrimmed bounds the partitions of one commit, at up to 52 bytes each.
const maxTrimmed = 2048

// trimWriter commits a leader's trims, in the steps that package trim describes.
type trimWriter struct {
	status  *status
	meta    *metadata.State
	log     *metaLog
	loops   *pauser
	changes *topicChanges
	local   *localTrims
	losses  *lossReport
	do      func(func()) // runs a function on the coordinator's goroutine

	// queues has the jobs of each topic. The first one is running.
	queues map[*metadata.Topic][]*trimJob
	// lost has the holes that have yet to be recorded.
	lost map[trim.Key]wal.Sequence
	// tidy: no move was interrupted and no topic deleted since the last call of settle. settleAt paces those calls.
	tidy     bool
	settleAt time.Duration
	level    uint16 // the feature level at the last tick
}

// trimJob is a batch of moves in one topic, by partition.
type trimJob struct {
	topic *metadata.Topic
	moves []trim.Move
	steps [][4]trim.State // for each move
	done  func(error)
}

// lead shows readers where the partitions begin, and what they have lost, when the node begins to lead.
func (w *trimWriter) lead() {
	w.local.lead()
	w.lost, w.level = w.losses.find(), w.meta.FeatureLevel()
	w.local.each(func(t *metadata.Topic, partition uint16, s trim.State) {
		s.Lost = max(s.Lost, w.lost[w.local.key(t, partition)])
		w.local.show(t, partition, s)
	})
}

// commit commits and applies moves, which ascend by partition. done is called once, possibly before it returns. After
// an error some of them may have taken effect.
func (w *trimWriter) commit(t *metadata.Topic, moves []trim.Move, done func(error)) {
	conditional := func(m trim.Move) bool { return m.Start < m.First || w.local.state(t, m.Partition).HasPlan() }
	switch {
	case len(moves) == 0:
		done(nil)
	case len(moves) > maxTrimmed:
		w.commit(t, moves[:maxTrimmed], func(err error) {
			if err != nil {
				done(err)
				return
			}
			w.do(func() { w.commit(t, moves[maxTrimmed:], done) })
		})
	case t.Settings.Compacted() || len(w.queues[t]) > 0 || slices.ContainsFunc(moves, conditional):
		w.enqueue(&trimJob{topic: t, moves: moves, done: done})
	default:
		w.commitUnconditional(t, moves, done)
	}
}

// removal returns the move for retention or a purge, which leave nothing before first but the timer store's parcels.
func (w *trimWriter) removal(t *metadata.Topic, partition uint16, first wal.Sequence) trim.Move {
	m := trim.Move{Partition: partition, First: first}
	if !delivery.IsHidden(t.Name) { // whose records may have been moved
		m.Start = w.loops.paused().RangesWithoutParcels(t.ID, partition, first)[0].To
	}
	return m
}

// remove is commit for the removal of what lies before some beginnings. New groups start after them at once.
func (w *trimWriter) remove(t *metadata.Topic, found []wal.Beginning, done func(error)) {
	var moves []trim.Move
	for _, b := range found {
		s := w.local.state(t, b.Partition)
		startMatters := t.Settings.Compacted() || s.Lost > s.Start && !delivery.IsHidden(t.Name)
		if b.First > w.local.first(t, b.Partition, s) || startMatters && b.First > max(s.Start, 1) {
			moves = append(moves, w.removal(t, b.Partition, b.First))
			w.loops.paused().AnnounceTrim(t.ID, b.Partition, b.First)
		}
	}
	slices.SortFunc(moves, func(a, b trim.Move) int { return cmp.Compare(a.Partition, b.Partition) })
	w.commit(t, moves, func(err error) {
		for _, m := range moves {
			if err != nil && w.exists(t) {
				w.loops.paused().CancelTrim(t.ID, m.Partition, m.First)
			}
		}
		done(err)
	})
}

// keepStarts stores the starts of a topic whose compaction has just been turned on.
func (w *trimWriter) keepStarts(t *metadata.Topic) {
	var moves []trim.Move
	for i := range t.Partitions {
		if first := w.local.first(t, i, w.local.state(t, i)); first > 1 {
			moves = append(moves, trim.Move{Partition: i, Start: first})
		}
	}
	w.commit(t, moves, func(error) {}) // without them readers see a gap at the beginning
}

func (w *trimWriter) exists(t *metadata.Topic) bool {
	return w.meta.Topic(t.ID) == t && !w.changes.deleting[t.ID]
}

// check returns why nothing may be proposed for a topic, or nil.
func (w *trimWriter) check(t *metadata.Topic) error {
	if !w.exists(t) {
		return unknownTopic(t.Name)
	}
	return cmp.Or(w.status.leading(), w.status.writable())
}

func (w *trimWriter) commitUnconditional(t *metadata.Topic, moves []trim.Move, done func(error)) {
	m := &metadata.TopicTrimmed{Topic: t.ID}
	for _, move := range moves {
		m.Parts = append(m.Parts, metadata.TrimmedPart{Partition: move.Partition, First: uint64(move.First)})
	}
	err := w.check(t)
	if err == nil {
		err = w.log.propose(m, func(err error) {
			if err == nil {
				w.local.applyMutation(m)
			}
			done(err)
		})
	}
	if err != nil {
		done(err)
	}
}

func (w *trimWriter) enqueue(job *trimJob) {
	w.queues[job.topic] = append(w.queues[job.topic], job)
	if len(w.queues[job.topic]) == 1 {
		w.start(job)
	}
}

func (w *trimWriter) start(job *trimJob) {
	for _, m := range job.moves {
		m.Lost = w.lost[w.local.key(job.topic, m.Partition)]
		job.steps = append(job.steps, w.local.state(job.topic, m.Partition).CommitSteps(m, w.local.elected()))
	}
	w.step(job, 0, nil)
}

// step commits the difference between the stored states and those after a step, and continues with the next one.
func (w *trimWriter) step(job *trimJob, n int, err error) {
	t := job.topic
	if err != nil || n == len(job.steps[0]) {
		w.finish(job, err)
		return
	}
	if err := w.check(t); err != nil {
		w.finish(job, err)
		return
	}
	writes, mutation := make([]port.Write, len(w.local.journals)), &metadata.TopicTrimmed{Topic: t.ID}
	for i, m := range job.moves {
		switch key, was, s := w.local.key(t, m.Partition), w.local.state(t, m.Partition), job.steps[i][n]; {
		case s.Receipt != was.Receipt:
			s.Receipt.Put(&writes[w.local.place(t.ID, m.Partition)].Changes, key)
		case s.Plan != was.Plan:
			s.Plan.Put(&writes[0].Changes, key)
		case s.Trim > was.Trim:
			mutation.Parts = append(mutation.Parts, metadata.TrimmedPart{Partition: m.Partition, First: uint64(s.Trim)})
		}
	}
	next := func(err error) { w.step(job, n+1, err) }
	if len(mutation.Parts) == 0 {
		w.write(writes, next)
	} else if err := w.log.propose(mutation, next); err != nil {
		next(err)
	}
}

// write commits each journal's write unless it is empty, and calls done with the first error.
func (w *trimWriter) write(writes []port.Write, done func(error)) {
	var failure error
	open := 1
	ended := func(err error) {
		failure = cmp.Or(failure, err)
		if open--; open == 0 {
			done(failure)
		}
	}
	for journal, loop := range w.loops.paused().Loops() {
		write := &writes[journal]
		if write.Changes.Len() == 0 {
			continue
		}
		open++
		write.Essential = true
		write.Done = func(r *port.Refusal) {
			var err error
			if r != nil {
				err = r
			}
			w.do(func() { ended(err) })
		}
		if err := loop.Write(write); err != nil {
			ended(err)
		}
	}
	ended(nil)
}

// finish applies whatever the job has committed, and starts the topic's next one.
func (w *trimWriter) finish(job *trimJob, err error) {
	t := job.topic
	for _, m := range job.moves {
		if w.meta.Topic(t.ID) == t && w.status.leading() == nil {
			w.local.apply(t, m.Partition)
		}
		if err == nil {
			delete(w.lost, w.local.key(t, m.Partition))
		}
	}
	w.tidy = w.tidy && err == nil
	w.losses.prune()
	job.done(err)
	w.queues[t] = w.queues[t][1:]
	if len(w.queues[t]) == 0 {
		delete(w.queues, t)
	} else {
		w.do(func() { w.start(w.queues[t][0]) })
	}
}

// tick precedes the checks of retention and compaction, which drop the parcels of interrupted moves. It returns when it
// is due again.
func (w *trimWriter) tick() (next time.Duration, due bool) {
	if level := w.meta.FeatureLevel(); level != w.level {
		w.level = level
		w.local.each(w.local.showStart)
	}
	if w.tidy || w.status.writable() != nil {
		return 0, false
	}
	if w.status.now >= w.settleAt {
		w.tidy, w.settleAt = true, w.status.now+trimRetry
		w.settle()
	}
	return w.settleAt, !w.tidy
}

// settle completes or gives up interrupted moves, and deletes the rows of deleted topics.
func (w *trimWriter) settle() {
	moves := map[*metadata.Topic][]trim.Move{}
	w.local.each(func(t *metadata.Topic, partition uint16, s trim.State) {
		if w.lost[w.local.key(t, partition)] != 0 || !s.IsSettled(w.local.elected()) {
			moves[t] = append(moves[t], trim.Move{Partition: partition})
		}
	})
	for _, t := range w.meta.Topics() {
		for batch := range slices.Chunk(moves[t], maxTrimmed) {
			w.enqueue(&trimJob{topic: t, moves: batch, done: func(error) {}})
		}
	}
	w.deleteGarbage()
}

func (w *trimWriter) deleteGarbage() {
	writes, deleted := make([]port.Write, len(w.local.journals)), 0
	for journal, loop := range w.loops.paused().Loops() {
		for _, table := range []ledger.TableID{trim.PlanTable, trim.ReceiptTable} {
			for row := range loop.Table(table).All() {
				switch k := trim.ParseKey(row); {
				case w.local.topicOf(k) != nil:
				case deleted == maxTrimmed:
					w.tidy = false
				default:
					deleted++
					writes[journal].Changes.Delete(table, []byte(row))
					w.local.forget(k)
				}
			}
		}
	}
	w.write(writes, func(err error) { w.tidy = w.tidy && err == nil })
}

// topicDeleted has the topic's rows deleted, if there may be any.
func (w *trimWriter) topicDeleted() {
	w.losses.prune()
	w.tidy = w.tidy && w.loops.paused().Loops()[0].Table(trim.PlanTable).Len() == 0
}

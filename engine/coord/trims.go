package coord

import (
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// trimRetry is how soon a follower looks again for parcels that it lacked, and a leader repeats a failed commit.
const trimRetry = time.Second

// localTrims carries out committed trims on this node, as far as it has what replaces their segments. See package trim.
type localTrims struct {
	opts   *Options
	status *status
	meta   *metadata.State
	store  Store
	loops  *pauser
	ids    *topicIDs
	place  Placement

	journals []followedJournal
	// retryAt is when a follower repeats the trims that it has put off, or 0.
	retryAt time.Duration
	// metadataAhead: the metadata's snapshot may have trims whose plans have not been applied yet.
	metadataAhead bool
	// assumed stands in for the plans that were lost with journal 0, until new ones are committed.
	assumed map[trim.Key]trim.Plan
	salvage salvage

	mu     sync.RWMutex
	starts map[trim.Key]uint64 // see Coordinator.LogStart
}

// followedJournal is what a follower tracks of one journal. Its delivery loop appends to changed.
type followedJournal struct {
	changed []trim.Key
	// complete: every parcel row has its record. A catch-up's snapshot can be ahead of the records, but rounds keep
	// both in step. checked: that was found not to be so, until the next retry.
	complete, checked bool
	// unfinished: its catch-up has not ended, so it may lack anything. See Coordinator.CatchupEnded.
	unfinished bool
}

func (l *localTrims) key(t *metadata.Topic, partition uint16) trim.Key {
	return trim.Key{Topic: t.ID, Partition: partition, Incarnation: l.ids.incarnation(t.ID)}
}

// topicOf returns nil unless the metadata has the partition.
func (l *localTrims) topicOf(k trim.Key) *metadata.Topic {
	if t := l.meta.Topic(k.Topic); t != nil && k.Partition < t.Partitions && k.Incarnation == l.ids.incarnation(t.ID) {
		return t
	}
	return nil
}

func (l *localTrims) stored(t *metadata.Topic, partition uint16) trim.State {
	loops := l.loops.paused().Loops()
	own := loops[0]
	if len(loops) > 1 {
		own = loops[l.place(t.ID, partition)]
	}
	return trim.Load(l.key(t, partition), wal.Sequence(t.First(partition)),
		loops[0].Table(trim.PlanTable), own.Table(trim.ReceiptTable))
}

// state is stored, corrected for what this node has lost.
func (l *localTrims) state(t *metadata.Topic, partition uint16) trim.State {
	s := l.stored(t, partition)
	s.Receipt = l.salvage.receipt(l.key(t, partition), s.Receipt)
	if plan := l.assumed[l.key(t, partition)]; s.From < plan.To {
		s.Plan = plan
	}
	if mutant.Is("trim-on-other-journal") {
		s.Unconditional = s.Trim
	}
	if s.Released > s.Trim && !l.elected() && !l.knowsParcels(t, partition) {
		s.Released, s.Prepared = s.Trim, s.Released // as if that trim had never been committed
	}
	return s
}

// knowsParcels reports whether metadata that lags behind a partition's journal has what it takes to serve its parcels.
func (l *localTrims) knowsParcels(t *metadata.Topic, partition uint16) bool {
	if t.Settings.Compacted() || t.Name == compact.Topic {
		return l.meta.TopicByName(compact.Topic) != nil
	}
	for row := range l.loops.paused().ParcelRows(l.place(t.ID, partition), compact.Topic) {
		if ownerOf(row) == l.key(t, partition) {
			return false
		}
	}
	return l.meta.TopicByName(delivery.TimerTopic) != nil
}

func ownerOf(row compact.Row) trim.Key {
	return trim.Key{Topic: row.Topic, Partition: row.Partition, Incarnation: row.Incarnation}
}

// each visits the partitions that have been trimmed, or were about to be.
func (l *localTrims) each(visit func(*metadata.Topic, uint16, trim.State)) {
	if l.status.quarantined != "" {
		return
	}
	for _, t := range l.meta.Topics() {
		for i := range t.Partitions {
			if s := l.state(t, i); s != (trim.State{Trim: 1}) && l.ids.journalAgrees(t.ID, i) {
				visit(t, i, s)
			}
		}
	}
}

func (l *localTrims) elected() bool { return !l.opts.onlyCopy() }

// first returns the sequence before which this node needs no segments.
func (l *localTrims) first(t *metadata.Topic, partition uint16, s trim.State) wal.Sequence {
	switch {
	case !l.status.standby:
		return s.LeaderFirst(l.elected())
	case s.Released > s.UnconditionalFirst() && l.hasParcels(l.place(t.ID, partition)):
		return max(s.UnconditionalFirst(), min(s.Released, s.Trim)) // older metadata may lack the parcels' topic
	}
	return s.UnconditionalFirst()
}

func (l *localTrims) hasParcels(journal int) bool {
	j := &l.journals[journal]
	if j.unfinished {
		return false
	}
	if !j.complete && !j.checked {
		j.checked, j.complete = true, len(l.loops.paused().MissingParcels(journal)) == 0
	}
	if !j.complete && l.retryAt == 0 {
		l.retryAt = l.status.now + trimRetry
	}
	return j.complete
}

// show tells readers where a partition begins, and returns the result of first.
func (l *localTrims) show(t *metadata.Topic, partition uint16, s trim.State) wal.Sequence {
	first := l.first(t, partition, s)
	if first > 1 {
		l.loops.paused().SetFirstSequence(t.ID, partition, first)
	}
	l.showStart(t, partition, s)
	return first
}

func (l *localTrims) showStart(t *metadata.Topic, partition uint16, s trim.State) {
	start := delivery.Start{Removed: s.Start, Lost: s.Lost}
	switch {
	case feature.Level(l.meta.FeatureLevel()) < feature.LogStart.Level: // a leader of level 3 would not keep it
	case t.Settings.Compacted():
		start.Earliest = s.Start
		l.mu.Lock()
		l.starts[l.key(t, partition)] = uint64(s.Start)
		l.mu.Unlock()
	default: // for when compaction is turned on; a pass's receipt can reach a follower before that setting does
		start.Earliest = s.UnconditionalFirst()
	}
	l.loops.paused().RaiseLogStart(t.ID, partition, start)
}

// remove is show, and has the store remove the segments.
func (l *localTrims) remove(t *metadata.Topic, partition uint16, s trim.State) {
	if l.metadataAhead && l.status.standby {
		return
	}
	first := l.show(t, partition, s)
	if !l.elected() && (l.status.standby || l.salvage.held(t, partition)) { // the losses are known once it leads
		first = s.Start
	}
	if first > 1 {
		segmentDeletion{l, t, partition, first}.applyCommitted(s)
	}
}

// apply follows a commit that may have moved a partition's beginning.
func (l *localTrims) apply(t *metadata.Topic, partition uint16) {
	if !l.ids.journalAgrees(t.ID, partition) {
		return
	}
	if l.remove(t, partition, l.state(t, partition)); !l.status.standby {
		l.loops.paused().Expire(t.ID, partition)
	}
}

// applyMutation follows a trim in the metadata.
func (l *localTrims) applyMutation(m *metadata.TopicTrimmed) {
	t := l.meta.Topic(m.Topic)
	if t == nil {
		return
	}
	l.opts.Logger.Debug("retention removed messages", logevent.RetentionRemoved.Attr(),
		"topic", t.Name, "partitions", len(m.Parts))
	for _, p := range m.Parts {
		l.apply(t, p.Partition)
	}
}

// reapply repeats every trim, because a store may have stopped before it had removed everything.
func (l *localTrims) reapply() { l.each(l.remove) }

// follow has a follower's loops call wake when rows have changed. attend must follow.
func (l *localTrims) follow(wake func()) {
	for i, loop := range l.loops.paused().Loops() {
		j := &l.journals[i]
		changed := func(key string, _ []byte) {
			j.changed = append(j.changed, trim.ParseKey(key))
			if len(j.changed) == 1 {
				wake()
			}
		}
		loop.Table(trim.PlanTable).Watch(changed)
		loop.Table(trim.ReceiptTable).Watch(changed)
	}
}

// lead ends follow.
func (l *localTrims) lead() {
	for i, loop := range l.loops.paused().Loops() {
		l.journals[i].changed = nil
		loop.Table(trim.PlanTable).Watch(nil)
		loop.Table(trim.ReceiptTable).Watch(nil)
	}
	l.retryAt = 0
}

// attend applies the rows that have changed on a follower.
func (l *localTrims) attend() {
	l.loops.paused()
	for i := range l.journals {
		changed := l.journals[i].changed
		l.journals[i].changed = nil
		for _, k := range changed {
			if t := l.topicOf(k); t == nil {
				l.forget(k)
			} else if l.status.quarantined == "" {
				l.apply(t, k.Partition)
			}
		}
	}
}

// tick repeats the trims that a follower has put off, and returns when it is due again.
func (l *localTrims) tick() (next time.Duration, due bool) {
	if l.retryAt != 0 && l.status.now >= l.retryAt {
		l.retryAt = 0
		for i := range l.journals {
			l.journals[i].checked = false
		}
		l.reapply()
	}
	return l.retryAt, l.retryAt != 0
}

func (l *localTrims) forget(k trim.Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.starts, k)
}

// LogStart returns the sequence before which retention and purges have removed the messages of a compacted partition.
// Below feature level 4 it is 1. Any goroutine may call it.
func (c *Coordinator) LogStart(t *Topic, partition uint16) uint64 {
	return c.trims.logStart(trim.Key{Topic: t.ID, Partition: partition, Incarnation: t.Incarnation})
}

func (l *localTrims) logStart(k trim.Key) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return max(l.starts[k], 1)
}

// SetUnapplied reports, after the last replay, what a cluster node has not applied. pending, which is borrowed, has the
// rounds of journal 0 that are not known to be committed. unfinished marks the journals with an interrupted catch-up.
func (c *Coordinator) SetUnapplied(pending []*wal.Round, unfinished []bool) {
	for i := range c.trims.journals {
		c.trims.journals[i].unfinished = unfinished[i]
	}
	c.trims.metadataAhead = unfinished[0]
	var rec wal.Record
	for _, r := range pending {
		for i := range r.Entries {
			if e := &r.Entries[i]; e.Stream.Kind == wal.Metadata {
				wal.PeekRecord(r.Data(e), &rec)
				c.trims.metadataAhead = c.trims.metadataAhead || uint64(rec.Sequence) <= c.meta.MutationID()
			}
		}
	}
}

// CatchupEnded reports that a journal that SetUnapplied has marked as unfinished is complete. A node knows that only
// once it has reopened the engine. Any goroutine may call it.
func (c *Coordinator) CatchupEnded(journal int) {
	c.mailbox.do(func() {
		c.trims.journals[journal].unfinished = false
		if journal == 0 { // its source took the snapshots of the metadata and of the plans together
			c.trims.metadataAhead = false
		}
		c.trims.reapply()
	})
}

// caughtUp reports that the rounds of journal 0 have reached the metadata's snapshot.
func (l *localTrims) caughtUp() {
	if l.metadataAhead {
		l.metadataAhead = false
		l.reapply()
	}
}

// EachTrimmed calls do, after the last replay, for every partition that no longer begins with its first message on this
// node. Sequences before first must not be assigned again.
func (c *Coordinator) EachTrimmed(do func(topic, partition uint16, first wal.Sequence)) {
	c.trims.each(func(t *metadata.Topic, partition uint16, s trim.State) {
		first := s.LocalFirst()
		if c.trims.metadataAhead && (t.Settings.Compacted() || delivery.IsHidden(t.Name)) {
			first = max(s.Unconditional, s.Start, s.Released)
		}
		_, last := c.pauser.paused().Extent(t.ID, partition)
		if last == 0 && t.Settings.Compacted() && !c.status.standby && s.LacksParcels(false) {
			first = s.Trim // no segment is left to serve, and no round is pending; see lossReport
		}
		if first > 1 {
			do(t.ID, partition, first)
		}
	})
}

package coord

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// DefaultRetentionEvery is how often the leader looks for expired messages.
	DefaultRetentionEvery = 30 * time.Second
	// MinRetention and MaxRetention bound the time for which messages are kept.
	MinRetention = metadata.MinRetentionMs * time.Millisecond
	MaxRetention = metadata.MaxRetentionMs * time.Millisecond

	// Segments are removed whole, so a quiet partition starts a new one after 1/rollShare of the retention time, or
	// after a third of RetentionEvery if that is longer.
	rollShare = 8
)

// retention removes old messages. The leader asks its stores which segments exceed a topic's limits and proposes a
// trim, the new first message of each partition. Once that commits, every node removes what lies before it. So all
// nodes keep the same messages, except for those that share a segment with later ones.
type retention struct {
	opts     *Options
	status   *status
	meta     *metadata.State
	trims    *trimWriter
	store    Store
	loops    *pauser
	changes  *topicChanges
	ids      *topicIDs
	shares   *shareRules
	do       func(func()) // runs a function on the coordinator's goroutine
	journals int

	next     time.Duration                 // when the next check is due
	asked    int                           // outstanding responses of stores
	limits   map[uint16]metadata.Retention // by topic: what the stores were asked with
	trimming map[uint16]int                // by topic: trims that are being prepared or committed
	holds    retentionHolds
	held     heldTrims

	afterTrims map[uint16]func() // by topic; see whenNotTrimming
}

// limitsOf returns a topic's effective retention. Dead-letter topics have a default.
func (r *retention) limitsOf(t *metadata.Topic) metadata.Retention {
	if t.Settings.Retention == (metadata.Retention{}) && r.opts.DLQRetention > 0 && isDeadLetterTopic(t.Name) {
		return metadata.Retention{Ms: uint64(r.opts.DLQRetention.Milliseconds()), Unread: true}
	}
	return t.Settings.Retention
}

// checkSupported returns an error unless every node understands the mutations that came with retention.
func (r *retention) checkSupported() error {
	if r.opts.KnowRetention() {
		return nil
	}
	return fmt.Errorf("a node of the cluster has an older version without retention, or has not been seen since "+
		"this node started: upgrade all nodes first, or try again in a few minutes: %w", protocol.CodeMetadataReadOnly)
}

func (r *retention) checkSoon() { r.next = 0 }

// recheckHolds brings the next check forward after a deletion or a reset that may have ended a hold.
func (r *retention) recheckHolds(topic string) {
	if len(r.holds.byTopic[topic]) > 0 {
		r.checkSoon()
	}
}

// forget drops the state of a deleted topic, so that a check in progress cannot trim the next topic with its id.
func (r *retention) forget(topic uint16) {
	delete(r.limits, topic)
	r.held.drop(topic)
	r.trims.topicDeleted()
}

// tick starts a check if one is due, and returns when the next one will be.
func (r *retention) tick() (next time.Duration, due bool) {
	now := r.status.now
	switch {
	case r.meta.Limited() == 0 && r.meta.TopicByName(delivery.TimerTopic) == nil:
		r.report()
		return 0, false
	case r.status.writable() != nil:
		return 0, false
	case !r.opts.KnowRetention():
		return now + r.opts.RetentionEvery, true
	case now >= r.next:
		r.next = now + r.opts.RetentionEvery
		if r.asked == 0 {
			r.check()
		}
	}
	return r.next, true
}

func (r *retention) check() {
	for _, t := range r.meta.Topics() {
		limits := r.limitsOf(t)
		if limits.Limited() && t.Settings.Deletes() && r.trimming[t.ID] == 0 && !r.changes.deleting[t.ID] {
			r.askStores(t, limits)
		}
	}
	// The timer store keeps only the parcels of delayed messages that are still needed.
	if t := r.meta.TopicByName(delivery.TimerTopic); t != nil && r.trimming[t.ID] == 0 {
		r.proposeTrim(t, r.loops.paused().ReclaimParcels())
	}
	if r.asked == 0 {
		r.report()
	}
}

// report ends a check by publishing what keeps messages from being removed.
func (r *retention) report() {
	r.held.report()
	r.holds.publish()
}

// askStores asks every store which segments exceed a topic's limits.
func (r *retention) askStores(t *metadata.Topic, limits metadata.Retention) {
	needed := r.loops.paused().Needed(t, limits.Unread)
	if needed == nil {
		return
	}
	r.limits[t.ID] = limits
	now := r.opts.AgingMs(time.Duration(limits.Ms) * time.Millisecond)
	ask := wal.Expiry{Topic: t.ID, Bytes: int64(limits.Bytes), Needed: needed, NowMs: now, KeepDelayed: !limits.Unread}
	ask.Done = func(e *wal.Expiry) { r.do(func() { r.storeResponded(e) }) }
	if limits.Ms > 0 && limits.Ms < now {
		ask.BeforeMs = now - limits.Ms
		ask.RollMs = now - min(max(limits.Ms/rollShare, uint64(r.opts.RetentionEvery.Milliseconds()/3)), now)
	}
	if r.loops.paused().TimersEnabled() {
		ask.CopyAfterMs = uint64(max(r.opts.RetentionEvery.Milliseconds(), 1))
	}
	if expired := r.loops.paused().ExpireParcels(t, &ask); !r.changes.byName.busy(t.Name) {
		r.proposeTrim(t, expired)
	}
	for journal := range r.journals {
		e := ask
		r.asked++
		r.store.Expire(journal, &e)
	}
}

func (r *retention) storeResponded(e *wal.Expiry) {
	r.asked--
	t, limits := r.meta.Topic(e.Topic), r.limits[e.Topic]
	if t != nil { // after a lost journal, a store may have added partitions that the metadata lacks
		e.Found = slices.DeleteFunc(e.Found, func(b wal.Beginning) bool { return b.Partition >= t.Partitions })
		e.Delayed = slices.DeleteFunc(e.Delayed, func(d wal.DelayedRange) bool { return d.Partition >= t.Partitions })
	}
	for rest := e.Held; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Partition == rest[0].Partition {
			n++
		}
		r.holds.attribute(r.loops.paused().Holders(e.Topic, rest[0].Partition), rest[:n])
		rest = rest[n:]
	}
	if r.asked == 0 {
		clear(r.limits)
		r.report()
	}
	switch {
	case len(e.Found) == 0 || !r.mayTrim(t, limits):
	case r.shares.follows(t):
		r.held.hold(t, e, limits)
	default:
		r.startTrim(t, e, limits)
	}
}

// confirm carries out a share's held trims up to the given number.
func (r *retention) confirm(t *metadata.Topic, upTo uint64) {
	if !r.held.waiting(t.ID) || r.trimming[t.ID] > 0 {
		return
	}
	if r.held.wait(t.ID) > 0 {
		r.checkSoon() // more has expired meanwhile
	}
	for _, h := range r.held.take(t.ID, upTo) {
		r.startTrim(t, h.expiry, h.limits)
	}
}

// startTrim sets aside the delayed messages in the segments that a store has found, and then proposes the trim.
func (r *retention) startTrim(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	if !r.mayTrim(t, limits) {
		return
	}
	if e.KeepDelayed && e.CopyAfterMs == 0 && r.loops.paused().TimersEnabled() {
		return // the feature level was raised meanwhile, which changes the meaning of Needed
	}
	id, incarnation := t.ID, r.ids.incarnation(t.ID)
	r.trimming[id]++
	r.loops.paused().KeepDelayed(e, func(found []wal.Beginning) {
		r.do(func() {
			r.endTrim(id)
			if t := r.meta.Topic(id); r.ids.incarnation(id) == incarnation && r.mayTrim(t, limits) {
				r.proposeTrim(t, r.unneeded(t, limits, found))
			}
		})
	})
}

// proposeTrim commits those of found that move a partition's beginning. The next check repeats a failure.
func (r *retention) proposeTrim(t *metadata.Topic, found []wal.Beginning) {
	r.trimming[t.ID]++
	r.trims.remove(t, found, func(error) { r.endTrim(t.ID) })
}

// whenNotTrimming calls f, now or in a later turn, when no trim of a topic is being prepared or committed. The caller
// holds the topic's change, so there is one caller at a time, and only a pass that is running can begin a trim.
func (r *retention) whenNotTrimming(topic uint16, f func()) {
	if r.trimming[topic] == 0 {
		f()
		return
	}
	if r.afterTrims == nil {
		r.afterTrims = map[uint16]func(){}
	}
	r.afterTrims[topic] = f
}

func (r *retention) endTrim(topic uint16) {
	r.trimming[topic]--
	if r.trimming[topic] == 0 {
		delete(r.trimming, topic)
		if f := r.afterTrims[topic]; f != nil {
			delete(r.afterTrims, topic)
			r.do(func() { r.whenNotTrimming(topic, f) }) // a pass may end meanwhile
		}
	}
}

// mayTrim reports whether what was found under limits still applies to t, which may be nil.
func (r *retention) mayTrim(t *metadata.Topic, limits metadata.Retention) bool {
	return t != nil && r.status.isLeader() && !r.changes.deleting[t.ID] && r.opts.KnowRetention() &&
		!r.changes.byName.busy(t.Name) && limits.Limited() && r.limitsOf(t) == limits && t.Settings.Deletes()
}

// unneeded returns those of found that take nothing from a group. A group may have been reset or created meanwhile.
func (r *retention) unneeded(t *metadata.Topic, limits metadata.Retention, found []wal.Beginning) []wal.Beginning {
	needed := r.loops.paused().Needed(t, limits.Unread)
	return slices.DeleteFunc(found, func(b wal.Beginning) bool {
		return needed == nil || needed[b.Partition] != 0 && b.First > needed[b.Partition]
	})
}

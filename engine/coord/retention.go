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

	// Segments are removed whole, so a quiet partition starts a new one after 1/rollsPerRetention of the retention
	// time, or after a third of RetentionEvery if that is longer.
	rollsPerRetention = 8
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
	loops    *loopPauser
	changes  *topicChanges
	ids      *topicIDs
	shares   *shareRules
	post     func(func()) // runs a function on the coordinator's goroutine
	journals int

	nextCheckAt   time.Duration                 // when the next check is due
	pendingScans  int                           // outstanding responses of stores
	scannedLimits map[uint16]metadata.Retention // by topic: the limits of the scans in progress
	trimsInFlight map[uint16]int                // by topic: trims that are being prepared or committed
	groupHolds    retentionHolds
	unconfirmed   heldTrims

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

func (r *retention) checkSoon() { r.nextCheckAt = 0 }

// recheckHolds brings the next check forward after a deletion or a reset that may have ended a hold.
func (r *retention) recheckHolds(topic string) {
	if len(r.groupHolds.byTopic[topic]) > 0 {
		r.checkSoon()
	}
}

// forgetTopic drops the state of a deleted topic, so that a check in progress cannot trim the next topic with its id.
func (r *retention) forgetTopic(topic uint16) {
	delete(r.scannedLimits, topic)
	r.unconfirmed.dropTopic(topic)
	r.trims.onTopicDeleted()
}

// tick starts a check if one is due, and returns when the next one will be.
func (r *retention) tick() (next time.Duration, due bool) {
	now := r.status.now
	switch {
	case r.meta.Limited() == 0 && r.meta.TopicByName(delivery.TimerTopic) == nil:
		r.publishHolds()
		return 0, false
	case r.status.checkWritable() != nil:
		return 0, false
	case !r.opts.KnowRetention():
		return now + r.opts.RetentionEvery, true
	case now >= r.nextCheckAt:
		r.nextCheckAt = now + r.opts.RetentionEvery
		if r.pendingScans == 0 {
			r.startCheck()
		}
	}
	return r.nextCheckAt, true
}

// startCheck looks for expired messages in every topic that has limits and is not being trimmed or deleted.
func (r *retention) startCheck() {
	for _, t := range r.meta.Topics() {
		limits := r.limitsOf(t)
		if limits.Limited() && t.Settings.Deletes() && r.trimsInFlight[t.ID] == 0 && !r.changes.deleting[t.ID] {
			r.scanStores(t, limits)
		}
	}
	// The timer store keeps only the parcels of delayed messages that are still needed.
	if t := r.meta.TopicByName(delivery.TimerTopic); t != nil && r.trimsInFlight[t.ID] == 0 {
		r.proposeTrim(t, r.loops.ensurePaused().ReclaimParcels())
	}
	if r.pendingScans == 0 {
		r.publishHolds()
	}
}

// publishHolds ends a check by publishing what keeps messages from being removed.
func (r *retention) publishHolds() {
	r.unconfirmed.reportOverdue()
	r.groupHolds.publish()
}

// scanStores asks every store which segments exceed a topic's limits.
func (r *retention) scanStores(t *metadata.Topic, limits metadata.Retention) {
	needed := r.loops.ensurePaused().Needed(t, limits.Unread)
	if needed == nil {
		return
	}
	r.scannedLimits[t.ID] = limits
	now := r.opts.AgingMs(time.Duration(limits.Ms) * time.Millisecond)
	request := wal.Expiry{Topic: t.ID, Bytes: int64(limits.Bytes), Needed: needed, NowMs: now,
		KeepDelayed: !limits.Unread}
	request.Done = func(e *wal.Expiry) { r.post(func() { r.onScanDone(e) }) }
	if limits.Ms > 0 && limits.Ms < now {
		request.BeforeMs = now - limits.Ms
		request.RollMs = now -
			min(max(limits.Ms/rollsPerRetention, uint64(r.opts.RetentionEvery.Milliseconds()/3)), now)
	}
	if r.loops.ensurePaused().TimersEnabled() {
		request.CopyAfterMs = uint64(max(r.opts.RetentionEvery.Milliseconds(), 1))
	}
	if expired := r.loops.ensurePaused().ExpireParcels(t, &request); !r.changes.byName.inFlight(t.Name) {
		r.proposeTrim(t, expired)
	}
	for journal := range r.journals {
		e := request
		r.pendingScans++
		r.store.Expire(journal, &e)
	}
}

// onScanDone handles a store's list of expired segments. It records which groups hold some of them back, and starts to
// trim the rest. A follower share first waits for a confirmation.
func (r *retention) onScanDone(e *wal.Expiry) {
	r.pendingScans--
	t, limits := r.meta.Topic(e.Topic), r.scannedLimits[e.Topic]
	if t != nil {
		exempt := func(partition uint16) bool {
			// After a lost journal, a store may have added partitions that the metadata lacks.
			return partition >= t.Partitions || (e.KeepDelayed && r.trims.local.salvage.awaitsPurge(t, partition))
		}
		e.Found = slices.DeleteFunc(e.Found, func(b wal.Beginning) bool { return exempt(b.Partition) })
		e.Delayed = slices.DeleteFunc(e.Delayed, func(d wal.DelayedRange) bool { return exempt(d.Partition) })
	}
	for rest := e.Held; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Partition == rest[0].Partition {
			n++
		}
		r.groupHolds.chargeGroups(r.loops.ensurePaused().Holders(e.Topic, rest[0].Partition), rest[:n])
		rest = rest[n:]
	}
	if r.pendingScans == 0 {
		clear(r.scannedLimits)
		r.publishHolds()
	}
	switch {
	case len(e.Found) == 0 || !r.mayTrim(t, limits):
	case r.shares.isFollower(t):
		r.unconfirmed.holdTrim(t, e, limits)
	default:
		r.startTrim(t, e, limits)
	}
}

// startConfirmedTrims starts a share's held trims up to the given number, unless the topic is being trimmed already.
func (r *retention) startConfirmedTrims(t *metadata.Topic, upTo uint64) {
	if !r.unconfirmed.isWaiting(t.ID) || r.trimsInFlight[t.ID] > 0 {
		return
	}
	if r.unconfirmed.overdueWait(t.ID) > 0 {
		r.checkSoon() // more has expired meanwhile
	}
	for _, h := range r.unconfirmed.takeUpTo(t.ID, upTo) {
		r.startTrim(t, h.expiry, h.limits)
	}
}

// startTrim copies the delayed messages out of the expired segments into parcels, and then proposes the trim.
func (r *retention) startTrim(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	if !r.mayTrim(t, limits) {
		return
	}
	if e.KeepDelayed && e.CopyAfterMs == 0 && r.loops.ensurePaused().TimersEnabled() {
		return // the feature level was raised meanwhile, which changes the meaning of Needed
	}
	id, incarnation := t.ID, r.ids.incarnation(t.ID)
	r.trimsInFlight[id]++
	r.loops.ensurePaused().KeepDelayed(e, func(found []wal.Beginning) {
		r.post(func() {
			r.endTrim(id)
			if t := r.meta.Topic(id); r.ids.incarnation(id) == incarnation && r.mayTrim(t, limits) {
				r.proposeTrim(t, r.withoutNeeded(t, limits, found))
			}
		})
	})
}

// proposeTrim commits the trims in found that move a partition's beginning. If that fails, the next check finds them
// again.
func (r *retention) proposeTrim(t *metadata.Topic, found []wal.Beginning) {
	r.trimsInFlight[t.ID]++
	r.trims.commitRemoval(t, found, func(error) { r.endTrim(t.ID) })
}

// whenNotTrimming calls f, now or in a later turn, when no trim of a topic is being prepared or committed. The caller
// must have begun a change of the topic. That excludes other callers, and any new trim except that of a running
// compaction pass.
func (r *retention) whenNotTrimming(topic uint16, f func()) {
	if r.trimsInFlight[topic] == 0 {
		f()
		return
	}
	if r.afterTrims == nil {
		r.afterTrims = map[uint16]func(){}
	}
	r.afterTrims[topic] = f
}

func (r *retention) endTrim(topic uint16) {
	r.trimsInFlight[topic]--
	if r.trimsInFlight[topic] == 0 {
		delete(r.trimsInFlight, topic)
		if f := r.afterTrims[topic]; f != nil {
			delete(r.afterTrims, topic)
			r.post(func() { r.whenNotTrimming(topic, f) }) // a pass may end meanwhile
		}
	}
}

// mayTrim reports whether a trim that was computed under limits may still be proposed for t, which may be nil.
func (r *retention) mayTrim(t *metadata.Topic, limits metadata.Retention) bool {
	return t != nil && r.status.isLeader() && !r.changes.deleting[t.ID] && r.opts.KnowRetention() &&
		!r.changes.byName.inFlight(t.Name) && limits.Limited() && r.limitsOf(t) == limits && t.Settings.Deletes()
}

// withoutNeeded drops from found the trims that would delete a message that a group needs. A group may have been reset
// or created since the scan.
func (r *retention) withoutNeeded(t *metadata.Topic, limits metadata.Retention, found []wal.Beginning) []wal.Beginning {
	needed := r.loops.ensurePaused().Needed(t, limits.Unread)
	return slices.DeleteFunc(found, func(b wal.Beginning) bool {
		return needed == nil || (needed[b.Partition] != 0 && b.First > needed[b.Partition])
	})
}

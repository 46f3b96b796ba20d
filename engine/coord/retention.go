package coord

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// DefaultRetentionEvery is how often the leader looks for expired messages.
	DefaultRetentionEvery = 30 * time.Second
	// MinRetention and MaxRetention bound the time for which messages are kept.
	MinRetention = metadata.MinRetentionMs * time.Millisecond
	MaxRetention = metadata.MaxRetentionMs * time.Millisecond

	// Only whole segments can be removed, so a partition with little traffic must start a new segment from time to
	// time. It does so segmentRollsPerRetentionTime times within its retention time, but at most three times within
	// Options.RetentionEvery.
	segmentRollsPerRetentionTime = 8
)

// retention removes old messages. The leader asks its stores which segments exceed a topic's limits, and proposes a
// trim, which gives the new first sequence of each partition. Once the trim commits, every node deletes its segments
// before that sequence. All nodes therefore keep the same messages, except for older ones that share a segment with
// retained ones.
type retention struct {
	opts              *Options
	nodeStatus        *nodeStatus
	meta              *metadata.State
	trimWriter        *trimWriter
	store             port.Store
	loopPauser        *loopPauser
	topicChanges      *topicChanges
	topicIDs          *topicIDs
	spreadRules       *spreadTopicRules
	postToCoordinator func(func()) // runs a function on the coordinator's goroutine
	journalCount      int

	nextCheckAt        time.Duration                 // when the next check is due
	pendingScanCount   int                           // calls of Store.Expire that have not completed
	limitsBeingScanned map[uint16]metadata.Retention // by topic: the limits of the scans in progress
	inFlightTrimCounts map[uint16]int                // by topic: trims that are being prepared or committed
	groupHolds         retentionHolds
	unconfirmedTrims   unconfirmedTrims

	trimWaiters map[uint16]func() // by topic: the callback that whenNotTrimming has postponed
}

// limitsOf returns a topic's effective retention. Dead-letter topics have a default.
func (r *retention) limitsOf(t *metadata.Topic) metadata.Retention {
	if t.Settings.Retention == (metadata.Retention{}) && r.opts.DLQRetention > 0 && isDeadLetterTopic(t.Name) {
		return metadata.Retention{Ms: uint64(r.opts.DLQRetention.Milliseconds()), Unread: true}
	}
	return t.Settings.Retention
}

func (r *retention) scheduleCheckNow() { r.nextCheckAt = 0 }

// recheckIfHeldBack schedules a retention check at once if consumer groups were holding back the topic's retention.
// Call it after a deletion, purge or reset, since the groups may then no longer need the expired messages.
func (r *retention) recheckIfHeldBack(topic string) {
	if len(r.groupHolds.byTopic[topic]) > 0 {
		r.scheduleCheckNow()
	}
}

// forgetTopic drops the state of a deleted topic, so that a check in progress cannot trim the next topic with its id.
func (r *retention) forgetTopic(topic uint16) {
	delete(r.limitsBeingScanned, topic)
	r.unconfirmedTrims.dropTopic(topic)
	r.trimWriter.onTopicDeleted()
}

// tick starts a check if one is due, and returns when the next one will be.
func (r *retention) tick() (next time.Duration, due bool) {
	now := r.nodeStatus.leaseNow
	switch {
	case r.meta.Limited() == 0 && r.meta.TopicByName(port.TimerTopic) == nil:
		r.reportRetentionBlockers()
		return 0, false
	case r.nodeStatus.checkWritable() != nil:
		return 0, false
	case now >= r.nextCheckAt:
		r.nextCheckAt = now + r.opts.RetentionEvery
		if r.pendingScanCount == 0 {
			r.startCheck()
		}
	}
	return r.nextCheckAt, true
}

// startCheck looks for expired messages in every topic that has limits and is not being trimmed or deleted.
func (r *retention) startCheck() {
	for _, t := range r.meta.Topics() {
		limits := r.limitsOf(t)
		if limits.Limited() && t.Settings.Deletes() &&
			r.inFlightTrimCounts[t.ID] == 0 && !r.topicChanges.deletingTopicIDs[t.ID] {
			r.scanStores(t, limits)
		}
	}
	// Trim the timer store's hidden topic, so that it keeps only the parcels that are still needed.
	if t := r.meta.TopicByName(port.TimerTopic); t != nil && r.inFlightTrimCounts[t.ID] == 0 {
		r.proposeTrim(t, r.loopPauser.ensurePaused().ReclaimParcels())
	}
	if r.pendingScanCount == 0 {
		r.reportRetentionBlockers()
	}
}

// reportRetentionBlockers ends a check. It reports the overdue trims and the consumer groups that keep expired messages
// from being removed.
func (r *retention) reportRetentionBlockers() {
	r.unconfirmedTrims.reportOverdue()
	r.groupHolds.publish()
}

// scanStores asks every store which segments exceed a topic's limits.
func (r *retention) scanStores(t *metadata.Topic, limits metadata.Retention) {
	request, ok := r.newExpiry(t, limits)
	if !ok {
		return
	}
	r.limitsBeingScanned[t.ID] = limits
	request.Done = func(e *wal.Expiry) { r.postToCoordinator(func() { r.onScanDone(e) }) }
	r.expireParcels(t, &request, limits)
	for journal := range r.journalCount {
		e := request
		r.pendingScanCount++
		r.store.Expire(journal, &e)
	}
}

// newExpiry returns the request for the stores. It reports false while a cursor is being created or reset.
func (r *retention) newExpiry(t *metadata.Topic, limits metadata.Retention) (request wal.Expiry, ok bool) {
	needed := r.loopPauser.ensurePaused().OldestNeededSeqs(t, limits.Unread)
	now := r.opts.AgingMs(time.Duration(limits.Ms) * time.Millisecond)
	request = wal.Expiry{Topic: t.ID, Bytes: int64(limits.Bytes), Needed: needed, NowMs: now,
		KeepDelayed: !limits.Unread, CopyAfterMs: uint64(max(r.opts.RetentionEvery.Milliseconds(), 1))}
	if limits.Ms > 0 && limits.Ms < now {
		request.BeforeMs = now - limits.Ms
		request.RollMs = now -
			min(max(limits.Ms/segmentRollsPerRetentionTime, uint64(r.opts.RetentionEvery.Milliseconds()/3)), now)
	}
	return request, needed != nil
}

// findExpired makes the scans of a check of t, whose settings need not be in effect, and removes nothing. Unless it
// returns an error, it calls done on the coordinator with the result of each journal, or with none if t has no limits.
func (r *retention) findExpired(t *metadata.Topic, done func([]*wal.Expiry)) error {
	limits := r.limitsOf(t)
	if !limits.Limited() || !t.Settings.Deletes() {
		done(nil)
		return nil
	}
	request, ok := r.newExpiry(t, limits)
	if !ok {
		return fmt.Errorf("a group of the topic is being created or reset: try again: %w", protocol.CodeBackpressure)
	}
	scans, pending := make([]*wal.Expiry, r.journalCount), r.journalCount
	request.RollMs = 0
	request.AwaitWriteback = limits.Bytes > 0 // by the time of the check, the newest messages count too
	request.Done = func(e *wal.Expiry) {
		r.postToCoordinator(func() {
			r.dropExemptPartitions(t, e)
			if pending--; pending == 0 {
				done(scans)
			}
		})
	}
	for journal := range scans {
		scans[journal] = new(request)
		r.store.Expire(journal, scans[journal])
	}
	return nil
}

// dropExemptPartitions removes the partitions that retention must leave alone from the result of a scan.
func (r *retention) dropExemptPartitions(t *metadata.Topic, e *wal.Expiry) {
	exempt := func(partition uint16) bool {
		// After a lost journal, a store may have added partitions that the metadata lacks.
		return partition >= t.Partitions ||
			(e.KeepDelayed && r.trimWriter.localTrims.salvage.lossNeedsPurge(t, partition))
	}
	e.Found = slices.DeleteFunc(e.Found, func(b wal.Beginning) bool { return exempt(b.Partition) })
	e.Delayed = slices.DeleteFunc(e.Delayed, func(d wal.DelayedRange) bool { return exempt(d.Partition) })
}

// expireParcels applies a topic's limits to the messages that have left its segments for parcels. Like segments, they
// wait for a confirmation if the topic's definition is only a copy. Such a topic is never compacted.
func (r *retention) expireParcels(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	loops := r.loopPauser.ensurePaused()
	if r.spreadRules.copiesDefinition(t) {
		r.unconfirmedTrims.holdParcels(t, e, limits, loops.FindExpiredParcels(t, e))
		return
	}
	if starts := loops.ExpireParcels(t, e); !r.topicChanges.byName.inFlight(t.Name) {
		r.proposeTrim(t, starts)
	}
}

// onScanDone handles a store's list of expired segments. It records which groups still need some of them, and starts to
// trim the rest. In a spread topic whose definition is copied from another replica group, the trim first waits until
// that copy is confirmed; see unconfirmedTrims.
func (r *retention) onScanDone(e *wal.Expiry) {
	r.pendingScanCount--
	t, limits := r.meta.Topic(e.Topic), r.limitsBeingScanned[e.Topic]
	if t != nil {
		r.dropExemptPartitions(t, e)
	}
	for rest := e.Held; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Partition == rest[0].Partition {
			n++
		}
		r.groupHolds.addHeldSegments(
			r.loopPauser.ensurePaused().OldestNeededByGroup(e.Topic, rest[0].Partition), rest[:n],
		)
		rest = rest[n:]
	}
	if r.pendingScanCount == 0 {
		clear(r.limitsBeingScanned)
		r.reportRetentionBlockers()
	}
	switch {
	case len(e.Found) == 0 || !r.mayTrim(t, limits):
	case r.spreadRules.copiesDefinition(t):
		r.unconfirmedTrims.holdSegments(t, e, limits)
	default:
		r.startTrim(t, e, limits)
	}
}

// startConfirmedTrims starts those unconfirmedTrims of t whose numbers are at most upTo, unless the topic is being
// trimmed already.
func (r *retention) startConfirmedTrims(t *metadata.Topic, upTo uint64) {
	if !r.unconfirmedTrims.hasWaitingTrims(t.ID) || r.inFlightTrimCounts[t.ID] > 0 {
		return
	}
	if r.unconfirmedTrims.overdueWait(t.ID) > 0 {
		r.scheduleCheckNow() // more messages have probably expired during the long wait
	}
	for _, h := range r.unconfirmedTrims.takeUpTo(t.ID, upTo) {
		switch {
		case h.journal != allTimerStores:
			r.startTrim(t, h.scanResult, h.limits)
		case r.mayTrim(t, h.limits):
			r.loopPauser.ensurePaused().DropExpiredParcels(t, h.scanResult, h.parcels)
		}
	}
}

// startTrim copies the delayed messages out of the expired segments into parcels, and then proposes the trim.
func (r *retention) startTrim(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	if !r.mayTrim(t, limits) {
		return
	}
	id, incarnation := t.ID, r.topicIDs.incarnation(t.ID)
	r.inFlightTrimCounts[id]++
	r.loopPauser.ensurePaused().PreserveDelayedBeforeTrim(e, func(found []wal.Beginning) {
		r.postToCoordinator(func() {
			r.endTrim(id)
			if t := r.meta.Topic(id); r.topicIDs.incarnation(id) == incarnation && r.mayTrim(t, limits) {
				r.proposeTrim(t, r.withoutUnsafeTrims(t, limits, found))
			}
		})
	})
}

// proposeTrim commits a trim of t. The list found has the new first sequence of each partition; entries that would
// remove nothing are skipped. If the commit fails, the next check finds the same trims again.
func (r *retention) proposeTrim(t *metadata.Topic, found []wal.Beginning) {
	r.inFlightTrimCounts[t.ID]++
	r.trimWriter.commitRemoval(t, found, func(error) { r.endTrim(t.ID) })
}

// whenNotTrimming calls f, now or in a later turn, when no trim of a topic is being prepared or committed. The caller
// must have begun a change of the topic in topicChanges. That change guarantees that there is only one caller at a
// time, and that no new trim starts, except that of a compaction pass that is already running.
func (r *retention) whenNotTrimming(topic uint16, f func()) {
	if r.inFlightTrimCounts[topic] == 0 {
		f()
		return
	}
	if r.trimWaiters == nil {
		r.trimWaiters = map[uint16]func(){}
	}
	r.trimWaiters[topic] = f
}

func (r *retention) endTrim(topic uint16) {
	r.inFlightTrimCounts[topic]--
	if r.inFlightTrimCounts[topic] == 0 {
		delete(r.inFlightTrimCounts, topic)
		if f := r.trimWaiters[topic]; f != nil {
			delete(r.trimWaiters, topic)
			// Check again in that later turn, because a compaction pass may have started its trim by then.
			r.postToCoordinator(func() { r.whenNotTrimming(topic, f) })
		}
	}
}

// mayTrim reports whether a trim that was computed under limits may still be proposed for t, which may be nil.
func (r *retention) mayTrim(t *metadata.Topic, limits metadata.Retention) bool {
	return t != nil && r.nodeStatus.isLeader() && !r.topicChanges.deletingTopicIDs[t.ID] &&
		!r.topicChanges.byName.inFlight(t.Name) && limits.Limited() && r.limitsOf(t) == limits && t.Settings.Deletes()
}

// withoutUnsafeTrims filters the list found, dropping each trim that would delete a message that a group needs. This is
// checked again because a group may have been reset or created since the scan.
func (r *retention) withoutUnsafeTrims(
	t *metadata.Topic, limits metadata.Retention, found []wal.Beginning,
) []wal.Beginning {
	needed := r.loopPauser.ensurePaused().OldestNeededSeqs(t, limits.Unread)
	return slices.DeleteFunc(found, func(b wal.Beginning) bool {
		return needed == nil || (needed[b.Partition] != 0 && b.First > needed[b.Partition])
	})
}

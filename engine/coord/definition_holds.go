package coord

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// trimOverdueAfter is how long a spread topic's trim may wait for the topic's definition to be confirmed before it
	// is reported as overdue; see unconfirmedTrims.
	trimOverdueAfter = 10 * time.Second
	// confirmationGracePeriod is the longest that a new leader holds back the deliveries of a spread topic while it
	// waits for its copy of the topic's definition to be confirmed; see heldDeliveries.
	confirmationGracePeriod = 5 * time.Second
	// reservedGroupIdleExpiry is how long a reserved group may be unused before it is deleted. A reserved group is a
	// consumer group that is not in its spread topic's definition yet, and so far only holds a start position.
	reservedGroupIdleExpiry = 5 * time.Minute
)

// unconfirmedTrims delays retention in spread topics whose definition (settings and groups) is only a copy here. The
// original is in another replica group, the authority.
//
// The copy can be out of date without this replica group knowing it. Expired segments and parcels are therefore deleted
// only after a confirmation. A confirmation is a write of the whole definition, which was read from the authority after
// they were found.
type unconfirmedTrims struct {
	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	journalOf  port.Placement

	byTopic        map[uint16][]unconfirmedTrim // oldest first, at most one for each journal and one for parcels
	lastTrimNumber uint64                       // the number of the newest trim
	// overdueTopicCount is the number of topics whose oldest trim was overdue at the last retention check; see
	// trimOverdueAfter.
	overdueTopicCount atomic.Int64
	nextLogAt         time.Duration
}

// allTimerStores is the journal of an unconfirmedTrim that has parcels instead of segments.
const allTimerStores = -1

// unconfirmedTrim is one store's expired segments, or a topic's expired parcels, with the retention limits that they
// exceeded.
type unconfirmedTrim struct {
	number     uint64
	heldSince  time.Duration
	journal    int
	scanResult *wal.Expiry
	limits     metadata.Retention
	parcels    delivery.ParcelSet
}

func (h *unconfirmedTrims) hasWaitingTrims(topic uint16) bool { return len(h.byTopic[topic]) > 0 }

func (h *unconfirmedTrims) dropTopic(topic uint16) { delete(h.byTopic, topic) }

// holdSegments keeps the expired segments that a store has found until they are confirmed.
func (h *unconfirmedTrims) holdSegments(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	moves := func(b wal.Beginning) bool { return uint64(b.First) > t.First(b.Partition) }
	if slices.ContainsFunc(e.Found, moves) {
		h.addTrim(t.ID, unconfirmedTrim{journal: h.journalOf(t.ID, e.Found[0].Partition), scanResult: e, limits: limits})
	}
}

// holdParcels keeps a topic's expired parcels until they are confirmed.
func (h *unconfirmedTrims) holdParcels(
	t *metadata.Topic, e *wal.Expiry, limits metadata.Retention, parcels delivery.ParcelSet,
) {
	if len(parcels) > 0 {
		h.addTrim(t.ID, unconfirmedTrim{journal: allTimerStores, scanResult: e, limits: limits, parcels: parcels})
	}
}

// addTrim numbers a trim and makes it wait. It ignores the trim if an earlier one of the same journal is still waiting.
// Otherwise frequent retention checks could replace every trim before its confirmation arrived.
func (h *unconfirmedTrims) addTrim(topic uint16, trim unconfirmedTrim) {
	if slices.ContainsFunc(h.byTopic[topic], func(x unconfirmedTrim) bool { return x.journal == trim.journal }) {
		return
	}
	h.lastTrimNumber++
	trim.number, trim.heldSince = h.lastTrimNumber, h.nodeStatus.monotonicNow
	h.byTopic[topic] = append(h.byTopic[topic], trim)
}

// takeUpTo removes and returns those waiting trims of a topic whose number is at most upTo.
func (h *unconfirmedTrims) takeUpTo(topic uint16, upTo uint64) []unconfirmedTrim {
	held, n := h.byTopic[topic], 0
	for n < len(held) && held[n].number <= upTo {
		n++
	}
	h.byTopic[topic] = held[n:]
	if n == len(held) {
		h.dropTopic(topic)
	}
	return held[:n]
}

// overdueWait returns how long a topic's oldest trim has waited for a confirmation, or 0 if that is less than
// trimOverdueAfter.
func (h *unconfirmedTrims) overdueWait(topic uint16) time.Duration {
	if held := h.byTopic[topic]; len(held) > 0 && h.nodeStatus.monotonicNow-held[0].heldSince >= trimOverdueAfter {
		return h.nodeStatus.monotonicNow - held[0].heldSince
	}
	return 0
}

// reportOverdue publishes the number of topics with overdue trims, and logs a warning at most once per
// holdWarningInterval.
func (h *unconfirmedTrims) reportOverdue() {
	var overdue []uint16
	if len(h.byTopic) > 0 {
		overdue = slices.Sorted(maps.Keys(h.byTopic))
		overdue = slices.DeleteFunc(overdue, func(id uint16) bool { return h.overdueWait(id) == 0 })
	}
	h.overdueTopicCount.Store(int64(len(overdue)))
	if len(overdue) == 0 || h.nodeStatus.monotonicNow < h.nextLogAt {
		return
	}
	h.nextLogAt = h.nodeStatus.monotonicNow + holdWarningInterval
	h.opts.Logger.Warn("retention of spread topics waits for the controller to confirm their definition; "+
		"check \"mortarctl status\"", logevent.RetentionUnconfirmed.Attr(),
		"topics", len(overdue), "topic", h.meta.Topic(overdue[0]).Name, "waiting", h.overdueWait(overdue[0]))
}

// UnconfirmedShares returns the number of spread topics whose retention has waited too long for their definition to be
// confirmed. Only the leader knows it. Any goroutine may call it.
func (c *Coordinator) UnconfirmedShares() int {
	return int(c.retention.unconfirmedTrims.overdueTopicCount.Load())
}

// heldDeliveries holds back the deliveries of a spread topic while the local copy of its definition may differ from the
// original. The original is in another replica group, the authority.
//
// A group that is not in the definition yet (a reserved group) delivers nothing. After a change of leader, the copy may
// have missed changes, so all the topic's groups wait until it is confirmed. That wait ends after
// confirmationGracePeriod, because consumers must keep working while the authority or the controller is down.
type heldDeliveries struct {
	nodeStatus *nodeStatus
	meta       *metadata.State
	loopPauser *loopPauser
	membership *membership

	confirmedTopics          map[uint16]bool // by topic id; nil after the grace period
	graceStarted, graceEnded bool
	graceDeadline            time.Duration
}

func (h *heldDeliveries) forgetTopic(topic uint16) { delete(h.confirmedTopics, topic) }

func (h *heldDeliveries) awaitsConfirmation(t *metadata.Topic) bool {
	return !h.graceEnded && t.Stamp.Follows() && !h.confirmedTopics[t.ID]
}

// withholdsGroup reports whether a group's deliveries are held back.
func (h *heldDeliveries) withholdsGroup(g *metadata.Group) bool {
	t := h.meta.Topic(g.Topic)
	return t != nil && (t.Reserves(g) || h.awaitsConfirmation(t))
}

// releaseTopic lets the groups of a topic deliver without waiting for the end of the grace period.
func (h *heldDeliveries) releaseTopic(t *metadata.Topic) {
	if h.graceEnded || h.confirmedTopics[t.ID] {
		return
	}
	h.confirmedTopics[t.ID] = true
	for _, g := range h.membership.groupsOfTopic(t.ID) {
		h.loopPauser.pauseAndGetControl().OnGroupConfigured(g.id)
	}
}

// tick starts the grace period at its first call, and returns the period's deadline. When the deadline has passed, it
// lets all topics deliver that still wait for a confirmation.
func (h *heldDeliveries) tick() (next time.Duration, due bool) {
	if h.graceEnded {
		return 0, false
	}
	first := !h.graceStarted
	if first {
		h.graceStarted, h.graceDeadline = true, h.nodeStatus.leaseNow+confirmationGracePeriod
	} else if h.nodeStatus.leaseNow < h.graceDeadline {
		return h.graceDeadline, true
	}
	for _, route := range h.meta.Routes() {
		if t := h.meta.TopicByName(route.Topic); t != nil && h.awaitsConfirmation(t) {
			if first {
				return h.graceDeadline, true
			}
			h.releaseTopic(t)
		}
	}
	h.graceEnded, h.confirmedTopics = true, nil
	return 0, false
}

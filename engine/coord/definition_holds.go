package coord

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// trimReportDelay is how long a trim waits for its confirmation before that is reported.
	trimReportDelay = 10 * time.Second
	// confirmationGrace is how long a new leader holds back the deliveries of a follower share while it waits for a
	// confirmation.
	confirmationGrace = 5 * time.Second
	// reservationExpiry is how long a reserved group may be unused before it is deleted.
	reservationExpiry = 5 * time.Minute
)

// heldTrims delays retention in a follower share, a part of a spread topic that copies its settings and groups from
// another share, the authority. The copy may be outdated without the share knowing it. So expired segments are deleted
// only after a confirmation that was read from the authority after they were found.
type heldTrims struct {
	opts   *Options
	status *status
	meta   *metadata.State
	place  Placement

	byTopic    map[uint16][]heldTrim // oldest first, at most one for each journal
	lastNumber uint64                // the number of the newest
	// overdueTopics counts the topics that had waited for longer than trimReportDelay at the last retention check.
	overdueTopics atomic.Int64
	nextLogAt     time.Duration
}

// heldTrim is one store's list of expired segments, with the limits that they exceeded.
type heldTrim struct {
	number  uint64
	since   time.Duration
	journal int
	expiry  *wal.Expiry
	limits  metadata.Retention
}

func (h *heldTrims) isWaiting(topic uint16) bool { return len(h.byTopic[topic]) > 0 }

func (h *heldTrims) dropTopic(topic uint16) { delete(h.byTopic, topic) }

// holdTrim keeps a store's result until it is confirmed. It never replaces an earlier one of the same journal, so that
// frequent checks cannot outrun the confirmations.
func (h *heldTrims) holdTrim(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	journal := h.place(t.ID, e.Found[0].Partition)
	moves := func(b wal.Beginning) bool { return uint64(b.First) > t.First(b.Partition) }
	held := func(x heldTrim) bool { return x.journal == journal }
	if slices.ContainsFunc(e.Found, moves) && !slices.ContainsFunc(h.byTopic[t.ID], held) {
		h.lastNumber++
		h.byTopic[t.ID] = append(h.byTopic[t.ID], heldTrim{h.lastNumber, h.status.realNow, journal, e, limits})
	}
}

// takeUpTo removes and returns a topic's trims up to the given number.
func (h *heldTrims) takeUpTo(topic uint16, upTo uint64) []heldTrim {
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

// overdueWait returns how long a topic's retention has waited, or 0 if that is less than trimReportDelay.
func (h *heldTrims) overdueWait(topic uint16) time.Duration {
	if held := h.byTopic[topic]; len(held) > 0 && h.status.realNow-held[0].since >= trimReportDelay {
		return h.status.realNow - held[0].since
	}
	return 0
}

// reportOverdue publishes and logs the topics that wait for too long.
func (h *heldTrims) reportOverdue() {
	var overdue []uint16
	if len(h.byTopic) > 0 {
		overdue = slices.Sorted(maps.Keys(h.byTopic))
		overdue = slices.DeleteFunc(overdue, func(id uint16) bool { return h.overdueWait(id) == 0 })
	}
	h.overdueTopics.Store(int64(len(overdue)))
	if len(overdue) == 0 || h.status.realNow < h.nextLogAt {
		return
	}
	h.nextLogAt = h.status.realNow + holdLogEvery
	h.opts.Logger.Warn("retention of spread topics waits for the controller to confirm their definition; "+
		"check \"mortarctl status\"", logevent.RetentionUnconfirmed.Attr(),
		"topics", len(overdue), "topic", h.meta.Topic(overdue[0]).Name, "waiting", h.overdueWait(overdue[0]))
}

// UnconfirmedShares returns the number of shares whose retention waits for a confirmation of their definition. Only
// the leader knows it. Any goroutine may call it.
func (c *Coordinator) UnconfirmedShares() int {
	return int(c.retention.unconfirmed.overdueTopics.Load())
}

// heldDeliveries stops deliveries in a follower share whose settings may differ from the authority's. A group that is
// only reserved delivers nothing. After a change of leader the share may have missed changes, so all its groups wait
// for a confirmation. That wait ends after confirmationGrace, because consumers must not depend on the authority or the
// controller.
type heldDeliveries struct {
	status  *status
	meta    *metadata.State
	loops   *loopPauser
	members *membership

	confirmed                map[uint16]bool // by topic, until the grace is over
	graceStarted, graceEnded bool
	graceDeadline            time.Duration
}

func (h *heldDeliveries) forgetTopic(topic uint16) { delete(h.confirmed, topic) }

func (h *heldDeliveries) awaitsConfirmation(t *metadata.Topic) bool {
	return !h.graceEnded && t.Stamp.Follows() && !h.confirmed[t.ID]
}

// holdsGroup reports whether a group's deliveries are held back.
func (h *heldDeliveries) holdsGroup(g *metadata.Group) bool {
	t := h.meta.Topic(g.Topic)
	return t != nil && (t.Reserves(g) || h.awaitsConfirmation(t))
}

// confirmTopic lets the groups of a topic deliver without waiting for the end of the grace period.
func (h *heldDeliveries) confirmTopic(t *metadata.Topic) {
	if h.graceEnded || h.confirmed[t.ID] {
		return
	}
	h.confirmed[t.ID] = true
	for _, g := range h.members.groupsOfTopic(t.ID) {
		h.loops.pausedDeliverer().GroupConfigured(g.id)
	}
}

// tick starts the grace period at its first call, ends it at its deadline, and returns that deadline.
func (h *heldDeliveries) tick() (next time.Duration, due bool) {
	if h.graceEnded {
		return 0, false
	}
	first := !h.graceStarted
	if first {
		h.graceStarted, h.graceDeadline = true, h.status.now+confirmationGrace
	} else if h.status.now < h.graceDeadline {
		return h.graceDeadline, true
	}
	for _, route := range h.meta.Routes() {
		if t := h.meta.TopicByName(route.Topic); t != nil && h.awaitsConfirmation(t) {
			if first {
				return h.graceDeadline, true
			}
			h.confirmTopic(t)
		}
	}
	h.graceEnded, h.confirmed = true, nil
	return 0, false
}

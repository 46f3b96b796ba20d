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
	// confirmationGrace is how long a new leader holds back a follower's deliveries for a confirmation.
	confirmationGrace = 5 * time.Second
	// reservationExpiry is how long a reserved group may be unused before it is deleted.
	reservationExpiry = 5 * time.Minute
)

// heldTrims keeps what retention has found in followers until their definition is confirmed. The confirmation must
// have been read from the authority after the finding, because a follower cannot know that it has missed a change.
type heldTrims struct {
	opts   *Options
	status *status
	meta   *metadata.State
	place  Placement

	byTopic map[uint16][]heldTrim // oldest first, at most one for each journal
	last    uint64                // the number of the newest
	// overdue counts the topics that had waited for longer than trimPatience at the last retention check.
	overdue    atomic.Int64
	quietUntil time.Duration
}

type heldTrim struct {
	number  uint64
	since   time.Duration
	journal int
	expiry  *wal.Expiry
	limits  metadata.Retention
}

func (h *heldTrims) waiting(topic uint16) bool { return len(h.byTopic[topic]) > 0 }

func (h *heldTrims) drop(topic uint16) { delete(h.byTopic, topic) }

// hold keeps a finding. An earlier one stays in its place, so that frequent checks cannot outrun the confirmations.
func (h *heldTrims) hold(t *metadata.Topic, e *wal.Expiry, limits metadata.Retention) {
	journal := h.place(t.ID, e.Found[0].Partition)
	moves := func(b wal.Beginning) bool { return uint64(b.First) > t.First(b.Partition) }
	held := func(x heldTrim) bool { return x.journal == journal }
	if slices.ContainsFunc(e.Found, moves) && !slices.ContainsFunc(h.byTopic[t.ID], held) {
		h.last++
		h.byTopic[t.ID] = append(h.byTopic[t.ID], heldTrim{h.last, h.status.real, journal, e, limits})
	}
}

// take removes and returns a topic's trims up to the given number.
func (h *heldTrims) take(topic uint16, upTo uint64) []heldTrim {
	held, n := h.byTopic[topic], 0
	for n < len(held) && held[n].number <= upTo {
		n++
	}
	h.byTopic[topic] = held[n:]
	if n == len(held) {
		h.drop(topic)
	}
	return held[:n]
}

// wait returns how long a topic's retention has waited, or 0 if that is less than trimPatience.
func (h *heldTrims) wait(topic uint16) time.Duration {
	if held := h.byTopic[topic]; len(held) > 0 && h.status.real-held[0].since >= trimReportDelay {
		return h.status.real - held[0].since
	}
	return 0
}

// report publishes and logs the topics that wait for too long.
func (h *heldTrims) report() {
	var overdue []uint16
	if len(h.byTopic) > 0 {
		overdue = slices.Sorted(maps.Keys(h.byTopic))
		overdue = slices.DeleteFunc(overdue, func(id uint16) bool { return h.wait(id) == 0 })
	}
	if h.overdue.Store(int64(len(overdue))); len(overdue) == 0 || h.status.real < h.quietUntil {
		return
	}
	h.quietUntil = h.status.real + holdLogEvery
	h.opts.Logger.Warn("retention of spread topics waits for the controller to confirm their definition; "+
		"check \"mortarctl status\"", logevent.RetentionUnconfirmed.Attr(),
		"topics", len(overdue), "topic", h.meta.Topic(overdue[0]).Name, "waiting", h.wait(overdue[0]))
}

// UnconfirmedShares returns the number of shares whose retention waits for a confirmation of their definition. Only
// the leader knows it. Any goroutine may call it.
func (c *Coordinator) UnconfirmedShares() int { return int(c.retention.held.overdue.Load()) }

// heldDeliveries stops deliveries under settings that may not be the definition's. A reserved group delivers nothing.
// A follower that has just got a leader may have missed changes, so it waits for a confirmation, though not for long:
// consuming must go on without the authority and the controller.
type heldDeliveries struct {
	status  *status
	meta    *metadata.State
	loops   *pauser
	members *membership

	confirmed   map[uint16]bool // by topic, until the grace is over
	begun, over bool
	until       time.Duration
}

func (h *heldDeliveries) forget(topic uint16) { delete(h.confirmed, topic) }

func (h *heldDeliveries) waiting(t *metadata.Topic) bool {
	return !h.over && t.Stamp.Follows() && !h.confirmed[t.ID]
}

// holds reports whether a group's deliveries are held back.
func (h *heldDeliveries) holds(g *metadata.Group) bool {
	t := h.meta.Topic(g.Topic)
	return t != nil && (t.Reserves(g) || h.waiting(t))
}

// confirm ends the wait of a topic.
func (h *heldDeliveries) confirm(t *metadata.Topic) {
	if h.over || h.confirmed[t.ID] {
		return
	}
	h.confirmed[t.ID] = true
	for _, g := range h.members.ofTopic(t.ID) {
		h.loops.control().GroupConfigured(g.id)
	}
}

// tick ends the grace when it is time, and returns when that will be.
func (h *heldDeliveries) tick() (next time.Duration, due bool) {
	if h.over {
		return 0, false
	}
	first := !h.begun
	if first {
		h.begun, h.until = true, h.status.now+confirmationGrace
	} else if h.status.now < h.until {
		return h.until, true
	}
	for _, route := range h.meta.Routes() {
		if t := h.meta.TopicByName(route.Topic); t != nil && h.waiting(t) {
			if first {
				return h.until, true
			}
			h.confirm(t)
		}
	}
	h.over, h.confirmed = true, nil
	return 0, false
}

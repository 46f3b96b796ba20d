package sim

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/protocol"
)

// Some runs have one more group, which is shared, has a tag filter, or both. In some of them it is paused for a while.

// deliveryLease is the lease of every group.
const deliveryLease = 2 * time.Second

// Situations of that group.
const (
	leasesShared    = "partition leased to several members"
	messagesSkipped = "messages skipped by a filter"
	groupPaused     = "group paused"
)

// jobs is what the clients know of that group, beyond what they know of every group.
type jobs struct {
	r      *record
	shared bool
	tags   []string
	own    []byte // the settings, if they are not just those
	leases map[place]*lease
	// refusedBeforeLast has the messages whose last attempt may follow a NACK, and so are not known to be suspects.
	refusedBeforeLast map[place]bool
	// pausedAt is when a pause was confirmed, and pausedIn the newest epoch at that time. pausedAt is 0 once anybody has asked to resume.
	pausedAt time.Duration
	pausedIn replica.Epoch
	resumed  bool
	// skipped is the broker's count when the group had nothing left to do.
	skipped uint64
}

// lease is the newest delivery of a message to a member of a shared group.
type lease struct {
	holder   *consumer
	session  *session
	sent     sending
	answered bool
	suspect  bool
}

// live reports whether a lease must still hold for the leader that sends another delivery.
func (l *lease) live(next sending) bool {
	return !l.answered && !l.holder.stopped && l.session.alive() && next.epoch == l.sent.epoch && next.at >= l.sent.at && next.at < l.sent.at+deliveryLease
}

func (s *scenario) beginJobs() {
	w := s.w
	g := newGroup(w, "jobs", s.topic, w.chance(0.5))
	g.jobs = &jobs{r: s.r, shared: w.chance(0.75), leases: map[place]*lease{}, refusedBeforeLast: map[place]bool{}}
	if !g.jobs.shared || w.chance(0.5) {
		for range 1 + w.rng.IntN(5) {
			g.jobs.tags = append(g.jobs.tags, tagOf(w.rng.Uint64()))
		}
	}
	s.groups = append(s.groups, g)
	for range 1 + g.mostMembers()/2 {
		g.join(s.r)
	}
	if w.chance(0.5) && !w.follows(plotPause) {
		w.after(w.between(time.Second, 4*time.Second), func() { s.pauseGroup(g) })
	}
}

func (g *group) isShared() bool { return g.jobs != nil && g.jobs.shared }

func (g *group) mostMembers() int {
	if g.isShared() {
		return 2 * partitions
	}
	return partitions - 1
}

func (j *jobs) settings() []byte {
	if j.own != nil {
		return j.own
	}
	settings, _ := json.Marshal(map[string]any{"shared": j.shared, "tags": j.tags}) // these types always have a JSON form
	return settings
}

// wants reports whether a message matches the group's filter.
func (g *group) wants(id [2]uint64) bool {
	j := g.jobs
	return j == nil || len(j.tags) == 0 || (j.r.framings[id].batched && slices.Contains(j.tags, tagOf(id[1])))
}

func pauseFrame(g *group, paused bool) []byte {
	return (&protocol.Declare{
		Topic: []byte(topicName), Group: []byte(g.name), Settings: fmt.Appendf(nil, `{"paused":%t}`, paused),
		Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate | protocol.DeclareFlagMerge,
	}).AppendFrame(nil)
}

// pauseGroup pauses the group, once in a run.
func (s *scenario) pauseGroup(g *group) {
	w, j := s.w, g.jobs
	s.insist(pauseFrame(g, true), func([]byte) {
		if j.resumed {
			return
		}
		w.count(groupPaused)
		j.pausedAt = w.now
		for _, h := range w.hosts {
			if h.node != nil {
				j.pausedIn = max(j.pausedIn, h.node.Status().Epoch)
			}
		}
	})
	w.after(w.between(time.Second, 8*time.Second), func() { s.keepResumed(g) })
}

// keepResumed resumes the group whenever a leader has it paused, since a request to pause it may still be under way.
func (s *scenario) keepResumed(g *group) {
	w := s.w
	g.jobs.resumed, g.jobs.pausedAt = true, 0
	if s.topics != nil { // the groups are done
		return
	}
	w.after(2*time.Second, func() { s.keepResumed(g) })
	h := s.serving()
	if h == nil || h.paused {
		return
	}
	if stats := h.stats(); stats == nil || !slices.ContainsFunc(stats.Groups, func(g coord.GroupStats) bool { return g.Settings.Paused }) {
		return
	}
	if c := w.dial(h); c != nil {
		c.ask(protocol.OpDeclare, pauseFrame(g, false), func([]byte, error) { c.close() })
	}
}

// jobDelivered checks a delivery against the group's settings.
func (c *consumer) jobDelivered(p place, id [2]uint64, attempt uint16, sent sending) {
	w, g, j := c.w, c.g, c.g.jobs
	if !g.wants(id) {
		w.fail("group %s gets %d of partition %d, which does not match its tags", g.name, p.seq, p.partition)
	}
	if j.pausedAt != 0 && sent.at > j.pausedAt && sent.epoch >= j.pausedIn {
		w.fail("group %s gets %d of partition %d although it is paused", g.name, p.seq, p.partition)
	}
	if !j.shared {
		return
	}
	if l := j.leases[p]; l != nil && l.live(sent) {
		w.fail("group %s: %d of partition %d has two live leases, %v apart", g.name, p.seq, p.partition, sent.at-l.sent.at)
	}
	j.leases[p] = &lease{holder: c, session: c.s, sent: sent}
	c.checkAlone(p, j.leases[p], attempt)
	if l := j.leases[place{p.topic, p.partition, p.seq - 1}]; l != nil && l.holder != c && l.live(sent) {
		w.count(leasesShared)
	}
}

// answering notes that a member is about to settle a delivery.
func (c *consumer) answering(m *protocol.Msg) {
	if !c.g.isShared() {
		return
	}
	if l := c.g.jobs.leases[place{m.TopicID, m.Partition, m.Sequence}]; l != nil && l.holder == c {
		l.answered = true
	}
}

// work acknowledges a message after a while, so that the leases of several members overlap.
func (c *consumer) work(m protocol.Msg, d *delivered) {
	mine := c.timer
	c.w.after(c.w.between(0, deliveryLease*3/4), func() {
		if c.timer == mine {
			c.acknowledge(&m, d)
		}
	})
}

// grant gives a member of a shared group credit for messages. Bytes are never short.
func (c *consumer) grant(mode protocol.CreditMode, count uint16) {
	m := protocol.Credit{SubscriptionID: c.sub.SubscriptionID, MembershipEpoch: c.sub.MembershipEpoch, Mode: mode, Count: count, Bytes: 64 << 20}
	c.ask(protocol.OpCredit, m.AppendFrame(nil), func([]byte) {})
}

// noteSkipped keeps the counts of a leader whose groups are done.
func (s *scenario) noteSkipped(stats *coord.Stats) {
	for _, g := range s.groups {
		for i := range stats.Groups {
			if g.jobs != nil && stats.Groups[i].Name == g.name {
				g.jobs.skipped = stats.Groups[i].Skipped
			}
		}
	}
}

// checkSkipped checks that a group has skipped exactly the stored messages that do not match.
func (g *group) checkSkipped(messages map[place][2]uint64) {
	if g.jobs == nil {
		return
	}
	var unmatched uint64
	for _, id := range messages {
		if !g.wants(id) {
			unmatched++
		}
	}
	if g.jobs.skipped != unmatched {
		g.w.fail("group %s has skipped %d messages, but %d do not match its tags", g.name, g.jobs.skipped, unmatched)
	}
	if unmatched > 0 && unmatched < uint64(len(messages)) {
		g.w.count(messagesSkipped)
	}
}

package sim

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// One seed in reminderRuns also runs a cluster whose publishers race to publish reminders once, and cancel some of them
// while two groups work, fail and are reset. reminders_check.go has the rules.
const (
	reminderRuns, reminderSeed = 17, 4

	// reminderTime is long enough for cancellations to resume after a failover.
	reminderTime     = 25 * time.Second
	reminderWindowMs = 3_600_000
)

// reminderFaults hit the leader. They leave its clock and its stored data intact.
var reminderFaults = []func(*scenario, *host) bool{
	(*scenario).killed, (*scenario).powerCut, (*scenario).powerCutEverywhere, (*scenario).strandRound,
	(*scenario).orderlyStop, (*scenario).transferLeadership, (*scenario).pause, (*scenario).partition,
	(*scenario).slowNetwork, (*scenario).fullDisk,
}

// reminderLoad is the clients of that cluster.
type reminderLoad struct {
	s     *scenario
	w     *world
	rules *reminderRules
	// unconfirmed counts the publishes that are still being repeated.
	unconfirmed int
}

func runReminders(w *world) {
	w.logs, w.tiny, w.files = 1+w.rng.IntN(2), w.chance(0.6), w.chance(0.4)
	for id := replica.NodeID(1); id <= 3; id++ {
		w.hosts = append(w.hosts, newHost(w, id, w.log))
	}
	w.net = newNetwork(w)
	s := &scenario{w: w, r: newRecord(w)}
	for _, h := range w.hosts {
		s.guard(h)
		h.start()
	}
	if !s.declare() {
		return
	}
	l := &reminderLoad{s: s, w: w, rules: &reminderRules{w: w, copies: map[place]*reminderCopy{}}}
	l.addQueue()
	l.addGroup("mailers", false, "", l.work)
	s.often(600*time.Millisecond, l.addReminders)
	s.often(reminderTime, l.resetGroup)
	s.often(w.between(4*time.Second, reminderTime), l.fault)
	w.run(w.now+reminderTime, nil)
	s.quiet, w.faultsOver = true, true
	l.drain()
	if w.files { // the last group finds nothing in memory
		for _, h := range w.hosts {
			s.orderlyStop(h)
		}
	}
	l.addGroup(auditGroup, false, "", l.audit)
	l.drain()
	l.rules.checkEnd(s.groups)
	if w.failed == "" {
		plannedCancels{l}.run()
	}
	s.stopGroups()
	w.run(w.now+time.Second, nil) // the followers hear of the last commits
	for _, h := range w.hosts {
		h.stop()
	}
	if w.failed == "" {
		s.compareFolded()
	}
}

// addQueue starts a work queue, which often has limits.
func (l *reminderLoad) addQueue() {
	settings := fmt.Sprintf(`,"ordered":%t`, l.w.chance(0.5))
	if l.w.chance(0.5) {
		l.rules.maxInFlight = 1 + l.w.rng.IntN(3)
		settings += fmt.Sprintf(`,"max_in_flight":%d`, l.rules.maxInFlight)
	}
	if l.w.chance(0.4) {
		settings += fmt.Sprintf(`,"max_rate_per_minute":%d`, 900+l.w.rng.IntN(3000))
	}
	l.addGroup("senders", true, settings, l.work)
}

func (l *reminderLoad) addGroup(name string, shared bool, moreSettings string, work handler) {
	g := newGroup(l.w, name, l.s.topic, false)
	settings := fmt.Appendf(nil, `{"shared":%t,"max_attempts":65535,"retry":[700]%s}`, shared, moreSettings)
	g.jobs, g.streams, g.unrecorded = &jobs{shared: shared, own: settings}, true, work
	for range 1 + l.w.rng.IntN(2) {
		g.join(newRecord(l.w))
	}
	l.s.groups = append(l.s.groups, g)
}

// fault lets the leader fail while it publishes and cancels.
func (l *reminderLoad) fault() {
	l.addReminders()
	all := l.rules.reminders
	for range 3 {
		l.cancel(all[max(len(all)-1-l.w.rng.IntN(20), 0)], 0)
	}
	l.w.after(l.w.between(0, 5*time.Millisecond), func() {
		if h := l.s.serving(); h != nil {
			reminderFaults[l.w.rng.IntN(len(reminderFaults))](l.s, h)
		}
	})
}

// ask sends a request once, usually to the leader. It reports false if the node is down.
func (l *reminderLoad) ask(op protocol.Op, frame []byte, done func([]byte, error, sending)) bool {
	h := l.s.serving()
	if h == nil || l.w.chance(0.1) {
		h = l.w.hosts[l.w.rng.IntN(len(l.w.hosts))]
	}
	c := l.w.dial(h)
	if c == nil {
		return false
	}
	var confirmed sending
	c.onOK = func() { confirmed = sending{at: l.w.now, epoch: h.node.Status().Epoch} }
	c.ask(op, frame, func(b []byte, err error) {
		c.close()
		done(b, err, confirmed)
	})
	return true
}

// addReminders has two publishers send overlapping requests for a few new reminders.
func (l *reminderLoad) addReminders() {
	w, partition := l.w, uint16(l.w.rng.IntN(partitions))
	var list []*reminder
	for range 1 + w.rng.IntN(3) {
		r := l.rules.add(l.s.topic, partition)
		r.failures = uint16(max(w.rng.IntN(5)-2, 0))
		if w.chance(0.5) && !w.files { // delayed messages are never sent from files
			r.delay = w.between(10*time.Millisecond, 9*time.Second)
		}
		list = append(list, r)
	}
	l.publish(list)
	w.after(w.between(0, 3*time.Millisecond), func() { l.publish(list[w.rng.IntN(len(list)):]) })
	if w.chance(0.3) {
		w.after(w.between(0, 8*time.Second), func() { l.publish(list) })
	}
}

// publish publishes reminders, unless the load has ended.
func (l *reminderLoad) publish(list []*reminder) {
	if !l.s.quiet {
		l.publishUntilConfirmed(list)
	}
}

// publishUntilConfirmed repeats a PUB_ONCE until it is confirmed.
func (l *reminderLoad) publishUntilConfirmed(list []*reminder) {
	m := protocol.PubOnce{TopicID: uint32(l.s.topic), Partition: list[0].partition}
	for _, r := range list {
		value := binary.BigEndian.AppendUint16(nil, uint16(r.index))
		if l.w.files {
			value = append(value, make([]byte, 8<<10)...) // so that segments are closed
		}
		var b batch.Builder
		b.Add(&batch.Message{
			Key: []byte{byte(r.index % 5)}, Value: value,
			Headers: batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, r.id()),
		})
		m.Messages = append(m.Messages, protocol.OnceMessage{
			WindowMs: reminderWindowMs, DelayMs: uint32(r.delay.Milliseconds()), Batch: b.Finish(nil, batch.None),
		})
	}
	l.unconfirmed++
	l.sendUntilConfirmed(m.AppendFrame(nil), list, new(bool))
}

func (l *reminderLoad) sendUntilConfirmed(frame []byte, list []*reminder, confirmed *bool) {
	if *confirmed {
		return
	}
	askedAt := l.w.now
	l.w.after(500*time.Millisecond, func() { l.sendUntilConfirmed(frame, list, confirmed) })
	l.ask(protocol.OpPubOnce, frame, func(b []byte, err error, sent sending) {
		var res protocol.PubOnceResult
		if err != nil {
			return
		}
		if res.Decode(b) != nil || len(res.Outcomes) != len(list) {
			l.w.fail("malformed response to PUB_ONCE")
			return
		}
		if !*confirmed {
			*confirmed = true
			l.unconfirmed--
		}
		for i, o := range res.Outcomes {
			l.rules.published(list[i], o, askedAt, sent)
			l.planCancel(list[i], o.Sequence)
		}
	})
}

// planCancel may cancel a reminder during its delay, just as it becomes due, or while it is retried.
func (l *reminderLoad) planCancel(r *reminder, seq uint64) {
	w := l.w
	if r.index%2 == 0 {
		return
	}
	times := [...]time.Duration{
		w.between(0, r.delay), r.delay + w.between(-10*time.Millisecond, 20*time.Millisecond),
		r.delay + w.between(0, time.Second),
	}
	if w.chance(0.6) {
		seq = 0
	}
	w.after(times[w.rng.IntN(len(times))], func() { l.cancel(r, seq) })
}

// cancel sends one CANCEL, by id if seq is 0. After a success it may publish the reminder again.
func (l *reminderLoad) cancel(r *reminder, seq uint64) {
	m := protocol.Cancel{TopicID: uint32(l.s.topic), Partition: r.partition, Sequence: seq}
	if seq == 0 {
		m.ID = r.id()
	}
	done := func(b []byte, err error, sent sending) {
		var res protocol.CancelResult
		switch {
		case err != nil:
			l.rules.cancelRefused(r, err)
		case res.Decode(b) != nil:
			l.w.fail("malformed response to CANCEL")
		default:
			l.rules.cancelled(r, res.Sequence, sent)
			if l.w.chance(0.3) {
				l.publish([]*reminder{r})
			}
		}
	}
	if !l.s.quiet && l.ask(protocol.OpCancel, m.AppendFrame(nil), done) {
		r.cancelsInDoubt++
	}
}

// resetGroup moves a group back to the first message.
func (l *reminderLoad) resetGroup() {
	g := l.s.groups[l.w.rng.IntN(len(l.s.groups))]
	l.rules.queueWasReset = l.rules.queueWasReset || g.isShared()
	l.ask(protocol.OpDeclare, resetFrame(g, protocol.ResetEarliest), func(_ []byte, err error, _ sending) {
		if err == nil {
			l.w.count(remindersReset)
		}
	})
}

func resetFrame(g *group, to protocol.ResetTo) []byte {
	m := protocol.Declare{
		Topic: []byte(topicName), Group: []byte(g.name), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagReset,
		Reset: protocol.Reset{To: to, Partition: protocol.AnyPartition, Options: protocol.ResetForce},
	}
	return m.AppendFrame(nil)
}

// work runs a reminder, which fails as often as it is meant to.
func (l *reminderLoad) work(worker *consumer, m protocol.Msg, sent sending) {
	r, held := l.rules.delivered(worker, &m, sent)
	l.w.after(l.w.between(0, 80*time.Millisecond), func() {
		if held.session.ended {
			return
		}
		held.answered = true
		if m.Attempt > r.failures || l.s.quiet {
			worker.ask(protocol.OpAck, ackFrame(worker, &m), func([]byte) {})
			return
		}
		nack := nackOf(worker, &m)
		nack.Reason = protocol.NackRetryLater
		worker.ask(protocol.OpNack, nack.AppendFrame(nil), func([]byte) {})
	})
}

func (l *reminderLoad) audit(worker *consumer, m protocol.Msg, sent sending) {
	l.rules.delivered(worker, &m, sent)
	worker.ask(protocol.OpAck, ackFrame(worker, &m), func([]byte) {})
}

// drain waits until every publish is confirmed and every group is done.
func (l *reminderLoad) drain() {
	var groups []coord.GroupStats
	for end := l.w.now + 90*time.Second; l.w.now < end && l.w.failed == ""; {
		l.w.run(l.w.now+time.Second, nil)
		h := l.s.serving()
		if h == nil || h.paused || l.unconfirmed > 0 || !l.s.allUp() {
			continue
		}
		stats := h.stats()
		if stats == nil {
			continue
		}
		l.w.addUp(stats)
		groups = stats.Groups
		lags := func(g coord.GroupStats) bool { return g.Lag > 0 }
		if len(groups) == len(l.s.groups) && !slices.ContainsFunc(groups, lags) {
			return
		}
	}
	l.w.fail("the reminders are not done: %d publishes are unconfirmed; groups %+v", l.unconfirmed, groups)
}

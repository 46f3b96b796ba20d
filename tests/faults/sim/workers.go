package sim

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// One run in workerRuns has a workload for the rule of progress (progress.go). It begins when the cluster has settled,
// so that nothing but the messages themselves and one transfer of the leadership can excuse a wait. A work queue and a
// partitioned group get a burst and then a trickle of tasks, of which some fail and some crash their worker.
const (
	workerRuns, workerSeed = 8, 2

	taskTopic      = "tasks"
	taskPartitions = 2
	hotKey         = 1

	burstTasks, trickleTasks = 20, 24
	longestTask              = 400 * time.Millisecond
	taskRetry                = 200 * time.Millisecond
	taskMaxAge               = 4 * time.Second
)

type taskKind uint8

const (
	taskSucceeds taskKind = iota
	taskFails
	taskCrashes
)

// task is a message of that workload. Its value is its index.
type task struct {
	kind   taskKind
	key    int
	sentAt time.Duration
	stored bool
}

func (t *task) partition() int { return t.key % taskPartitions }

// workerLoad publishes the tasks.
type workerLoad struct {
	s       *scenario
	topic   uint16
	session *session
	tasks   []*task
	crews   []*crew
	begun   bool
}

// crew is a group of workers, each of which runs any number of tasks at once.
type crew struct {
	*progressRule
	load  *workerLoad
	group *group
}

// begin starts the workload, once. l may be nil, also for done and stop.
func (l *workerLoad) begin() {
	if l != nil && !l.begun {
		l.begun = true
		l.declare()
	}
}

func (l *workerLoad) done() bool { return l == nil || len(l.tasks) == burstTasks+trickleTasks }

func (l *workerLoad) stop() {
	if l == nil {
		return
	}
	for _, c := range l.crews {
		c.group.stop()
	}
}

// connected reports whether l.session leads to the leader, after dialing it if necessary.
func (l *workerLoad) connected() bool {
	h := l.s.serving()
	if h != nil && (l.session == nil || !l.session.alive() || l.session.host != h) {
		l.session.close()
		l.session = l.s.w.dial(h)
	}
	return h != nil && l.session != nil
}

func (l *workerLoad) declare() {
	if l.crews != nil {
		return
	}
	w := l.s.w
	w.after(300*time.Millisecond, l.declare)
	if !l.connected() {
		return
	}
	frame := (&protocol.Declare{Topic: []byte(taskTopic), Partitions: taskPartitions}).AppendFrame(nil)
	l.session.ask(protocol.OpDeclare, frame, func(b []byte, err error) {
		var res protocol.DeclareResult
		if err != nil || res.Decode(b) != nil || l.crews != nil {
			return
		}
		l.topic, l.s.created[res.TopicID] = res.TopicID, taskTopic
		l.addCrew("queue-workers", true, w.chance(0.6), 1+w.rng.IntN(3))
		l.addCrew("partition-workers", false, w.chance(0.25), 1)
		w.after(200*time.Millisecond, l.publish)
		if w.chance(0.2) {
			w.after(w.between(0, 3*time.Second), func() { l.s.transferLeadership(w.hosts[w.rng.IntN(len(w.hosts))]) })
		}
	})
}

func (l *workerLoad) addCrew(name string, shared, ordered bool, workers int) {
	w := l.s.w
	rule := &progressRule{w: w, name: name, shared: shared, ordered: ordered, attempts: uint16(2 + w.rng.IntN(2))}
	settings := fmt.Appendf(nil, `{"shared":%t,"ordered":%t,"max_attempts":%d,"retry":[%d]`,
		shared, ordered, rule.attempts, taskRetry.Milliseconds())
	if w.chance(0.7) {
		rule.maxAge, settings = taskMaxAge, fmt.Appendf(settings, `,"max_age_ms":%d`, taskMaxAge.Milliseconds())
	}
	c := &crew{progressRule: rule, load: l, group: newGroup(w, name, l.topic, false)}
	c.group.jobs = &jobs{shared: shared, own: append(settings, '}')}
	c.group.streams, c.group.unrecorded = true, c.work
	for range workers {
		c.group.join(newRecord(w))
	}
	l.crews = append(l.crews, c)
	c.watch()
}

// publish sends the next task, and does not repeat it after an error.
func (l *workerLoad) publish() {
	w, index := l.s.w, len(l.tasks)
	if !l.connected() {
		w.after(100*time.Millisecond, l.publish)
		return
	}
	t := &task{key: hotKey + 1 + index, sentAt: w.now}
	if w.chance(0.25) {
		t.key = hotKey
	}
	switch {
	case index == 0 && w.chance(0.6):
		t.kind, t.key = taskFails, hotKey
	case index == burstTasks/2 || w.chance(0.02):
		t.kind = taskCrashes
	case index < burstTasks && w.chance(0.2):
		t.kind = taskFails
	}
	l.tasks = append(l.tasks, t)
	for _, c := range l.crews {
		c.states = append(c.states, &taskState{task: t, index: index})
	}
	l.session.publish(protocol.Pub{
		TopicID: l.topic, Partition: uint16(t.partition()), Flags: uint16(protocol.DurabilityQuorum),
		Key: fmt.Append(nil, t.key), Value: binary.BigEndian.AppendUint16(nil, uint16(index)),
	}, func(_ protocol.PubResult, err error) { t.stored = t.stored || err == nil })
	switch {
	case len(l.tasks) < burstTasks:
		l.publish()
	case !l.done():
		w.after(w.between(0, 300*time.Millisecond), l.publish)
	}
}

// watch applies the rule until the run has drained.
func (c *crew) watch() {
	s := c.load.s
	if s.topics != nil {
		return
	}
	c.w.after(100*time.Millisecond, c.watch)
	h, staffed := s.serving(), false
	if h != nil {
		c.sawEpoch(h.node.Status().Epoch)
	}
	for _, m := range c.group.members {
		connected := m.s != nil && m.s.alive() && m.s.host == h
		staffed = staffed || (connected && (c.shared || len(m.owns) == taskPartitions))
	}
	c.check(staffed)
}

// work runs a task.
func (c *crew) work(worker *consumer, m protocol.Msg, sent sending) {
	t, s := c.states[binary.BigEndian.Uint16(m.Value)], worker.s
	c.sawEpoch(sent.epoch)
	c.delivered(t, s, m.Attempt)
	if s.ended { // it was on its way when the worker crashed
		c.lost(s)
		return
	}
	takes := c.w.between(longestTask/4, longestTask)
	if t.kind == taskFails || (c.ordered && !c.shared) {
		takes /= 4
	}
	c.w.after(takes, func() {
		switch {
		case s.ended:
		case t.kind == taskCrashes:
			c.crash(worker)
		case t.kind == taskFails:
			c.refuse(worker, &m, t)
		default:
			t.answered = true
			worker.ask(protocol.OpAck, ackFrame(worker, &m), func([]byte) { t.stage = taskEnded })
		}
	})
}

// refuse fails a task. With a maximum age, the second retry is often due long after the task has expired.
func (c *crew) refuse(worker *consumer, m *protocol.Msg, t *taskState) {
	delay := c.w.between(taskRetry, 3*taskRetry)
	if c.maxAge > 0 && (t.key == hotKey || t.index%2 == 0) {
		delay = c.maxAge * 3 / 4 * time.Duration(m.Attempt)
	}
	nack := nackOf(worker, m)
	nack.Flags, nack.DelayMs = nack.Flags|protocol.NackFlagDelay, uint32(delay.Milliseconds())
	t.answered = true
	worker.ask(protocol.OpNack, nack.AppendFrame(nil), func([]byte) {
		if t.attempt == m.Attempt {
			c.failed(t, delay, false)
		}
	})
}

// crash breaks a worker's connection, and restarts the worker after a while.
func (c *crew) crash(worker *consumer) {
	s := worker.s
	worker.stop()
	s.overheard, s.onEnd = true, nil
	s.push = func(op protocol.Op, payload []byte, sent sending) {
		if op == protocol.OpMsgBatch && worker.s == s {
			worker.pushed(op, payload, sent)
		}
	}
	c.lost(s)
	c.w.after(c.w.between(100*time.Millisecond, 800*time.Millisecond), func() {
		if c.load.s.topics != nil {
			return
		}
		worker.stopped, c.restartedAt = false, c.w.now
		worker.begin(s.host.id)
	})
}

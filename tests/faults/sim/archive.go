package sim

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Most limits in a run are a second or two, which a clock fault may excuse. So the runs with frequent clock faults
// have limits that outlast them: the retention of the archive topic, the maximum age of its group, the idle expiry of
// a group without members, some delays and retries, tombstones, and one transaction's timeout. None may ever pass.
const (
	// longLife exceeds longestCountedStop by more than a run takes.
	longLife = 20 * time.Minute
	// shortWait exceeds clockError, and passes while the cluster settles.
	shortWait = 5 * time.Second

	archiveTopic    = "archive"
	archiveProducer = 350
	archiveGroup    = "archivists"
	dormantGroup    = "dormant"
)

// Situations of that topic.
const (
	retryOutlastedLeader = "retry delay outlasts its leader"
	dormantDeclared      = "group with an idle expiry"
)

// archive is what the clients know of that topic. Messages are named by their producer sequence.
type archive struct {
	s        *scenario
	r        *record
	group    *group
	producer *producer
	// finished has the messages that the group need not get again during the run.
	finished map[uint64]bool
	retries  map[uint64]retry
}

// retry is a confirmed NACK with a delay.
type retry struct {
	askedAt, confirmedAt time.Duration
	delivery             sending
}

// archiveWaits returns the delay of a message, and that of the retry after its first attempt. 0 means none.
func archiveWaits(seq uint64) (delay, retry time.Duration) {
	delays := [...]time.Duration{0, longLife, 0, shortWait, 0}
	retries := [...]time.Duration{0, 0, shortWait, 0, longLife}
	return delays[seq%5], retries[seq%5]
}

func (s *scenario) beginArchive() {
	w := s.w
	d := protocol.Declare{
		Topic: []byte(archiveTopic), Partitions: 1, Flags: protocol.DeclareFlagSettings,
		Settings: fmt.Appendf(nil, `{"retention_ms":%d,"retention_unread":"delete"}`, longLife.Milliseconds()),
	}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
			return
		}
		if s.quiet {
			return
		}
		s.created[res.TopicID] = archiveTopic
		s.archive = &archive{s: s, r: newRecord(w), finished: map[uint64]bool{}, retries: map[uint64]retry{}}
		s.archive.begin(res.TopicID)
	})
}

func (a *archive) begin(topic uint16) {
	s, w := a.s, a.s.w
	a.r.fades = true // only the main topic is compared with the disks
	a.group = newGroup(w, archiveGroup, topic, false)
	settings := fmt.Appendf(nil, `{"max_attempts":65535,"retry":[20],"max_age_ms":%d}`, longLife.Milliseconds())
	a.group.jobs, a.group.handle, a.group.streams = &jobs{r: a.r, own: settings}, a.delivered, true
	a.group.join(a.r)

	dormant := protocol.Declare{
		Topic: []byte(archiveTopic), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagSettings,
		Group: []byte(dormantGroup), Settings: fmt.Appendf(nil, `{"idle_expiry_ms":%d}`, longLife.Milliseconds()),
	}
	s.insist(dormant.AppendFrame(nil), func([]byte) { w.count(dormantDeclared) })

	a.producer = &producer{
		w: w, r: a.r, id: archiveProducer, topic: topic, limit: messagesEach, pipeline: 3, v2: w.chance(0.5),
		pace: 800 * time.Millisecond,
	}
	s.producers = append(s.producers, a.producer)
	a.producer.begin(0)
}

// delivered checks and answers a delivery. The consumer has checked the message's own delay.
func (a *archive) delivered(c *consumer, m protocol.Msg, sent sending) {
	w, seq := c.w, m.ProducerSeq
	_, wait := archiveWaits(seq)
	if r, ok := a.retries[seq]; ok && sent.at > r.confirmedAt && sent.epoch >= r.delivery.epoch {
		if w.early(sent.at+time.Millisecond, r.askedAt, wait) { // a stored due time is rounded down
			w.fail("group %s gets message %d again after %v of true time, although its retry delay is %v",
				archiveGroup, seq, sent.at-r.askedAt, wait)
		}
		if sent.epoch > r.delivery.epoch {
			w.count(retryOutlastedLeader)
		}
	}
	if wait == 0 || m.Attempt > 1 {
		a.finished[seq] = true
		c.ask(protocol.OpAck, ackFrame(c, &m), func([]byte) {})
		return
	}
	a.finished[seq] = wait == longLife
	nack, askedAt := nackOf(c, &m), w.now
	nack.Flags, nack.DelayMs = nack.Flags|protocol.NackFlagDelay, uint32(wait.Milliseconds())
	c.ask(protocol.OpNack, nack.AppendFrame(nil), func([]byte) { a.retries[seq] = retry{askedAt, w.now, sent} })
}

// done reports whether the group has got every message that becomes due during the run. a may be nil, also for stop.
func (a *archive) done() bool {
	for seq := uint64(1); a != nil && seq <= a.producer.acked; seq++ {
		if delay, _ := archiveWaits(seq); delay < longLife && !a.finished[seq] {
			return false
		}
	}
	return true
}

func (a *archive) stop() {
	if a != nil {
		a.group.stop()
	}
}

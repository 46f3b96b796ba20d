package sim

import (
	"bytes"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// One in compactionRuns runs has a compacted topic, half of them with tiny parcels. Its one producer has one request in
// flight and repeats it, so message n has sequence n, and that number decides its key and whether it is a tombstone.
// Readers fold the partition into a state and compare it with that model. No group misses a message that was published
// after it started.
const (
	compactionRuns = 4
	compactionSeed = 2

	compactedTopic    = "accounts"
	compactedProducer = 750
	compactedKeys     = 90
)

// The situations of compaction.
const (
	survivorsRead    = "compacted partition read with gaps"
	survivorsPurged  = "compacted partition purged in part"
	survivorsSparse  = "survivors stored in a sparse batch"
	tombstoneDropped = "tombstone dropped"
	survivorsGrouped = "group starts among compacted messages"
)

type compacted struct {
	s     *scenario
	topic uint16
	r     *record
	// sentAt is when each message was first sent, by sequence - 1. The first acked of them are acknowledged.
	sentAt []time.Duration
	acked  uint64
	groups []*compactedGroup
	reads  int // that have reached the end
	// purgeAsked is the highest bound of any purge that was sent.
	purgeAsked uint64
	purged     confirmedPurge // the highest
}

// compactedGroup is owed the messages after from, once it has started.
type compactedGroup struct {
	*group
	started bool
	from    uint64
}

func (w *world) tombstoneLife() time.Duration {
	if w.longLimits {
		return longLife
	}
	return 1500 * time.Millisecond
}

// tombstoneYoung reports whether a tombstone must still exist that was stored at since or later.
func (w *world) tombstoneYoung(since time.Duration) bool {
	return w.early(w.now, since, w.tombstoneLife())
}

// accountOf returns the key of message n, or -1, and whether the message deletes it.
func accountOf(n uint64) (key int, tombstone bool) {
	h := n * 0x9E3779B97F4A7C15 >> 32
	h = (h ^ h>>13) * 31
	if h%41 == 0 {
		return -1, false
	}
	return int(h / 41 % compactedKeys), h%7 == 0
}

func compactedMessage(n uint64) batch.Message {
	m := batch.Message{Value: valueOf(compactedProducer, n)}
	key, tombstone := accountOf(n)
	if key >= 0 {
		m.Key = fmt.Append(nil, "account-", key)
	}
	if tombstone {
		m.Value = nil
	}
	return m
}

// begin declares the topic.
func (x *compacted) begin(s *scenario) {
	w, lagMs := s.w, 300
	if w.follows(plotLostJournal) || w.follows(plotFullFollower) {
		lagMs = 1200 // so that messages are flushed to segments before their pass
	}
	d := protocol.Declare{
		Topic: []byte(compactedTopic), Partitions: 1, Flags: protocol.DeclareFlagSettings,
		Settings: fmt.Appendf(nil, `{"compact":true,"compact_max_lag_ms":%d,"compact_tombstone_ms":%d}`,
			lagMs, w.tombstoneLife().Milliseconds()),
	}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
			return
		}
		x.s, x.topic, x.r, s.created[res.TopicID] = s, res.TopicID, newRecord(w), compactedTopic
		x.r.fades, x.r.keyed = true, x.delivered
		x.publish()
		s.often(400*time.Millisecond, x.read)
		if w.chance(0.4) {
			s.often(2*time.Second, x.purge)
		}
		for range w.rng.IntN(3) {
			w.after(w.between(0, 7*time.Second), x.addGroup)
		}
	})
}

func (x *compacted) addGroup() {
	if x.s.quiet {
		return
	}
	g := &compactedGroup{group: newGroup(x.s.w, fmt.Sprint("ledger-", len(x.groups)), x.topic, false)}
	x.groups = append(x.groups, g)
	g.join(x.r)
}

// publish sends the next batch until it is acknowledged, and goes on while there are faults.
func (x *compacted) publish() {
	w := x.s.w
	if x.s.quiet {
		return
	}
	for _, g := range x.groups {
		if !g.started && len(g.members[0].owns) > 0 {
			g.started, g.from = true, x.acked
		}
	}
	var b batch.Builder
	first, count := x.acked+1, 1+w.rng.Uint64N(25)
	for n := first; n < first+count; n++ {
		b.Add(new(compactedMessage(n)))
		x.sentAt = append(x.sentAt, w.now)
		x.r.first[[2]uint64{compactedProducer, n}] = -time.Hour // none has the delay that its id stands for
	}
	m := &protocol.PubBatch{
		TopicID: uint32(x.topic), Incarnation: protocol.UnknownIncarnation, ProducerID: compactedProducer, ProducerSeq: first,
		Flags: uint16(protocol.DurabilityQuorum), Batch: b.Finish(nil, codecs[w.rng.IntN(len(codecs))]),
	}
	var try func()
	try = func() {
		if x.acked >= first {
			return
		}
		w.after(300*time.Millisecond, try)
		c := x.dialLeader()
		if c == nil {
			return
		}
		c.publishBatch(m, func(res protocol.PubResult, err error) {
			c.close()
			if err != nil || x.acked >= first {
				return
			}
			if res.Sequence != first {
				w.fail("message %d of the compacted topic was acknowledged at %d", first, res.Sequence)
			}
			x.acked += count
			w.after(w.between(0, 150*time.Millisecond), x.publish)
		})
	}
	try()
}

// purge asks once to remove the messages before any bound, which mostly lies among the parcels.
func (x *compacted) purge() {
	w, c := x.s.w, x.dialLeader()
	if c == nil {
		return
	}
	before := 1 + w.rng.Uint64N(x.acked+1)
	x.purgeAsked = max(x.purgeAsked, before)
	d := protocol.Declare{
		Topic: []byte(compactedTopic), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Before: before}},
	}
	var by sending
	c.onOK = func() { by = sending{at: w.now, epoch: c.host.node.Status().Epoch} }
	c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(_ []byte, err error) {
		w.note("a purge of the compacted topic before %d ends with error %v", before, err)
		c.close()
		if err == nil && before > x.purged.before {
			x.purged = confirmedPurge{before: before, by: by}
			w.count(survivorsPurged)
		}
	})
}

func (x *compacted) dialLeader() *session {
	if h := x.s.serving(); h != nil {
		return x.s.w.dial(h)
	}
	return nil
}

// checkMessage compares what was read at a sequence with the model.
func (x *compacted) checkMessage(seq, producerSeq uint64, key, value []byte) {
	want := compactedMessage(seq)
	if seq > uint64(len(x.sentAt)) || producerSeq != seq ||
		!bytes.Equal(key, want.Key) || !bytes.Equal(value, want.Value) {
		x.s.w.fail("the compacted topic has message %d with the key %q at %d, which was not published like that",
			producerSeq, key, seq)
	}
}

// delivered checks a group's message, and gives a tombstone the value that the usual checks expect.
func (x *compacted) delivered(m *protocol.Msg) {
	x.checkMessage(m.Sequence, m.ProducerSeq, m.Key, m.Value)
	m.Value = valueOf(compactedProducer, m.Sequence)
}

// compactedRead is a read of the whole partition from one node.
type compactedRead struct {
	*compacted
	c     *session
	fetch protocol.Fetch
	began time.Duration
	seen  map[uint64]bool
	last  uint64
}

// read reads from any node. Only a leader may agree to that.
func (x *compacted) read() {
	w := x.s.w
	c := x.dialLeader()
	if w.chance(0.3) {
		c.close()
		c = w.dial(w.hosts[w.rng.IntN(len(w.hosts))])
	}
	if c == nil {
		return
	}
	r := &compactedRead{compacted: x, c: c, began: w.now, seen: map[uint64]bool{}, fetch: protocol.Fetch{
		TopicID: uint32(x.topic), Incarnation: protocol.UnknownIncarnation, Position: 1, Accept: protocol.NodeIsolated,
		MaxBytes: 500 + w.rng.Uint32N(20_000), Gaps: w.chance(0.7),
	}}
	c.push = r.records
	r.next()
}

func (r *compactedRead) next() {
	r.c.ask(protocol.OpFetch, r.fetch.AppendFrame(nil), func(payload []byte, err error) {
		var res protocol.FetchResult
		switch {
		case err != nil:
			r.c.close()
		case res.Decode(payload) != nil || res.Oldest > max(r.fetch.Position, r.purgeAsked) || res.Next <= r.last:
			r.s.w.fail("FETCH of the compacted topic from %d has sent up to %d, but its result is %+v",
				r.fetch.Position, r.last, res)
		case res.Next <= res.Last:
			r.fetch.Position = res.Next
			r.next()
		default:
			r.c.close()
			r.compare(res.Last)
		}
	})
}

func (r *compactedRead) records(_ protocol.Op, payload []byte, sent sending) {
	var frame protocol.Records
	var m batch.Scanner
	if err := frame.Decode(payload); err != nil {
		r.s.w.fail("a malformed RECORDS: %v", err)
	}
	m.Reset(frame.Records)
	for first := true; m.Next(); first = false {
		if m.Sequence <= r.last || (!first && !r.fetch.Gaps && m.Sequence != r.last+1) {
			r.s.w.fail("FETCH of the compacted topic returned %d after %d", m.Sequence, r.last)
		}
		p := r.purged
		confirmed := r.began > p.by.at && sent.epoch >= p.by.epoch && !sent.follower
		if confirmed && r.fetch.Position <= m.Sequence && m.Sequence < p.before { // a batch is sent whole
			r.s.w.fail("FETCH of the compacted topic returned %d after a purge before %d", m.Sequence, p.before)
		}
		r.checkMessage(m.Sequence, m.ProducerSeq, m.Key, m.Value)
		r.seen[m.Sequence], r.last = true, m.Sequence
	}
	if m.Err() != nil {
		r.s.w.fail("FETCH returned corrupt records: %v", m.Err())
	}
}

// compare checks what was read against the state of each key after message end.
func (r *compactedRead) compare(end uint64) {
	w := r.s.w
	r.reads++
	if uint64(len(r.seen)) < end {
		w.count(survivorsRead)
	}
	// missing has the keys whose newest message is a tombstone that was not read.
	decided, missing := map[int]bool{}, map[int]uint64{}
	for n := end; n >= max(r.purgeAsked, 1); n-- {
		key, tombstone := accountOf(n)
		switch newest := key < 0 || !decided[key]; {
		case !newest && r.seen[n] && !tombstone && missing[key] != 0 && w.tombstoneYoung(r.began):
			w.fail("key %d of the compacted topic was deleted at %d, and is back with message %d", key, missing[key], n)
		case !newest && r.seen[n]:
			delete(missing, key)
		case !newest || r.seen[n]:
		case !tombstone:
			w.fail("the compacted topic has lost message %d, the newest of key %d", n, key)
		case w.tombstoneYoung(r.sentAt[n-1]):
			w.fail("the compacted topic has lost the tombstone at %d after only %v", n, w.now-r.sentAt[n-1])
		default:
			missing[key] = n
			w.count(tombstoneDropped)
		}
		decided[key] = true
	}
}

// replaced returns, for each key, up to which sequence a node can do without its messages: that of the newest one that
// the node has, or of a tombstone that may have expired.
func (x *compacted) replaced(have func(place) bool) *[compactedKeys]uint64 {
	w, upTo := x.s.w, new([compactedKeys]uint64)
	for n := uint64(len(x.sentAt)); n > 0; n-- {
		key, tombstone := accountOf(n)
		expired := tombstone && !w.tombstoneYoung(x.sentAt[n-1])
		if key >= 0 && upTo[key] == 0 && (expired || have(place{x.topic, 0, n})) {
			upTo[key] = n
		}
	}
	return upTo
}

// stopGroups ends all members.
func (x *compacted) stopGroups() {
	for _, g := range x.groups {
		g.stop()
	}
}

// check reads once more, and compares what was acknowledged with what the groups got.
func (x *compacted) check() {
	if x.s == nil {
		return
	}
	w, before := x.s.w, x.reads
	for tries := 0; x.reads == before && w.failed == ""; tries++ {
		if tries == 100 {
			w.fail("the compacted topic cannot be read after the faults")
		}
		x.read()
		w.run(w.now+500*time.Millisecond, func() bool { return x.reads > before })
	}
	for _, g := range x.groups {
		if uint64(len(g.messages)) < x.acked {
			w.count(survivorsGrouped)
		}
		newest := map[int]bool{}
		for n := x.acked; n >= max(x.purgeAsked, 1) && g.started; n-- {
			key, tombstone := accountOf(n)
			owed := n > g.from || key < 0 || (!newest[key] && !tombstone)
			if newest[key] = true; owed && g.messages[place{x.topic, 0, n}] == nil {
				w.fail("group %s never got message %d of the compacted topic", g.name, n)
			}
		}
	}
}

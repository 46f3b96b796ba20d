package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// A topic gains partitions, and loses its oldest messages up to arbitrary bounds, while there are faults.
//
//   - Every group that existed before gets every acknowledged message that no purge asked for. That includes the first
//     messages of a new partition, although one group starts at the latest message.
//   - No group and no FETCH gets a message from a leader that has confirmed its removal, or from a later one.
//   - A confirmed count or start is never taken back.

const (
	resizedTopic    = "resized"
	resizedProducer = 600 // plus the partition
	busyProducer    = 610

	partitionsAdded   = "partitions added"
	purgedInsideBatch = "purge inside a batch"
	purgeMovedBack    = "purge keeps a delayed batch"
	cutAfterGrowth    = "power cut right after adding a partition"
)

// resizes reports whether a seed has that topic. It draws nothing, so the other seeds stay as they are.
func resizes(seed uint64) bool { return seed%resizeRuns >= resizeRuns-2 }

const resizeRuns = 6

// resizing is the state of that topic and what was said about it.
type resizing struct {
	s      *scenario
	topic  uint16
	r      *record
	groups []*group
	ages   bool // it has a retention time
	// count is the highest confirmed partition count.
	count uint16
	// asked is the highest bound that was ever requested, by partition.
	asked  [partitions]uint64
	purges []confirmedPurge
}

// confirmedPurge says that a partition begins at start, or later, after a purge with the bound before.
type confirmedPurge struct {
	partition     uint16
	before, start uint64
	by            sending
}

// begin declares the topic and its groups, and starts the load once both are confirmed.
func (x *resizing) begin(s *scenario) {
	w := s.w
	x.s, x.r, x.count = s, newRecord(w), 1
	x.r.fades = true
	d := protocol.Declare{Topic: []byte(resizedTopic), Partitions: 1}
	x.ages = w.chance(0.5)
	if x.ages { // so that purges meet retention's trims and parcels
		d.Flags, d.Settings = protocol.DeclareFlagSettings, w.agingSettings()
	}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
			return
		}
		x.topic, s.created[res.TopicID] = res.TopicID, resizedTopic
		x.addGroup("from-earliest", protocol.StartEarliest, func() {
			x.addGroup("from-latest", protocol.StartLatest, func() {
				x.produce(0)
				s.often(600*time.Millisecond, x.purge)
				s.often(300*time.Millisecond, x.fetch)
				w.after(w.between(300*time.Millisecond, 2*time.Second), x.grow)
			})
		})
	})
}

func (x *resizing) addGroup(name string, policy protocol.StartPolicy, then func()) {
	d := protocol.Declare{
		Topic: []byte(resizedTopic), Flags: protocol.DeclareFlagGroup, Group: []byte(name), StartPolicy: policy,
	}
	x.s.insist(d.AppendFrame(nil), func([]byte) {
		g := newGroup(x.s.w, name, x.topic, false)
		g.streams, x.groups = policy == protocol.StartLatest, append(x.groups, g)
		g.join(x.r)
		if !x.s.quiet {
			then()
		}
	})
}

func (x *resizing) produce(partition uint16) {
	w := x.s.w
	p := &producer{
		w: w, r: x.r, id: resizedProducer + uint64(partition), topic: x.topic, partition: partition,
		limit: messagesEach, pipeline: 8, v2: w.chance(0.8), pace: w.between(0, 500*time.Millisecond),
	}
	x.s.producers = append(x.s.producers, p)
	p.begin(0)
}

// grow adds a partition. The first attempt comes while acknowledgements keep the ledger busy, and a client is already
// trying to publish there. So the first message may commit before the groups' cursors do.
func (x *resizing) grow() {
	s, w, partition := x.s, x.s.w, x.count
	if s.quiet || partition == partitions {
		return
	}
	for i := range uint64(3) {
		busy := &producer{w: w, r: x.r, id: busyProducer + 10*uint64(partition) + i, topic: x.topic, pipeline: 16}
		s.producers = append(s.producers, busy)
		s.burst(busy, 16)
	}
	w.after(w.between(2*time.Millisecond, 6*time.Millisecond), func() {
		x.publishEarly(partition)
		d := protocol.Declare{Topic: []byte(resizedTopic), Partitions: partition + 1, Flags: protocol.DeclareFlagGrow}
		if h := s.serving(); h != nil && w.chance(0.7) {
			x.cutAfter(h, d.AppendFrame(nil))
		}
		s.insist(d.AppendFrame(nil), func(b []byte) {
			var res protocol.GrowResult
			if err := res.Decode(b); err != nil || res.Partitions != d.Partitions {
				w.fail("growth to %d partitions has the result %+v (%v)", d.Partitions, res, err)
			}
			w.count(partitionsAdded)
			x.count = d.Partitions
			if !s.quiet {
				x.produce(partition)
				w.after(w.between(500*time.Millisecond, 3*time.Second), x.grow)
			}
		})
	})
}

// cutAfter sends a request, and cuts the power one flush after it has succeeded.
func (x *resizing) cutAfter(h *host, request []byte) {
	s, w := x.s, x.s.w
	c := w.dial(h)
	if c == nil {
		return
	}
	c.onOK = func() {
		w.after(w.between(150*time.Microsecond, 400*time.Microsecond), func() {
			if !s.quiet && s.powerCutEverywhere(h) {
				w.count(cutAfterGrowth)
			}
		})
	}
	c.ask(protocol.OpDeclare, request, func([]byte, error) { c.close() })
}

// publishEarly repeats the first message of a partition that is being added.
func (x *resizing) publishEarly(partition uint16) {
	s, w, h := x.s, x.s.w, x.s.serving()
	if h == nil || s.quiet {
		return
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	id := [2]uint64{resizedProducer + uint64(partition), 1}
	if w.delayOf(id) > 0 {
		return
	}
	x.r.framings[id] = framing{first: 1, count: 1}
	x.r.published(id[0], id[1])
	m := protocol.Pub{
		TopicID: x.topic, Partition: partition, ProducerID: id[0], ProducerSeq: id[1], Value: valueOf(id[0], id[1]),
		Flags: uint16(protocol.DurabilityQuorum),
	}
	var stored bool
	for i := range time.Duration(100) {
		w.after(i*40*time.Microsecond, func() {
			if stored || !c.alive() {
				return
			}
			c.publish(m, func(res protocol.PubResult, err error) {
				if err == nil {
					stored = true
					x.r.acknowledged(x.topic, partition, id[0], id[1], 0, res)
				}
			})
		})
	}
	w.after(time.Second, c.close)
}

// purge asks the leader once. It spares an added partition until every group has its first message, so that nothing
// excuses a group that misses it.
func (x *resizing) purge() {
	w, h := x.s.w, x.s.serving()
	if h == nil {
		return
	}
	partition := uint16(w.rng.IntN(int(x.count)))
	if slices.ContainsFunc(x.groups, func(g *group) bool { return g.messages[place{x.topic, partition, 1}] == nil }) {
		partition = 0
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	end, start := x.r.commits[partition]+1, x.start(partition, h)
	before := max(start, 3) - 2 + w.rng.Uint64N(25)
	if w.chance(0.9) {
		before = min(before, end)
	}
	x.asked[partition] = max(x.asked[partition], before)
	d := protocol.Declare{
		Topic: []byte(resizedTopic), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Partition: partition, Before: before}},
	}
	by := sending{epoch: h.node.Status().Epoch}
	c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(b []byte, err error) {
		by.at = w.now
		if c.alive() {
			by.epoch = h.node.Status().Epoch
		}
		c.close()
		var res protocol.BoundedPurgeResult
		switch {
		case errors.Is(err, protocol.CodeBeyondEnd) && before <= end && h == x.s.serving():
			w.fail("a purge before %d of partition %d is refused, although %d was committed", before, partition, end-1)
		case err != nil:
		case res.Decode(b) != nil:
			w.fail("malformed response to a purge: % x", b)
		default:
			x.purged(confirmedPurge{partition, before, res.Starts[0].Before, by})
		}
	})
}

func (x *resizing) purged(p confirmedPurge) {
	w, before := x.s.w, p.before
	x.purges = append(x.purges, p)
	id, known := x.r.who[place{x.topic, p.partition, before}]
	inside := id[1] - x.r.framings[id].first
	switch {
	case !known || p.start > before:
	case p.start == before && inside > 0:
		w.count(purgedInsideBatch)
	case p.start == before:
	case p.start == before-inside && w.delayOf(id) > 0:
		w.count(purgeMovedBack)
	default:
		w.fail("after a purge before %d, partition %d begins at %d", before, p.partition, p.start)
	}
}

// start returns the highest start of a partition that h's epoch, or an earlier one, has confirmed.
func (x *resizing) start(partition uint16, h *host) (start uint64) {
	for _, p := range x.purges {
		if p.partition == partition && p.by.epoch <= h.node.Status().Epoch {
			start = max(start, p.start)
		}
	}
	return start
}

// fetch reads at the leader from below the start. Readers take every message from their position on.
func (x *resizing) fetch() {
	w, h := x.s.w, x.s.serving()
	if h == nil {
		return
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(x.topic), Incarnation: protocol.UnknownIncarnation, Partition: uint16(w.rng.IntN(int(x.count))),
		Position: 1, MaxBytes: 500,
	}
	start := x.start(f.Partition, h)
	c.push = func(_ protocol.Op, payload []byte, _ sending) {
		var frame protocol.Records
		err := frame.Decode(payload)
		first, _, spanErr := batch.Span(frame.Records)
		if err = errors.Join(err, spanErr); err != nil || first < start {
			w.fail("FETCH returned sequence %d of partition %d, which was purged before %d (%v)",
				first, f.Partition, start, err)
		}
	}
	c.ask(protocol.OpFetch, f.AppendFrame(nil), func([]byte, error) { c.close() })
}

// trims reports whether a topic is this one, of which the nodes may keep different files.
func (x *resizing) trims(topic uint16) bool { return x.s != nil && topic == x.topic }

func (x *resizing) stop() {
	for _, g := range x.groups {
		g.stop()
	}
}

// mayKeep reports whether groups may get a message after a purge. If retention had already moved the start past the
// bound, delayed messages below it are in parcels, and the parcel that has the bound stays whole.
func (x *resizing) mayKeep(p confirmedPurge, m place, id [2]uint64) bool {
	return m.partition != p.partition || m.seq >= p.start || (p.start > p.before && x.s.w.delayOf(id) > 0)
}

// check compares what the groups got with what was acknowledged and purged.
func (x *resizing) check() {
	for _, g := range x.groups {
		for _, p := range sortedPlaces(x.r.who) {
			if g.messages[p] == nil && p.seq >= x.asked[p.partition] {
				x.s.w.fail("group %s missed sequence %d of partition %d of the resized topic, which nobody purged",
					g.name, p.seq, p.partition)
			}
		}
		for _, p := range sortedPlaces(g.messages) {
			d := g.messages[p]
			for _, purge := range x.purges {
				later := d.epoch >= purge.by.epoch && d.sentAt > purge.by.at
				if later && !x.mayKeep(purge, p, d.id) {
					x.s.w.fail("group %s got sequence %d of partition %d after a purge before %d was confirmed",
						g.name, p.seq, p.partition, purge.before)
				}
			}
		}
	}
}

// checkExtent compares the topic with what was confirmed, once the cluster has settled.
func (x *resizing) checkExtent(t *coord.TopicStats) {
	if !x.trims(t.ID) {
		return
	}
	if len(t.Parts) < int(x.count) {
		x.s.w.fail("the resized topic has %d partitions, although %d were confirmed", len(t.Parts), x.count)
		return
	}
	for _, p := range x.purges {
		if first := max(t.Parts[p.partition].FirstSeq, 1); first < p.start {
			x.s.w.fail("partition %d begins at %d after a confirmed purge before %d", p.partition, first, p.start)
		}
	}
}

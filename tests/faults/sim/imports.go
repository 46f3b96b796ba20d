package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// In some runs, two importers copy the same source into a topic, as the Kafka listener appends for them. The source
// has gaps. imports_check.go has the invariants.

// Runs whose seed leaves importSeed when divided by importRuns have that topic.
const importRuns, importSeed = 11, 9

const (
	importedTopic = "imported"
	importGroup   = "migrated"
	importedKeys  = 12
	// sourceParts is how many batches and gaps a partition of the source has.
	sourceParts = 60
	// Multiples of holeEvery have no message, except at the end of a batch. About one batch in seven is sparse.
	holeEvery = 17
)

// The situations of imports.
const (
	gapStored       = "gap record stored"
	gapFollowerRead = "follower leaves out a gap record"
	gapPurged       = "purge inside a gap"
	gapCompacted    = "imported partition compacted"
	sparseImported  = "sparse batch imported"
	importOvertaken = "imported entry at a wrong offset"
	importFinished  = "import finished"
)

var importSituations = []string{
	gapStored, gapFollowerRead, gapPurged, gapCompacted, sparseImported, importOvertaken, importFinished,
}

var gapLengths = [...]uint64{1, 1, 1, 2, 4097, 4097, wal.MaxGapCount, 1 << 32}

// sourceEntry is a batch, or a gap that fits one record.
type sourceEntry struct {
	first, count uint64
	batch        []byte // nil for a gap
}

// sourcePartition is what the importers copy to one partition, and what they have been told.
type sourcePartition struct {
	entries []sourceEntry
	// messages are the sequences that have one, in order.
	messages []uint64
	// acked is the highest sequence whose append was confirmed, and purgeAsked the highest bound of any purge.
	acked, purgeAsked uint64
}

// importLoad is the import of a run.
type importLoad struct {
	s      *scenario
	w      *world
	topic  uint16
	source [2]sourcePartition
	group  *group
	// removes: the topic is purged during the import, and compacted after it.
	removes bool
	// finishAsked is set before the request to finish is first sent, and finished once it is confirmed.
	finishAsked, finished bool
	// stored has the first sequence of each entry whose append was confirmed.
	stored, delivered map[place]bool
}

func importSetting(state string) string {
	return fmt.Sprintf(`"import":{"cluster_id":"source","state":%q,"topic_id":"%032x"}`, state, 1)
}

// beginImport declares the topic and then starts the clients.
func (s *scenario) beginImport() {
	w := s.w
	l := &importLoad{s: s, w: w, removes: w.chance(0.6), stored: map[place]bool{}, delivered: map[place]bool{}}
	d := protocol.Declare{
		Topic: []byte(importedTopic), Partitions: uint16(len(l.source)), Flags: protocol.DeclareFlagSettings,
		Settings: fmt.Appendf(nil, `{%s,"index":%t}`, importSetting("copying"), w.chance(0.5)),
	}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			w.fail("malformed response to DECLARE: %v", err)
			return
		}
		s.imported, l.topic = l, res.TopicID
		if !l.removes {
			s.created[l.topic] = importedTopic // so that no node may delete its messages
		}
		l.begin()
	})
}

func (l *importLoad) begin() {
	s, w := l.s, l.w
	for i := range l.source {
		l.source[i].draw(w)
	}
	l.group = newGroup(w, importGroup, l.topic, false)
	l.group.check, l.group.streams = l.onDelivery, w.chance(0.5)
	if !l.group.streams && w.chance(0.5) {
		l.group.jobs = &jobs{shared: true, own: []byte(`{"shared":true}`)}
	}
	l.group.join(newRecord(w))
	for range 2 {
		s.often(250*time.Millisecond, l.copySome)
	}
	s.often(100*time.Millisecond, l.readAnywhere)
	s.often(time.Second, l.intrude)
	if l.removes {
		s.often(1500*time.Millisecond, l.purge)
	}
	w.after(w.between(time.Second, 6*time.Second), l.finish)
}

// draw fills the partition with batches and gaps. It may begin or end with either.
func (p *sourcePartition) draw(w *world) {
	next := uint64(1)
	for range sourceParts {
		if w.chance(0.4) {
			for end := next + gapLengths[w.rng.IntN(len(gapLengths))]; next < end; {
				e := sourceEntry{first: next, count: min(end-next, wal.MaxGapCount)}
				p.entries, next = append(p.entries, e), next+e.count
			}
			continue
		}
		var b batch.Builder
		e := sourceEntry{first: next, count: 1 + w.rng.Uint64N(6)}
		for ; next < e.first+e.count; next++ {
			value := make([]byte, 16+w.rng.IntN(1000))
			binary.BigEndian.PutUint64(value, next)
			if next%holeEvery == 0 && next+1 < e.first+e.count {
				continue
			}
			b.AddAt(&batch.Message{Key: []byte{byte(next % importedKeys)}, Value: value}, int(next-e.first))
			p.messages = append(p.messages, next)
		}
		e.batch = b.Finish(nil, batch.None)
		p.entries = append(p.entries, e)
	}
}

// send passes appends to the leader in one go, and the outcome of each to done. They are lost if no node serves.
func (l *importLoad) send(appends []port.Append, done func(*port.Append)) {
	w, h := l.w, l.s.serving()
	w.after(w.between(20*time.Microsecond, 20*time.Millisecond), func() {
		if h == nil || h.node == nil || h.paused {
			return
		}
		v := h.node.View()
		if !v.Writable {
			return
		}
		topic, ok := v.Registry.Topic(l.topic)
		if !ok {
			return
		}
		in := v.Engine.NewIngress()
		for i := range appends {
			a := &appends[i]
			a.Topic, a.Sink = topic, appendSink(func(a *port.Append) { w.after(0, func() { done(a) }) })
			in.Append(a)
		}
		in.Flush()
		h.wake()
	})
}

// copySome is one step of an importer: it reads a partition's committed end, and appends what follows it.
func (l *importLoad) copySome() {
	partition := uint16(l.w.rng.IntN(len(l.source)))
	l.send([]port.Append{{Partition: partition}}, func(probe *port.Append) {
		if probe.Code == 0 && !l.s.quiet {
			l.copyFrom(partition, probe.Committed+1)
		}
	})
}

// copyFrom sends a few batches, and the gaps among them, without waiting for responses.
func (l *importLoad) copyFrom(partition uint16, next uint64) {
	w, p, afterFinish := l.w, &l.source[partition], l.finished
	var appends []port.Append
	parts := 1 + w.rng.IntN(6)
	for _, e := range p.entries {
		if e.first < next || parts == 0 {
			continue
		}
		a := port.Append{Partition: partition, Batch: e.batch}
		a.Import = port.Import{First: e.first, TimeMs: unixMs(w.between(0, w.now))}
		if e.batch == nil {
			a.Import.Gap = uint32(e.count)
		}
		if e.count < wal.MaxGapCount {
			parts--
		}
		appends = append(appends, a)
	}
	l.send(appends, func(a *port.Append) {
		if a.Code == 0 {
			l.checkStoredOnce(place{l.topic, partition, a.First})
		}
		switch {
		case a.Code == protocol.CodeSeqGap:
			w.count(importOvertaken)
		case a.Code != 0:
		case afterFinish:
			w.fail("an entry was imported at %d after the import had finished", a.First)
		case a.First != a.Import.First:
			w.fail("the entry for sequence %d was imported at %d", a.Import.First, a.First)
		case a.Batch == nil:
			w.count(gapStored)
			p.acked = max(p.acked, a.First+uint64(a.Import.Gap)-1)
		default:
			if a.Batch[0] == batch.SparseVersion {
				w.count(sparseImported)
			}
			p.acked = max(p.acked, a.First+uint64(batch.Count(a.Batch))-1)
		}
	})
}

// intrude publishes while the import cannot have finished. It arrives before finish sends its request.
func (l *importLoad) intrude() {
	h := l.s.serving()
	if h == nil || l.finishAsked {
		return
	}
	c := l.w.dial(h)
	if c == nil {
		return
	}
	l.w.after(finishPause/2, c.close) // so that a paused node does not get it later
	c.publish(protocol.Pub{TopicID: l.topic, Value: make([]byte, 16)}, func(_ protocol.PubResult, err error) {
		if err == nil {
			l.w.fail("a publish succeeded while the topic was being imported")
		}
	})
}

// purge raises a partition's start, often to a place inside a gap.
func (l *importLoad) purge() {
	w, h := l.w, l.s.serving()
	partition := uint16(w.rng.IntN(len(l.source)))
	p := &l.source[partition]
	if h == nil || p.acked == 0 {
		return
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	before := 1 + w.rng.Uint64N(p.acked/2+1)
	p.purgeAsked = max(p.purgeAsked, before)
	d := protocol.Declare{
		Topic: []byte(importedTopic), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Partition: partition, Before: before}},
	}
	c.ask(protocol.OpDeclare, d.AppendFrame(nil), func(b []byte, err error) {
		c.close()
		var res protocol.BoundedPurgeResult
		switch {
		case errors.Is(err, protocol.CodeBeyondEnd) && h == l.s.serving():
			w.fail("a purge before %d of imported partition %d is refused, although that was committed",
				before, partition)
		case err != nil:
		case res.Decode(b) != nil || res.Starts[0].Before < before:
			w.fail("a purge before %d of imported partition %d has the result % x", before, partition, b)
		case !slices.Contains(p.messages, before):
			w.count(gapPurged)
		}
	})
}

// finishPause lies between the last intrusion and the request to finish.
const finishPause = 100 * time.Millisecond

// finish ends the import wherever it is. The importers carry on, and must be refused.
func (l *importLoad) finish() {
	l.finishAsked = true
	settings := importSetting("finished")
	if l.removes {
		settings += `,"compact":true,"compact_max_lag_ms":300`
	}
	d := protocol.Declare{
		Topic: []byte(importedTopic), Settings: []byte("{" + settings + "}"),
		Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate | protocol.DeclareFlagMerge,
	}
	l.w.after(finishPause, func() {
		l.s.insist(d.AppendFrame(nil), func([]byte) {
			l.finished = true
			l.w.count(importFinished)
		})
	})
}

// trims reports whether a topic is this one, and the nodes may keep different files of it. l may be nil.
func (l *importLoad) trims(topic uint16) bool { return l != nil && l.removes && topic == l.topic }

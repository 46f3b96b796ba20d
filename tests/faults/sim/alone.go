package sim

import (
	"bytes"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// A node that continues alone serves every message that it ever had in a segment, or what replaces it. If it has also
// lost a journal, it may instead refuse to start or report the loss.

const (
	continuedAlone      = "node continues alone"
	aloneWithoutJournal = "node continues alone without a journal"
	aloneWithWrongClock = "node continues alone with a wrong clock"
	aloneRefused        = "node refuses to continue alone"

	noJournalLost = -1
	// parcelTopic and timerTopic are the hidden topics that hold what compaction and the timer store keep.
	parcelTopic = "$compacted"
	timerTopic  = "$timers"
	// aloneBound exceeds the longest delay of a message.
	aloneBound = 10 * time.Second
	// aloneLateness is how far a node's time may be behind before it stops trusting stored due times.
	aloneLateness = 5 * time.Second
)

// survivor is a node that continues alone, in a branch of the run.
type survivor struct {
	s           *scenario
	h           *host
	had, served holdings
	// refused are the partitions whose read ended with an error.
	refused map[place]error
	// losses are those that it reported when it began to serve.
	losses []coord.Loss
	// lacksParcelTopic is set for a topic if the metadata ends before the creation of the hidden topic with its parcels.
	lacksParcelTopic map[uint16]bool
	// stored are the messages that its files have after it has served.
	stored holdings
}

// continueAlone tries a node by itself, after removing the journal of a shard unless that is noJournalLost.
func (s *scenario) continueAlone(h *host, shard int) {
	if h.victim {
		return // damage excuses any error
	}
	what := continuedAlone
	if shard != noJournalLost {
		what = aloneWithoutJournal
	}
	s.branch(what, func(b *scenario) {
		v := &survivor{s: b, h: b.w.hosts[h.id-1], served: holdings{}, refused: map[place]error{}}
		if b.w.chance(0.5) {
			v.h.disk = v.h.disk.WorstWith(inTrash)
		}
		if b.w.chance(0.5) {
			v.h.clock.boots++
		}
		if shard != noJournalLost {
			v.h.victim = true
			v.h.loseJournal(shard)
		}
		v.takeStock()
		if v.start() {
			b.w.count(what)
			if v.h.clock.wrong() {
				b.w.count(aloneWithWrongClock)
				b.w.run(b.w.now+2*retentionEvery, nil) // so that it removes what it takes for old
				// Delayed messages would never become due by a clock that keeps running backward.
				v.h.setClock(v.h.clock.errorAt(b.w.now), 0)
			}
			v.check()
		}
	})
}

func (v *survivor) takeStock() {
	s, d := v.s, v.h.disk.WorstWith(inTrash)
	v.had = v.inSegments(d)
	maps.Copy(v.had, v.h.deletions.replaced)
	v.lacksParcelTopic = map[uint16]bool{
		s.compacted.topic: s.w.logs > 1 && !mentions(d, parcelTopic),
		s.short.topic:     s.w.logs > 1 && !mentions(d, timerTopic),
	}
	checked := map[uint16]bool{}
	for _, topic := range []uint16{s.topic, s.compacted.topic, s.short.topic} {
		// Another journal can have a topic's messages before journal 0 has its creation. Then only deletions are
		// checked.
		checked[topic] = topic != 0 && (s.w.logs == 1 || mentions(d, s.nameOf(topic)))
	}
	// Journal 0 can also end between the creation of the aging topic and that of its group. Retention then waits for
	// nobody on this node.
	if checked[s.short.topic] && s.w.logs > 1 {
		checked[s.short.topic] = mentions(d, s.short.group.name)
	}
	maps.DeleteFunc(v.had, func(m place, _ bool) bool { return !checked[m.topic] })
}

// inSegments returns the messages whose own records are in segments, including kept ones.
func (v *survivor) inSegments(d *simdisk.Disk) holdings {
	found := holdings{}
	for _, p := range d.Paths() {
		if isSegment(p) {
			v.h.deletions.read(d, p, func(m place, copied bool) {
				if !copied {
					found[m] = true
				}
			})
		}
	}
	return found
}

// mentions reports whether a name occurs anywhere in the metadata or its journal.
func mentions(d *simdisk.Disk, name string) bool {
	for _, p := range slices.Backward(d.Paths()) { // the metadata's files are smaller
		dir := path.Dir(p)
		if (dir == "/data/metadata" || dir == "/data/journal/0") && bytes.Contains(d.ReadFile(p), []byte(name)) {
			return true
		}
	}
	return false
}

// start reports whether the node serves.
func (v *survivor) start() bool {
	w, h := v.s.w, v.h
	h.alone = true
	h.start()
	if h.node != nil {
		w.run(w.now+aloneBound, func() bool { return v.s.serving() != nil || h.failed() })
	}
	switch {
	case v.s.serving() != nil:
		v.losses = h.node.Engine().Losses()
		return true
	case h.victim, h.refusal != nil && strings.Contains(h.refusal.Error(), "was catching up"):
		w.count(aloneRefused)
	case len(v.had) > 0:
		w.fail("node %d does not serve: %v", h.id, h.refusal)
	}
	return false
}

func (v *survivor) missing() holdings {
	return v.s.missing(v.had, func(m place) bool {
		return v.served[m] || v.stranded(m) ||
			(v.h.victim && (v.refused[place{m.topic, m.partition, 0}] != nil || v.reported(m)))
	})
}

// stranded reports whether a catch-up of one journal has replaced a message with a parcel whose topic journal 0 lacks.
// The node cannot serve it then. It must report the loss, and still have the message in a kept segment.
func (v *survivor) stranded(m place) bool {
	return v.lacksParcelTopic[m.topic] && v.stored[m] && v.reported(m)
}

// reported reports whether the node lists a message as lost. It must still not delete it.
func (v *survivor) reported(m place) bool { return m.seq < v.holeEnd(m) }

// holeEnd returns the sequence before which the node reports a loss in a message's partition, or 0.
func (v *survivor) holeEnd(m place) uint64 {
	for _, l := range v.losses {
		if l.Topic == v.s.nameOf(m.topic) && l.Partition == m.partition && l.After == 0 {
			return l.Before
		}
	}
	return 0
}

func (v *survivor) check() {
	s, w := v.s, v.s.w
	parts := holdings{}
	for m := range v.had {
		parts[place{m.topic, m.partition, 0}] = true
	}
	for _, part := range sortedPlaces(parts) {
		v.fetch(part)
	}
	if len(v.missing()) > 0 && s.short.group != nil { // only groups get delayed messages from parcels
		g := newGroup(w, "survivors", s.short.topic, false)
		g.check = func(m *protocol.Msg) { v.served[place{m.TopicID, m.Partition, m.Sequence}] = true }
		g.join(newRecord(w))
		end := w.now + aloneBound
		if w.tolerance(0) > 0 {
			end += aloneLateness
		}
		for w.now < end && w.failed == "" && len(v.missing()) > 0 {
			w.run(w.now+time.Second, nil)
		}
	}
	if len(v.losses) > 0 {
		v.stored = v.inSegments(v.h.disk.WorstWith(inTrash))
	}
	if lost := sortedPlaces(v.missing()); len(lost) > 0 {
		m := lost[0]
		w.fail("node %d does not serve %d messages that it had: %d of %s, partition %d (error: %v)",
			v.h.id, len(lost), m.seq, s.nameOf(m.topic), m.partition, v.refused[place{m.topic, m.partition, 0}])
	}
}

// fetch reads a whole partition.
func (v *survivor) fetch(part place) {
	w, done := v.s.w, false
	c := w.dial(v.h)
	f := protocol.Fetch{
		TopicID: uint32(part.topic), Incarnation: protocol.UnknownIncarnation, Partition: part.partition, Position: 1,
		MaxBytes: 1 << 20, Gaps: true,
	}
	var got func(*protocol.FetchResult, []batch.Stored, error)
	got = func(res *protocol.FetchResult, messages []batch.Stored, err error) {
		for i := range messages {
			v.served[place{part.topic, part.partition, messages[i].Sequence}] = true
		}
		// A catch-up of one journal alone can leave a hole, in which reads fail. The node never had those messages,
		// and must still serve the later ones.
		if end := v.holeEnd(part); err != nil && !v.h.victim && f.Position < end {
			f.Position = end
			c.fetchMessages(&f, nil, got)
			return
		}
		v.refused[part], done = err, err != nil || res.Next > res.Last
		if !done {
			f.Position = res.Next
			c.fetchMessages(&f, nil, got)
		}
	}
	c.fetchMessages(&f, nil, got)
	w.run(w.now+aloneBound, func() bool { return done })
}

func shardDir(shard int) string {
	if shard == 0 {
		return "/data"
	}
	return fmt.Sprint("/data/shard-", shard)
}

// loseJournal removes the journal of a shard while the node is down.
func (h *host) loseJournal(shard int) {
	h.w.note("node %d loses journal %d", h.id, shard)
	h.disk.RemoveAll(path.Join(shardDir(shard), "journal"))
	clear(h.deletions.open) // they were last seen in a journal
}

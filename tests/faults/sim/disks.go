package sim

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// contents is what a node's segments hold.
type contents struct {
	host *host
	// sums are the checksums of the records, messages and letters what some of them are.
	sums     map[place]uint64
	stamps   map[place]uint64 // the records' timestamps
	messages map[place][2]uint64
	letters  []letter
	churned  map[place]uint64
	txCopies []txCopy
	// damaged: a file could not be read whole.
	damaged bool
}

// letter is a record of a dead-letter topic.
type letter struct {
	topic  uint16 // the dead-letter topic
	source place
	header deadletter.Envelope
}

var errFull = errors.New("seen enough")

// contents reads a disk. The node is down.
func (s *scenario) contents(h *host) *contents {
	c := &contents{host: h, churned: map[place]uint64{}, sums: map[place]uint64{}, messages: map[place][2]uint64{}}
	c.stamps = map[place]uint64{}
	var b []byte
	for _, p := range h.disk.Paths() {
		if path.Ext(p) != ".mqs" || quarantined(p) || kept(p) {
			continue
		}
		b = h.disk.ReadFileInto(b, p)
		err := inspect.Bytes(p, b, func(f inspect.Finding) error {
			switch f := f.(type) {
			case *inspect.Damage:
				c.damaged = true
				if !h.victim {
					s.w.fail("node %d: %v", h.id, f.Err)
					return errFull
				}
			case *inspect.RecordFound:
				s.record(c, f, b[f.Offset:f.Offset+f.Length])
			default:
			}
			return nil
		})
		if err != nil && !errors.Is(err, errFull) {
			s.w.fail("node %d: %v", h.id, err)
		}
	}
	return c
}

// quarantined tells whether a file lies among those that were set aside.
func quarantined(p string) bool { return strings.Contains(path.Dir(p), "/quarantine-") }

// kept reports whether a file is a former segment that waits for its replacement.
func kept(p string) bool { return strings.HasPrefix(path.Base(p), "kept-") || isPending(p) }

func (s *scenario) record(c *contents, f *inspect.RecordFound, raw []byte) {
	if f.Stream.Kind != wal.Messages || f.Stream.Topic == 0 {
		return // the header can't be read, which is told beside
	}
	name := s.topics[f.Stream.Topic]
	if name == "" {
		return // it is deleted, and its files may not be everywhere yet
	}
	at := place{f.Stream.Topic, f.Stream.Partition, uint64(f.Record.Sequence)}
	sum := xxhash.Sum64(raw)
	if was, ok := c.sums[at]; ok && was != sum {
		s.w.fail("node %d has two records at %d of topic %d, partition %d", c.host.id, at.seq, at.topic, at.partition)
	}
	if _, ok := c.sums[at]; ok {
		return
	}
	c.sums[at], c.stamps[at] = sum, f.Record.TimestampMs
	if f.Record.Flags&wal.FlagControl != 0 && name == keptTopic {
		s.w.count(kafkaPaged)
		return
	}
	s.w.flood.record(c, at, f.Record.Value)
	if t := s.churned[name]; t != nil {
		t.record(c, at, f.Record.Value)
	}
	messages := messagesOf(f.Record)
	if len(messages) == 0 {
		s.w.fail("node %d has a corrupt batch at %d of topic %d", c.host.id, at.seq, at.topic)
		return
	}
	if s.txs.record(c, name, at, &messages[0]) {
		return
	}
	if at.topic == s.topic {
		s.r.checkWhole(c.host, idOf(messages[0].Value), len(messages))
		if h, err := batch.ParseHeader(f.Record.Value); err == nil && h.Codec != batch.None {
			s.w.count(compressedBatch)
		}
		for i := range messages {
			c.messages[at] = idOf(messages[i].Value)
			at.seq++
		}
		return
	}
	if !strings.HasPrefix(name, protocol.DLQPrefix) {
		return
	}
	var e deadletter.Envelope
	value, err := e.Decode(messages[0].Value)
	if err != nil {
		s.w.fail("node %d has no dead letter at %d of topic %d: %v", c.host.id, at.seq, at.topic, err)
		return
	}
	if e.TopicID != s.compacted.topic { // a tombstone has no value
		s.r.checkProperties(idOf(value), &messages[0])
	}
	e.Topic = nil
	c.letters = append(c.letters, letter{topic: at.topic, source: place{e.TopicID, e.Partition, e.Sequence}, header: e})
}

// compareDisks reads the disks of all nodes, which are down, and returns what they hold: the same on all of them, but for
// places that the victim's disk has lost without anybody's having noticed.
func (s *scenario) compareDisks() *contents {
	w := s.w
	var all []*contents
	var first *contents
	for _, h := range w.hosts {
		c := s.contents(h)
		all = append(all, c)
		if first == nil && !h.victim {
			first = c
		}
	}
	if w.failed != "" {
		return nil
	}
	for _, c := range all {
		for _, p := range sortedPlaces(first.sums) {
			sum, ok := c.sums[p]
			if !ok && (c.host.victim || s.fades(p.topic)) {
				continue
			}
			if sum != first.sums[p] {
				w.fail("nodes %d and %d have different records at %d of topic %d, partition %d (%s)", first.host.id, c.host.id, p.seq, p.topic, p.partition, presence(ok))
				return nil
			}
		}
		for _, p := range sortedPlaces(c.sums) {
			if _, ok := first.sums[p]; !ok && !s.fades(p.topic) {
				w.fail("node %d has a record at %d of topic %d, partition %d, which node %d has not", c.host.id, p.seq, p.topic, p.partition, first.host.id)
				return nil
			}
		}
	}
	return first
}

// fades reports whether a topic's messages are removed, which each node does at its own pace.
func (s *scenario) fades(topic uint16) bool {
	return topic == s.short.topic || topic == s.compacted.topic || s.resized.trims(topic) || s.imported.trims(topic)
}

func presence(there bool) string {
	if there {
		return "both exist"
	}
	return "the second one is missing"
}

// checkLetters compares the dead letters with what the members of the groups know. names are the topics'.
func (s *scenario) checkLetters(c *contents, names map[uint16]string) {
	w := s.w
	for _, g := range s.groups {
		have := map[place]bool{}
		for _, l := range c.letters {
			if names[l.topic] != protocol.DLQPrefix+g.name {
				continue
			}
			d := g.messages[l.source]
			at := fmt.Sprintf("group %s: the dead letter of %d of partition %d", g.name, l.source.seq, l.source.partition)
			switch {
			case have[l.source]:
				w.fail("%s was written twice", at)
			case d == nil:
				w.fail("%s belongs to a message that was never delivered", at)
			case d.acked:
				w.fail("%s belongs to a message that was acknowledged", at)
			case l.header.Reason != deadletter.ReasonRejected && l.header.Attempts != maxAttempts:
				w.fail("%s came after %d attempts, not %d", at, l.header.Attempts, maxAttempts)
			}
			have[l.source] = true
		}
		for _, p := range sortedPlaces(c.messages) {
			d := g.messages[p]
			if have[p] || (d != nil && d.acked) || !g.wants(c.messages[p]) {
				continue
			}
			_, permanent := poisonous(c.messages[p])
			switch {
			case d == nil:
				w.fail("group %s never received sequence %d of partition %d", g.name, p.seq, p.partition)
			case !d.tried:
				w.fail("group %s: sequence %d of partition %d was neither acknowledged nor dead-lettered (permanently failed: %t)", g.name, p.seq, p.partition, permanent)
			default:
				// The answer to the acknowledgement was lost.
			}
		}
		g.checkSkipped(c.messages)
	}
}

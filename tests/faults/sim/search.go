package sim

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// A topic with keys and ids is searched on random nodes while its index is switched on and off, and its index files are damaged or removed.
// Whatever range a response claims to have searched, it must hold exactly the matching messages of that range.

const (
	searchTopic    = "catalog"
	searchProducer = 800 // only in values: the publishes are plain and never resent
	searchKeys     = 5

	searchedByIndex  = "QUERY answered from the index"
	searchedStale    = "QUERY answered without a leader"
	keyIndexRebuilt  = "key index rebuilt"
	tracedDeadLetter = "TRACE finds a dead letter"
)

// searches is the state of that topic and what was said about it.
type searches struct {
	s     *scenario
	topic uint16
	sent  uint64
	// stored has the number of each acknowledged message, by sequence; last is the highest of those sequences.
	stored  map[uint64]uint64
	last    uint64
	answers []searchAnswer
}

// searchAnswer is a QUERY's response: found has the numbers of the messages from query.From up to next, by sequence.
type searchAnswer struct {
	query protocol.Query
	next  uint64
	found map[uint64]uint64
}

func searchKey(n uint64) []byte { return fmt.Append(nil, "key-", n%searchKeys) }
func searchID(n uint64) []byte  { return fmt.Append(nil, "id-", n) }

func (a *searchAnswer) matches(n uint64) bool {
	if a.query.By == protocol.QueryByID {
		return bytes.Equal(a.query.Term, searchID(n))
	}
	return bytes.Equal(a.query.Term, searchKey(n))
}

// begin declares the topic.
func (x *searches) begin(s *scenario) {
	x.s, x.stored = s, map[uint64]uint64{}
	d := protocol.Declare{Topic: []byte(searchTopic), Partitions: 1, Flags: protocol.DeclareFlagSettings, Settings: []byte(`{"index":true}`)}
	s.insist(d.AppendFrame(nil), func(b []byte) {
		var res protocol.DeclareResult
		if err := res.Decode(b); err != nil {
			s.w.fail("malformed response to DECLARE: %v", err)
			return
		}
		x.topic, s.created[res.TopicID] = res.TopicID, searchTopic
		s.often(250*time.Millisecond, x.publish)
		s.often(150*time.Millisecond, x.query)
		s.often(3*time.Second, x.damage)
		s.w.after(s.w.between(time.Second, 12*time.Second), func() { x.setIndex(false) })
	})
	s.often(500*time.Millisecond, s.trace)
}

// often calls f at random intervals of up to most, while there are faults.
func (s *scenario) often(most time.Duration, f func()) {
	s.w.after(s.w.between(0, most), func() {
		if !s.quiet {
			f()
			s.often(most, f)
		}
	})
}

func (x *searches) setIndex(on bool) {
	flags := protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate | protocol.DeclareFlagMerge
	d := protocol.Declare{Topic: []byte(searchTopic), Flags: flags, Settings: fmt.Appendf(nil, `{"index":%t}`, on)}
	x.s.insist(d.AppendFrame(nil), func([]byte) {
		if !on {
			x.s.w.after(x.s.w.between(0, 2*time.Second), func() { x.setIndex(true) })
		}
	})
}

func (x *searches) publish() {
	w, h := x.s.w, x.s.serving()
	if h == nil {
		return
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	var b batch.Builder
	first, count := x.sent+1, 1+w.rng.Uint64N(30)
	for n := first; n < first+count; n++ {
		id := batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, searchID(n))
		b.Add(&batch.Message{Key: searchKey(n), Value: valueOf(searchProducer, n), Headers: id})
	}
	x.sent += count
	c.publishBatch(&protocol.PubBatch{
		TopicID: uint32(x.topic), Incarnation: protocol.UnknownIncarnation, Flags: uint16(protocol.DurabilityQuorum),
		Batch: b.Finish(nil, codecs[w.rng.IntN(len(codecs))]),
	}, func(res protocol.PubResult, err error) {
		c.close()
		for i := uint64(0); err == nil && i < count; i++ {
			x.stored[res.Sequence+i], x.last = first+i, max(x.last, res.Sequence+i)
		}
	})
}

func (x *searches) query() {
	w := x.s.w
	c := w.dial(w.hosts[w.rng.IntN(len(w.hosts))])
	if c == nil {
		return
	}
	a := searchAnswer{found: map[uint64]uint64{}, query: protocol.Query{
		TopicID: uint32(x.topic), Incarnation: protocol.UnknownIncarnation, Term: searchKey(w.rng.Uint64()),
	}}
	if w.chance(0.3) {
		a.query.By, a.query.Term = protocol.QueryByID, searchID(1+w.rng.Uint64N(x.sent+1))
	}
	if w.chance(0.3) {
		a.query.From, a.query.Limit = w.rng.Uint64N(x.last+1), uint16(w.rng.IntN(20))
	}
	c.push = func(_ protocol.Op, payload []byte, _ sending) { x.checkRecords(&a, payload) }
	c.ask(protocol.OpQuery, a.query.AppendFrame(nil), func(payload []byte, err error) {
		c.close()
		var r protocol.QueryResult
		if err != nil {
			return
		}
		if err := r.Decode(payload); err != nil {
			w.fail("malformed response to QUERY: %v", err)
		}
		if r.Flags&protocol.QueryFlagStale != 0 {
			w.count(searchedStale)
		}
		if len(a.found) > 0 && r.Scanned == 0 {
			w.count(searchedByIndex)
		}
		a.next = r.Next
		x.answers = append(x.answers, a)
	})
}

func (x *searches) checkRecords(a *searchAnswer, payload []byte) {
	w := x.s.w
	var frame protocol.Records
	if err := frame.Decode(payload); err != nil {
		w.fail("a malformed RECORDS: %v", err)
	}
	var m batch.Scanner
	before := max(a.query.From, 1) - 1
	for m.Reset(frame.Records); m.Next(); before = m.Sequence {
		n := idOf(m.Value)[1]
		if !isValueOf(m.Value, searchProducer, n) || !a.matches(n) || m.Sequence <= before {
			w.fail("QUERY for %s returned message %d at sequence %d, after %d", a.query.Term, n, m.Sequence, before)
		}
		a.found[m.Sequence] = n
	}
	if m.Err() != nil {
		w.fail("QUERY returned corrupt records: %v", m.Err())
	}
}

// damage flips a bit of a key index file or removes one. Any node may lose these.
func (x *searches) damage() {
	w := x.s.w
	h := w.hosts[w.rng.IntN(len(w.hosts))]
	if file, off, ok := h.disk.Rot(w.rng, keyIndexFile); ok && w.chance(0.3) {
		h.disk.RemoveFile(file)
		w.note("node %d loses %s", h.id, file)
	} else if ok {
		w.note("a bit of node %d's disk flips: %s at %d", h.id, file, off)
	}
}

func keyIndexFile(p string) bool { return path.Ext(p) == ".mqk" }

// check compares every response with what was acknowledged by the end of the run.
func (x *searches) check() {
	for _, a := range x.answers {
		for seq := max(a.query.From, 1); seq < a.next; seq++ {
			if n, ok := x.stored[seq]; ok && a.matches(n) && a.found[seq] == 0 {
				x.s.w.fail("QUERY for %s searched up to %d and missed the message at %d", a.query.Term, a.next, seq)
				return
			} else if ok && a.found[seq] != 0 && a.found[seq] != n {
				x.s.w.fail("QUERY returned message %d at %d, which was acknowledged for message %d", a.found[seq], seq, n)
				return
			}
		}
	}
}

// trace asks about a random message of the main topic, and compares final states with what the members did.
func (s *scenario) trace() {
	w, h := s.w, s.serving()
	if h == nil {
		return
	}
	c := w.dial(h)
	if c == nil {
		return
	}
	at := place{topic: s.topic, partition: uint16(w.rng.IntN(partitions))}
	at.seq = 1 + w.rng.Uint64N(s.r.commits[at.partition]+1)
	m := protocol.Trace{TopicID: uint32(at.topic), Incarnation: protocol.UnknownIncarnation, Partition: at.partition, Sequence: at.seq}
	c.ask(protocol.OpTrace, m.AppendFrame(nil), func(payload []byte, err error) {
		c.close()
		var r protocol.TraceResult
		if err == nil && r.Decode(payload) != nil {
			w.fail("malformed response to TRACE")
		}
		for _, row := range r.Groups {
			if i := slices.IndexFunc(s.groups, func(g *group) bool { return g.name == string(row.Name) }); i >= 0 {
				s.groups[i].checkTrace(at, row.State)
			}
		}
	})
}

func (g *group) checkTrace(at place, state protocol.TraceState) {
	d := g.messages[at]
	switch {
	case state == protocol.TraceAcknowledged && (d == nil || !d.tried):
		g.w.fail("TRACE says that group %s acknowledged %v, but no member sent an ACK", g.name, at)
	case state == protocol.TraceDeadLettered && d != nil && d.acked:
		g.w.fail("TRACE says that group %s dead-lettered %v, whose ACK was confirmed", g.name, at)
	case state == protocol.TraceDeadLettered:
		g.w.count(tracedDeadLetter)
	}
}

package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// fetch keeps sending FETCH requests for random positions, to random nodes in any role, while there are faults.
func (s *scenario) fetch() {
	w := s.w
	if s.quiet {
		return
	}
	w.after(w.between(0, 300*time.Millisecond), s.fetch)
	c := w.dial(w.hosts[w.rng.IntN(len(w.hosts))])
	if c == nil {
		return
	}
	f := protocol.Fetch{
		TopicID: uint32(s.topic), Incarnation: protocol.UnknownIncarnation, Partition: uint16(w.rng.IntN(partitions)),
		MaxBytes: 1 + w.rng.Uint32N(2000), WaitMs: uint16(w.rng.IntN(500)),
	}
	f.Accept = protocol.NodeRole(w.rng.IntN(int(protocol.NodeIsolated) + 1))
	f.Position = s.r.commits[f.Partition] + 1 // at the end, where uncommitted records would show
	if w.chance(0.5) {
		f.Position = 1 + w.rng.Uint64N(f.Position)
	}
	next := f.Position
	c.push = func(_ protocol.Op, payload []byte, sent sending) {
		if next = s.checkRecords(&f, payload, sent); sent.follower {
			w.count(followerFetch)
		}
	}
	c.ask(protocol.OpFetch, f.AppendFrame(nil), func(payload []byte, err error) {
		c.close()
		var r protocol.FetchResult
		if err == nil && (r.Decode(payload) != nil || r.Start != f.Position || r.Next != next || (next > f.Position && next-1 > r.Last)) {
			w.fail("FETCH from %d of partition %d sent records before %d, but its result is %+v", f.Position, f.Partition, next, r)
		}
	})
	if w.chance(0.1) {
		w.after(w.between(time.Millisecond, 200*time.Millisecond), c.close)
	}
}

// checkRecords checks a RECORDS frame and returns the sequence after its last message.
func (s *scenario) checkRecords(f *protocol.Fetch, payload []byte, sent sending) (next uint64) {
	var frame protocol.Records
	if err := frame.Decode(payload); err != nil {
		s.w.fail("a malformed RECORDS: %v", err)
	}
	var m batch.Scanner
	next = f.Position
	for m.Reset(frame.Records); m.Next(); {
		if m.Sequence < f.Position {
			s.w.count(fetchInsideBatch)
			continue
		}
		at, id := place{s.topic, f.Partition, next}, [2]uint64{m.ProducerID, m.ProducerSeq}
		if m.Sequence != next || !s.r.sent(id) || !isValueOf(m.Value, id[0], id[1]) {
			s.w.fail("FETCH returned message %v of sequence %d at %d, which was not published like that", id, m.Sequence, next)
		}
		s.checkSameRecord(at, m.StoredAtMs)
		s.r.checkProperties(id, &m.Message)
		s.r.read(at, sent.at)
		s.w.visible(at, id)
		s.fetched = append(s.fetched, fetched{at, id})
		next++
	}
	if m.Err() != nil {
		s.w.fail("FETCH returned corrupt records: %v", m.Err())
	}
	return next
}

// checkSameRecord checks that all nodes return one record for a sequence. Comparing messages is not enough: one that was truncated is usually
// sent again and stored at the same sequence, only later.
func (s *scenario) checkSameRecord(at place, storedAtMs int64) {
	if s.storedAt == nil {
		s.storedAt = map[place]int64{}
	}
	if was, ok := s.storedAt[at]; ok && was != storedAtMs {
		s.w.fail("FETCH returned a record at %d of partition %d that was later truncated: stored at %d ms, then at %d ms", at.seq, at.partition, was, storedAtMs)
	}
	s.storedAt[at] = storedAtMs
}

// fetched is a message that a FETCH returned.
type fetched struct {
	at place
	id [2]uint64
}

// checkFetched compares what FETCH returned with the final log: only committed messages may have been visible.
func (s *scenario) checkFetched(log map[place][2]uint64) {
	for _, f := range s.fetched {
		if log[f.at] != f.id {
			s.w.fail("FETCH returned message %v at %d of partition %d, but the log has %v", f.id, f.at.seq, f.at.partition, log[f.at])
		}
	}
}

package shard

import (
	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/wal"
)

// Cut is a point of a log up to which everything is in segments, with the state that a follower needs to continue from
// there. The zero value means that there is no such point now.
type Cut struct {
	Point  replica.Point
	Commit replica.Index
	// Bytes is the size of the log's rounds up to Point, counted as by Traffic.
	Bytes int64
	// Partitions have the sequence after each one's last committed record.
	Partitions []peerwire.Position
	// Dropped are the partitions without files that have records in rounds after the cut, with the first such sequence.
	// They are listed only for a cut at a given index.
	Dropped []peerwire.Position
	// Damaged are the partitions whose files are damaged here.
	Damaged []wal.StreamID
	// Windows is the deduplication snapshot.
	Windows      []byte
	Incarnations incarnation.Table
}

// Cut passes done the cut at an index, or with 0 the newest one, and keeps the rounds after it in memory for a while.
func (s *Shard) Cut(at replica.Index, done func(Cut)) { s.do(func() { done(s.repl.cutOf(at)) }) }

// KeepFor keeps the rounds that a follower lacks in memory for a while, although it takes none.
func (s *Shard) KeepFor(peer replica.NodeID) {
	s.do(func() {
		r, lacks, now := s.repl, s.PeerFlushed(peer)+1, s.cfg.Now()
		if now < r.pinUntil {
			lacks = min(lacks, r.pin)
		}
		r.pin, r.pinUntil = lacks, now+pinFor
	})
}

// Throttle limits publishes to so many bytes per second while a follower catches up; 0 lifts the limit.
func (s *Shard) Throttle(limit uint64) { s.do(func() { s.repl.limit = limit }) }

// lostEnds reports whether damaged files hide where a partition's committed records end.
func (s *Shard) lostEnds() bool {
	for _, parts := range s.topics {
		for _, p := range parts {
			if p != nil && p.endLost {
				return true
			}
		}
	}
	return false
}

func (r *replication) cutOf(at replica.Index) Cut {
	s := r.s
	if r.receiver != nil || s.recycler.adopting || s.lostEnds() {
		return Cut{} // some committed data is missing here
	}
	again := at > 0
	if !again {
		written := wal.RoundNumber(s.store.written.Load())
		for i := r.history.Len() - 1; i >= 0; i-- {
			if r.history.At(i).r.Number <= written {
				at = r.oldest + replica.Index(i)
				break
			}
		}
		if at == 0 && r.history.Len() == 0 && written >= s.unwritten {
			at = r.lowest() - 1 // all rounds predate the start, and recovery has written them to segments
		}
	}
	if now, n := s.cfg.Now(), r.history.Len(); at == 0 && n > 0 && (r.pin < r.oldest || now >= r.pinUntil) {
		r.pin, r.pinUntil = r.oldest+replica.Index(n)-1, now+pinFor // it becomes a cut once it is written
	}
	e, ok := r.log.EpochAt(at)
	if at == 0 || !ok || at+1 < r.lowest() || r.log.Last().Index < r.droppedIn {
		return Cut{}
	}
	r.pin, r.pinUntil = at+1, s.cfg.Now()+pinFor
	c := Cut{Point: replica.Point{Epoch: e, Index: at}, Bytes: r.bytesUpTo(at), Commit: r.log.Commit()}
	for _, parts := range s.topics {
		for _, p := range parts {
			if p != nil && p.committed > 0 {
				c.Partitions = append(c.Partitions, positionOf(p.stream, p.committed+1))
				if p.refusal != "" {
					c.Damaged = append(c.Damaged, p.stream)
				}
			}
		}
	}
	if again {
		if c.Dropped, ok = r.droppedBehind(at); !ok {
			return Cut{}
		}
	}
	c.Windows, c.Incarnations = s.dedup.Snapshot(s.committed), s.recycler.saved.Incarnations
	return c
}

// droppedBehind returns Cut.Dropped for the cut at an index, and fails if a later round is not in memory. Deleting a
// topic removes its files, but a follower that catches up to an earlier point still gets every later round.
func (r *replication) droppedBehind(at replica.Index) (list []peerwire.Position, ok bool) {
	if r.s.dropped == (topicSet{}) {
		return nil, true
	}
	seen := map[wal.StreamID]struct{}{}
	for i := at + 1; i <= r.log.Last().Index; i++ {
		round := r.round(i)
		if round == nil {
			return nil, false
		}
		for k := range round.Entries {
			e := &round.Entries[k]
			if e.Stream.Kind != wal.Messages || !r.s.dropped.has(e.Stream.Topic) {
				continue
			}
			if _, ok := seen[e.Stream]; ok {
				continue
			}
			seen[e.Stream] = struct{}{}
			list = append(list, positionOf(e.Stream, e.First))
		}
	}
	return list, true
}

// forgot notes that a topic was dropped. The gathering round may hold its records, which a cut could not list.
func (r *replication) forgot() {
	if records, _ := r.s.journal.Gathered(); records > 0 {
		r.droppedIn = r.log.Last().Index + 1
	}
}

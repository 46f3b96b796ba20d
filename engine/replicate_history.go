package engine

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/wal"
)

// The committed rounds that a shard keeps for others, and what it tells them of its log.

// keptRound is a committed round that is kept for followers; upTo and sealed are as in replicaRound.
type keptRound struct {
	r      *wal.Round
	upTo   int64
	sealed time.Duration
}

// round returns the round at an index, if it is in memory.
func (r *replication) round(i replica.Index) *wal.Round {
	if n := r.history.Len(); n > 0 && i >= r.oldest && i < r.oldest+replica.Index(n) {
		return r.history.At(int(i - r.oldest)).r
	}
	if f := &r.s.inFlight; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.r
		}
	}
	return nil
}

// lowest returns the lowest index that is in memory; the next one to come if there is none.
func (r *replication) lowest() replica.Index {
	switch {
	case r.history.Len() > 0:
		return r.oldest
	case r.s.inFlight.Len() > 0:
		return r.s.inFlight.Front().repl.point.Index
	}
	return r.log.Last().Index + 1
}

// base returns the round before the lowest one in memory.
func (r *replication) base() replica.Point {
	lowest := r.lowest()
	round := r.round(lowest)
	if round == nil {
		return r.log.Last()
	}
	return replica.Point{Epoch: replica.Epoch(round.LogPrev()), Index: lowest - 1}
}

// logCut is a point of a log up to which everything is in the segments, and what goes with it.
type logCut struct {
	ok         bool
	point      replica.Point
	upTo       int64 // replication.sealedBytes behind it
	commit     replica.Index
	partitions []peerwire.Position // Next is behind the last committed record
	// dropped are the partitions without files that the rounds behind the cut have records of; Next is the first one.
	// They are listed only where the index was given.
	dropped []peerwire.Position
	// damaged are those of partitions whose files are damaged here: what another node lacks of them may be missing.
	damaged []wal.StreamID
	windows []byte
	// incarnations are those of the partitions.
	incarnations incarnation.Table
}

// Rounds behind a cut are kept for pinFor for the follower that catches up to it, up to pinTimes as many as usually.
const (
	pinFor   = 10 * time.Second
	pinTimes = 3
)

// lostEnds tells whether the shard may know less of a partition than what is committed, as its files are damaged.
func (s *shard) lostEnds() bool {
	for _, parts := range s.topics {
		for _, p := range parts {
			if p != nil && p.endLost {
				return true
			}
		}
	}
	return false
}

// cutOf returns a cut at index at, or with 0 the newest there is, and keeps what lies behind it for a while.
func (r *replication) cutOf(at replica.Index) logCut {
	s := r.s
	if r.fill != nil || s.recycler.adopting || s.lostEnds() {
		return logCut{} // not all that is committed is here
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
			at = r.lowest() - 1 // all of it was there at the start, and recovery writes everything out that the disk has room for
		}
	}
	if now, n := s.eng.now(), r.history.Len(); at == 0 && n > 0 && (r.pin < r.oldest || now >= r.pinUntil) {
		r.pin, r.pinUntil = r.oldest+replica.Index(n)-1, now+pinFor // it is a cut when it is written
	}
	e, ok := r.log.EpochAt(at)
	if at == 0 || !ok || at+1 < r.lowest() || r.log.Last().Index < r.sealing {
		return logCut{}
	}
	r.pin, r.pinUntil = at+1, s.eng.now()+pinFor
	c := logCut{ok: true, point: replica.Point{Epoch: e, Index: at}, upTo: r.bytesUpTo(at), commit: r.log.Commit()}
	for topic, parts := range s.topics {
		for i, p := range parts {
			if p != nil && p.committed > 0 {
				c.partitions = append(c.partitions, peerwire.Position{
					Stream: peerwire.Stream{Kind: uint8(wal.Messages), Topic: uint16(topic), Partition: uint16(i)}, Next: uint64(p.committed) + 1,
				})
				if p.refusal != "" {
					c.damaged = append(c.damaged, p.stream)
				}
			}
		}
	}
	if again {
		if c.dropped, ok = r.droppedBehind(at); !ok {
			return logCut{}
		}
	}
	c.windows, c.incarnations = s.dedup.Snapshot(s.committed), s.recycler.saved.Incarnations
	return c
}

// droppedBehind lists the partitions without files that have records in the rounds behind an index, and the first of these. A topic's
// files go with its deletion, while a follower that catches up to a point before that gets every round behind it. It fails where
// one of these is not in memory.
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
			list = append(list, peerwire.Position{
				Stream: peerwire.Stream{Kind: uint8(wal.Messages), Topic: e.Stream.Topic, Partition: e.Stream.Partition}, Next: uint64(e.First),
			})
		}
	}
	return list, true
}

// forgot notes that a topic was dropped. Records of it may be in the round that is gathering, which no cut can tell of.
func (r *replication) forgot() {
	if records, _ := r.s.journal.Gathered(); records > 0 {
		r.sealing = r.log.Last().Index + 1
	}
}

// keep adds a committed round, with its reference, to those kept for followers.
func (r *replication) keep(i replica.Index, round keptRound) {
	if r.history.Len() == 0 {
		r.oldest = i
	}
	r.history.Push(round)
	r.kept += int64(round.r.Bytes())
	for r.kept > r.keepBytes && r.history.Len() > 1 && !r.pinned() {
		r.forget()
	}
}

// forget lets go of the oldest round that is kept.
func (r *replication) forget() {
	old := r.history.Front().r
	r.history.Pop()
	r.kept -= int64(old.Bytes())
	old.Release()
	r.oldest++
}

// makeRoom is called when there is no memory for a round: an eighth of what is kept for others goes at a time, pinned or not, as long
// as something else doesn't hold it as well. Who lacks it catches up in bulk.
func (r *replication) makeRoom() {
	written := wal.RoundNumber(r.s.store.written.Load())
	least := r.kept - r.keepBytes/8
	for r.history.Len() > 1 && r.kept > least && r.history.Front().r.Number <= written {
		r.forget()
	}
}

// pinned tells whether the oldest round that is kept is kept for a follower that catches up.
func (r *replication) pinned() bool {
	return r.oldest >= r.pin && r.kept < pinTimes*r.keepBytes && r.s.eng.now() < r.pinUntil
}

// keepFor keeps what a follower lacks for a while, although it takes nothing.
func (r *replication) keepFor(peer replica.NodeID) {
	lacks, now := r.progress.flushed(peer)+1, r.s.eng.now()
	if now < r.pinUntil {
		lacks = min(lacks, r.pin)
	}
	r.pin, r.pinUntil = lacks, now+pinFor
}

// bytesUpTo returns sealedBytes as it was behind the round at an index; of one no longer in memory, that behind the last
// one before those.
func (r *replication) bytesUpTo(i replica.Index) int64 {
	if f := &r.s.inFlight; f.Len() > 0 {
		if first := f.Front().repl.point.Index; i >= first && i < first+replica.Index(f.Len()) {
			return f.At(int(i - first)).repl.upTo
		}
	}
	n := r.history.Len()
	switch {
	case n == 0:
		return r.sealedBytes
	case i < r.oldest:
		return r.history.Front().upTo - int64(r.history.Front().r.Bytes())
	}
	return r.history.At(min(int(i-r.oldest), n-1)).upTo
}

// lagOf returns how many bytes of rounds follow the one at an index: for those that are no longer in memory as many as those that are have on
// average.
func (r *replication) lagOf(i replica.Index) uint64 {
	lag := r.sealedBytes - r.bytesUpTo(i)
	if n := r.history.Len(); n > 0 && i > 0 && i < r.oldest { // of 0 nothing is known yet
		kept := r.history.Back().upTo - r.history.Front().upTo + int64(r.history.Front().r.Bytes())
		lag += kept / int64(n) * int64(r.oldest-1-i)
	}
	return uint64(lag)
}

// serveFetch sends an elected node the rounds of the log that it lacks, or says what is in memory of them.
func (r *replication) serveFetch(ev *replicaEvent) {
	r.unserved = nil
	end := func(ok bool, reason string) {
		r.peers.Bulk(ev.peer, &peerwire.FetchEnd{Transfer: ev.transfer, OK: ok, Reason: reason}, nil, nil)
	}
	if e, ok := r.log.EpochAt(ev.point.Index); !ok || e != ev.point.Epoch || r.log.FlushedIndex() < ev.point.Index || r.fill != nil {
		end(false, fmt.Sprintf("node has not flushed round %s", ev.point))
		return
	}
	if ev.index+1 < r.lowest() {
		r.peers.Bulk(ev.peer, &peerwire.Behind{Transfer: ev.transfer, Epoch: r.fenced, Base: r.base(), Committed: r.committed()}, nil, nil)
		return
	}
	for i := ev.index + 1; i <= ev.point.Index; i++ {
		round := r.round(i)
		if round == nil {
			end(false, fmt.Sprintf("round %d is not in memory", i))
			return
		}
		p, _ := round.Position()
		f := peerwire.Fetched{
			Transfer: ev.transfer, Prev: replica.Point{Epoch: replica.Epoch(p.Prev), Index: i - 1},
			Point: replica.Point{Epoch: replica.Epoch(p.Point.Epoch), Index: i}, Commit: r.log.Commit(),
		}
		round.Retain()
		if !r.peers.Bulk(ev.peer, &f, round.Payload(), round) {
			round.Release()
			rest := *ev // should nobody say that there is room the other node asks again, from where it is then
			rest.index = i - 1
			r.unserved = &rest
			return
		}
	}
	end(true, "")
}

// committed returns the newest round that is known to be committed.
func (r *replication) committed() replica.Point {
	commit := r.log.Commit()
	e, _ := r.log.EpochAt(commit)
	return replica.Point{Epoch: e, Index: commit}
}

package delivery

import (
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/internal/compact"
	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// partition is what delivery knows of a partition, whatever group reads it.
type partition struct {
	topic, id uint16
	journal   int
	logread.Partition
	// going: what comes before it may be removed at any time.
	going wal.Sequence
	// purged is the last message that the latest purge removes. No span reaches across it.
	purged  wal.Sequence
	delays  delayIndex
	parcels []*parcel // by sequence; only a leader has them
	// compacted is nil unless the topic is compacted and this node leads.
	compacted *compact.Partition
	readers   []*reader
	letters   bool // it holds dead letters
	// lettersEnd is Last for the loops that write dead letters here.
	lettersEnd atomic.Uint64
	damaged    bool // it is quarantined since the start: it may have more than is known
	// Since the broker's start.
	produced, producedBytes uint64
	settled                 ledger.Counts // by groups that are deleted
	// orphan: see Service.KeepOrphans.
	orphan bool
}

// addTail takes in the messages of a committed round and wakes who waits for them.
func (d *Loop) addTail(r *wal.Round) {
	d.keepRound(r, true, d.stableMoved)
	d.trimTail()
}

// RestoreTail takes in the messages of a round that was committed before this start and isn't written out.
func (s *Service) RestoreTail(journal int, r *wal.Round) {
	s.loops[journal].keepRound(r, false, func(*partition) {})
}

// keepRound makes the messages of a round the newest that are in memory, and calls added behind each of its entries. With
// fresh those that the partition has already are left out: a catch-up may have brought what the live stream brings again.
func (d *Loop) keepRound(r *wal.Round, fresh bool, added func(*partition)) {
	for i := range r.Entries {
		e := &r.Entries[i]
		if e.Stream.Kind != wal.Messages || e.Stream == wal.ControlStream() {
			continue
		}
		p := d.partition(e.Stream.Topic, e.Stream.Partition)
		if p == nil {
			continue // the topic was deleted meanwhile
		}
		from := wal.Sequence(0)
		if fresh {
			from = p.Last + 1
		}
		if data := d.tail.Add(&p.Partition, r, e, from); data != nil {
			d.account(p, data, fresh)
			added(p)
		}
	}
}

// account notes the delays of records that were added to the tail. If they are fresh it also counts them and settles dead letters.
func (d *Loop) account(p *partition, data []byte, fresh bool) {
	if fresh {
		d.reads.Budget.Live(d.real, len(data))
	}
	if p.compacted != nil {
		p.compacted.Committed(len(data), d.wallMs)
	}
	var rec wal.Record
	for len(data) > 0 {
		if data = data[wal.PeekRecord(data, &rec):]; rec.DelayMs > 0 {
			for seq := rec.Sequence; seq <= rec.Last(); seq++ {
				p.delays.add(seq, dueMs(&rec), d.wallMs)
			}
		}
		if !fresh || rec.Flags&wal.FlagControl != 0 {
			continue
		}
		if rec.Flags&wal.FlagRedriven != 0 {
			d.skipOnArrival(p, &rec)
		}
		h := logread.Describe(&rec)
		p.produced += uint64(h.Count)
		p.producedBytes += uint64(h.PayloadLen)
		if p.letters && !d.s.state.Standby {
			p.lettersEnd.Store(uint64(p.Last))
			d.letterCommitted(p, &rec)
		}
	}
}

// letterCommitted passes a committed record of the dead-letter topic p to the loop of the original message.
func (d *Loop) letterCommitted(p *partition, rec *wal.Record) {
	key, ok := d.letters.decode(p, rec)
	if !ok {
		return
	}
	if source := d.s.loopOf(key.topic, key.partition); source != d {
		source.inbox.Push(event{kind: evLetterStored, letter: key})
		return
	}
	d.letters.committed(key)
}

// begin returns the sequence with which those begin that want everything.
func (p *partition) begin() wal.Sequence { return max(p.First, p.going, 1) }

// trimTail drops the oldest rounds that are written out while more is kept than the budget allows. Others are kept beyond it: they are
// nowhere else to be read.
func (d *Loop) trimTail() {
	for d.tail.Bytes() > d.tailBudget {
		if !d.tail.Evict() {
			return
		}
	}
}

// freeMemory gives back an eighth of the rounds that are kept of a journal, as far as they are written out. They hold more memory than
// their own, since rounds lie together in slabs. Where none is kept, it is what was read from the disk for consumers without credit: that is
// read again.
func (d *Loop) freeMemory() {
	t, dropped := &d.tail, false
	for n := t.Rounds()/8 + 1; n > 0 && t.Evict(); n-- {
		dropped = true
	}
	if dropped || d.reads.Prefetched() == 0 {
		return
	}
	for _, parts := range d.parts {
		for _, p := range parts {
			if p == nil {
				continue
			}
			for _, rd := range p.readers {
				rd.it.ReleaseKept(logread.All)
				rd.withOwner(func() {
					if rd.short != 0 || rd.listed && rd.group.pool != nil || rd.con != nil && (!rd.con.wants() || rd.con.credit.count == 0) {
						rd.it.ReleaseBefore(logread.All)
						rd.it.ReleaseRetries()
					}
				})
			}
		}
	}
}

// partitionTable has partitions by topic and number; nil where nothing is known of one. It is looked at for each entry of each
// round, so it is no map.
type partitionTable [][]*partition

// add makes a new partition known and readable.
func (t *partitionTable) add(p *partition) {
	p.Stream, p.Delayed = wal.StreamID{Kind: wal.Messages, Topic: p.topic, Partition: p.id}, p
	if n := int(p.topic) + 1 - len(*t); n > 0 {
		*t = append(*t, make([][]*partition, n)...)
	}
	parts := (*t)[p.topic]
	if n := int(p.id) + 1 - len(parts); n > 0 {
		parts = append(parts, make([]*partition, n)...)
		(*t)[p.topic] = parts
	}
	parts[p.id] = p
}

// forget drops the partitions of a topic. Who still has one of them finds nothing of it in memory: that is given back without
// the partition hearing of it.
func (t partitionTable) forget(topic uint16) {
	if int(topic) >= len(t) {
		return
	}
	for _, p := range t[topic] {
		if p != nil {
			p.Drop()
		}
	}
	t[topic] = nil
}

// get returns the partition if anything is known of it, nil otherwise.
func (t partitionTable) get(topic, id uint16) *partition {
	if int(topic) < len(t) {
		if parts := t[topic]; int(id) < len(parts) {
			return parts[id]
		}
	}
	return nil
}

// has reports whether p is still in the table, which ends when its topic is deleted.
func (t partitionTable) has(p *partition) bool { return t.get(p.topic, p.id) == p }

func (p *partition) addReader(rd *reader) {
	rd.place = len(p.readers)
	p.readers = append(p.readers, rd)
}

func (p *partition) removeReader(rd *reader) {
	last := len(p.readers) - 1
	p.readers[rd.place] = p.readers[last]
	p.readers[rd.place].place = rd.place
	p.readers[last] = nil
	p.readers = p.readers[:last]
}

// partition returns the partition, which is made on first use; nil if there is no such topic. While this node stands by it may
// not have heard of the topic yet: the metadata is in another log than the messages of some partitions. Then recovered decides.
func (d *Loop) partition(topic, id uint16) *partition {
	p := d.parts.get(topic, id)
	if p == nil {
		t, ok := d.topics.Topic(topic)
		if (!ok || id >= t.Partitions) && !d.s.state.Standby {
			return nil
		}
		p = &partition{topic: topic, id: id, journal: d.journal, letters: ok && isLetterTopic(t.Name)}
		d.parts.add(p)
	}
	return p
}

func (s *Service) known(topic, id uint16) *partition { return s.loopOf(topic, id).parts.get(topic, id) }
func (s *Service) partition(topic, id uint16) *partition {
	return s.loopOf(topic, id).partition(topic, id)
}

// TopicDropped forgets a topic's partitions in one journal. Its rounds leave the tail in their turn.
func (s *Service) TopicDropped(journal int, topic uint16) { s.loops[journal].parts.forget(topic) }

// TopicDeleted is TopicDropped for every journal. The topic's groups were deleted before.
func (s *Service) TopicDeleted(topic uint16) {
	for journal := range s.loops {
		s.TopicDropped(journal, topic)
	}
	s.txns.TopicDeleted(topic)
}

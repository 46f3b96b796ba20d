package shard

import (
	"github.com/mortarmq/mortarmq/engine/internal/incarnation"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/wal"
)

// Ports returns the coordinator's view of the journals and of the stores. The set may be filled afterwards. trimmed
// hears of each trim when it is requested.
func (set Set) Ports(
	place port.Placement, trimmed func(id wal.StreamID, incarnation uint64, first wal.Sequence),
) (port.Log, port.Store) {
	return &journals{set, place}, &stores{set, place, trimmed}
}

// journals implements port.Log and its optional interfaces.
type journals struct {
	set   Set
	place port.Placement
}

func (j *journals) ProposeMetadata(id uint64, value []byte) error {
	return j.set[0].submit(wal.StreamID{Kind: wal.Metadata}, id, value, false)
}

func (j *journals) ProposeLedger(journal int, id uint64, value []byte) error {
	return j.set[journal].submit(wal.StreamID{Kind: wal.Ledger}, id, value, false)
}

func (j *journals) ProposeDeferrable(journal int, id uint64, value []byte) error {
	return j.set[journal].submit(wal.StreamID{Kind: wal.Ledger}, id, value, true)
}

func (j *journals) ProposeMessage(topic, partition uint16, id uint64, key, head, value []byte) error {
	s := j.set[j.place(topic, partition)]
	return s.submitMessage(partitionStream(topic, partition), id, head, &wal.Record{Key: key, Value: value})
}

func (j *journals) ProposeRecord(topic, partition uint16, id uint64, rec *wal.Record) error {
	return j.set[j.place(topic, partition)].submitMessage(partitionStream(topic, partition), id, nil, rec)
}

func (j *journals) ProposeWrite(journal int, w *port.Write) bool {
	return j.set[journal].inbox.PushQuietly(message{kind: msgWrite, write: w})
}

func (j *journals) AcknowledgedUnflushed(journal int) bool { return j.set[journal].unflushed.Load() }

func (j *journals) Flush() {
	for journal := range j.set {
		j.FlushJournal(journal)
	}
}

// FlushJournal runs the shard's turn inline if it can, on the thread of the coordinator or of a delivery loop.
func (j *journals) FlushJournal(journal int) {
	if s := j.set[journal]; s.coord.Streaming() {
		s.inbox.Nudge()
	} else if s.runInline() {
		s.coord.NudgeJournal(journal)
	}
}

// stores implements port.Store and coord.Recycler.
type stores struct {
	set     Set
	place   port.Placement
	trimmed func(wal.StreamID, uint64, wal.Sequence)
}

func (x *stores) Read(journal int, req *wal.ReadRequest) { x.set[journal].Read(req) }

func (x *stores) SaveSnapshot(journal int, kind wal.SnapshotKind, position uint64, data []byte) {
	x.set[journal].store.saveSnapshot(kind, position, data)
}

func (x *stores) Expire(journal int, e *wal.Expiry) {
	x.set[journal].store.inbox.Push(storeMessage{kind: storeExpire, expiry: e})
}

func (x *stores) Trim(topic, partition uint16, first wal.Sequence) {
	s, id := x.set[x.place(topic, partition)], partitionStream(topic, partition)
	inc := s.coord.Incarnation(topic)
	x.trimmed(id, inc, first)
	s.store.do(func() { s.store.trim(id, inc, first) })
}

func (x *stores) DropTopic(topic uint16) {
	for journal, s := range x.set {
		x.DropIncarnation(journal, topic, s.coord.Incarnation(topic))
	}
}

// DropIncarnation has the shard and the store each compare the incarnation, since either may adopt a newer one first.
func (x *stores) DropIncarnation(journal int, topic uint16, inc uint64) {
	s := x.set[journal]
	s.do(func() {
		if inc >= s.recycler.of(topic) {
			s.forget(topic)
		}
	})
	s.store.do(func() { s.store.dropTopic(topic, inc) })
}

func (x *stores) Announce(table incarnation.Table) {
	for _, s := range x.set {
		s.do(func() { s.recycler.announce(table) })
	}
}

// Read queues a read of the segments. It reports false, and req.Done is not called, if the store has closed.
func (s *Shard) Read(req *wal.ReadRequest) bool {
	return s.store.inbox.Push(storeMessage{kind: storeRead, read: req})
}

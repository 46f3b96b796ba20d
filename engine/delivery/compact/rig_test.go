package compact

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	rigStore, rigTopic = 1, 2
	rigSegment         = 16 << 10
	rigTombstoneMs     = 60_000
)

// rig runs a Store with one partition on a journal in memory and a simulated clock.
type rig struct {
	t      *testing.T
	limits sizeLimits
	store  *Store
	part   *Partition
	book   *ledger.Book
	// logs and records are by topic. A batch is listed under each of its sequences.
	logs    [rigTopic + 1]logread.Partition
	records [rigTopic + 1]map[wal.Sequence][]byte
	posted  []func()
	now     time.Duration
	// space shrinks with every write. refuses, if set, can fail one.
	space   port.DiskSpace
	refuses func() bool
	// read and written count bytes, and spills the scratch records.
	read, written, spills int
	// want is the value of each key that exists.
	want map[string]string
}

func newRig(t *testing.T, l sizeLimits) *rig {
	r := &rig{t: t, limits: l, book: ledger.NewBook(nil, nil), now: time.Hour, want: map[string]string{}}
	r.setRoom(port.AssumedFreeBytes, 0)
	for i := range r.logs {
		r.logs[i].Stream = wal.StreamID{Kind: wal.Messages, Topic: uint16(i)}
		r.logs[i].First, r.records[i] = 1, map[wal.Sequence][]byte{}
	}
	r.restart()
	return r
}

func (r *rig) setRoom(room, reserve int64) {
	r.space = port.DiskSpace{BytesForMessages: room, BytesForReclaiming: room + reserve/2}
}

// restart forgets everything that is not stored.
func (r *rig) restart() {
	budget := &throttle.Budget{}
	r.store = NewStore(Config{
		RateLimiter: func() *throttle.Budget { return budget },
		Ledger:      r, Read: r.serve, Now: func() time.Duration { return r.now },
		FreeSpace: func() port.DiskSpace { return r.space }, QuarantinedBefore: func(uint16) wal.Sequence { return 0 },
	})
	r.store.limits, r.store.filters.fingerprintCapacityLeft, r.posted = r.limits, r.limits.maxFingerprints, nil
	r.store.SetParcelLog(&port.Topic{ID: rigStore}, &r.logs[rigStore])
	r.part = r.store.AddPartition(&port.Topic{ID: rigTopic}, 0, &r.logs[rigTopic], r)
	if err := r.store.LoadParcels(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) OldestUnfinished() (wal.Sequence, uint16) { return r.logs[rigTopic].Last + 1, 0 }
func (r *rig) Table(id ledger.TableID) *ledger.Table    { return r.book.Table(id) }

func (r *rig) Do(f func()) bool {
	r.posted = append(r.posted, f)
	return true
}

func (r *rig) Propose(w *port.Write) *port.Refusal {
	if r.refuses != nil && r.refuses() {
		return port.NewRefusal(protocol.CodeInternal, "planted")
	}
	for i := range w.Messages {
		m := &w.Messages[i]
		size := int64(len(m.Record.Value))
		if ps := r.part.pass; r.space.BytesForMessages < 0 && !w.ReclaimsSpace && ps != nil && ps.end == ps.first {
			return port.NewRefusal(protocol.CodeStorageHighWatermark, "") // a pass for tombstones has no plan
		}
		if r.space.BytesForMessages < 0 && (!w.ReclaimsSpace || size > r.space.BytesForReclaiming) {
			r.t.Fatalf("a write of %d bytes exceeds %+v", size, r.space)
		}
		if string(m.Record.Key) == spillRecordKey {
			r.spills++
		}
		r.space.BytesForMessages, r.space.BytesForReclaiming, r.written = r.space.BytesForMessages-size, r.space.BytesForReclaiming-size, r.written+int(size)
	}
	r.Do(func() {
		for i := range w.Messages {
			m := &w.Messages[i]
			r.append(rigStore, &m.Record)
			bigEndian.PutUint64(w.Changes.Bytes()[m.SequenceOffset:], uint64(m.Record.Sequence))
		}
		if err := r.book.Apply(w.Changes.Bytes(), 0, new(ledger.Effects)); err != nil {
			r.t.Fatal(err)
		}
		w.Done(nil)
	})
	return nil
}

func (r *rig) append(topic uint16, rec *wal.Record) {
	log := &r.logs[topic]
	rec.Sequence, rec.TimestampMs = log.Last+1, uint64(r.now.Milliseconds())
	b := make([]byte, wal.RecordSize(len(rec.Key), len(rec.Value)))
	for wal.PutRecord(b, rec); log.Last < rec.Last(); log.Last++ {
		r.records[topic][log.Last+1] = b
	}
}

func (r *rig) serve(req *wal.ReadRequest) {
	req.Oldest = r.logs[req.Stream.Topic].First
	if req.From >= req.Oldest {
		b := r.records[req.Stream.Topic][req.From]
		req.Chunk, r.read = wal.ChunkOf(req.Stream, b), r.read+len(b)
	}
	req.Done(req)
}

// publish appends n messages in batches. A negative key stands for a tombstone of its complement.
func (r *rig) publish(n int, keyOf func(i int) int) {
	var b batch.Builder
	for i := range n {
		key := keyOf(i)
		m := batch.Message{Key: fmt.Appendf(nil, "%08d", max(key, ^key))}
		delete(r.want, string(m.Key))
		if key >= 0 {
			m.Value = fmt.Appendf(nil, "%0100d", int(r.logs[rigTopic].Last)+b.Count())
			r.want[string(m.Key)] = string(m.Value)
		}
		b.Add(&m)
		if b.Count() == 7 || i == n-1 {
			r.append(rigTopic, &wal.Record{Flags: wal.FlagBatch, Value: b.Finish(nil, batch.None)})
			b.Reset()
		}
	}
}

// turn reports whether there was anything to do.
func (r *rig) turn() bool {
	if len(r.posted) > 0 {
		f := r.posted[0]
		r.posted = r.posted[1:]
		f()
		return true
	}
	next := r.store.NextTickAt()
	r.now = max(r.now, next)
	r.store.Tick()
	return next != 0
}

func (r *rig) settle() {
	for r.turn() {
	}
}

func (r *rig) tidy() {
	r.logs[rigStore].First = max(r.logs[rigStore].First, r.store.ReclaimParcelLog().First)
}

// check starts a pass if one is due. Every message is overdue.
func (r *rig) check() {
	ms := uint64(r.now.Milliseconds())
	r.part.QueuePassIfDue(Policy{
		NowMs: ms, TooNewAfterMs: ms, OverdueBeforeMs: ms, TombstoneCutoffMs: ms - rigTombstoneMs, SegmentBytes: rigSegment,
	}, func() {
		first := r.part.BeginTrim()
		r.part.OnTrimCommitted(first)
		r.logs[rigTopic].First = first
		r.part.EndPass(nil)
	})
}

// compact runs passes to the end of the partition, and returns the bytes that they have read and written.
func (r *rig) compact() (work int) {
	r.t.Helper()
	before := r.read + r.written
	for checks := 0; r.part.uncompactedMessageCount() > 0; checks++ {
		r.now += 10 * time.Second
		if checks == 1000 {
			r.t.Fatalf("%d messages remain: %v", r.part.uncompactedMessageCount(), r.part.lastErr)
		}
		r.check()
		r.settle()
	}
	return r.read + r.written - before
}

// verify requires that a reader arrives at the published state, and that no key is in two parcels.
func (r *rig) verify() {
	r.t.Helper()
	got, compacted, log := map[string]string{}, map[string]bool{}, &r.logs[rigTopic]
	for seq := log.NextStored(1); seq <= log.Last; {
		c, err := r.fetch(seq)
		if err != nil {
			r.t.Fatal(err)
		}
		err = new(recordDecoder).forEachMessageInRecords(c.Bytes(), func(m *message) {
			key := string(m.Key)
			if seq < log.First && compacted[key] {
				r.t.Fatalf("key %s has survived twice", key)
			}
			if got[key], compacted[key] = string(m.Value), true; m.Value == nil {
				delete(got, key)
			}
		})
		if err != nil {
			r.t.Fatal(err)
		}
		seq = log.NextStored(c.Last() + 1)
	}
	if !maps.Equal(got, r.want) {
		r.t.Fatalf("the %d keys that were read differ from the %d that exist", len(got), len(r.want))
	}
}

func (r *rig) fetch(seq wal.Sequence) (*wal.Chunk, error) {
	req := &wal.ReadRequest{Stream: r.part.log.Stream, From: seq, Done: func(*wal.ReadRequest) {}}
	r.part.Read(req)
	r.settle()
	return req.Chunk, req.Err
}

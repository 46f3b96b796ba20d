package txnrange

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestRow_HasFrozenBytes(t *testing.T) {
	const (
		key   = "0001" + "0002" + "0000000000000003" + "0000000000000004" + "0005" + "0000000000000006"
		value = "0000000000000007" + "01" + "0000000000000008" + "0000000000000009"
	)
	r := rangeRow{
		partition: kafkatxn.Partition{Topic: 1, Partition: 2, Incarnation: 3},
		txn:       kafkatxn.Txn{Producer: 4, Epoch: 5, Number: 6}, startedMs: 7, aborted: true, first: 8, last: 9,
	}
	if k, v := hex.EncodeToString(r.key()), hex.EncodeToString(r.value()); k != key || v != value {
		t.Errorf("got key %s and value %s", k, v)
	}
	if got, ok := decodeRow(r.key(), r.value()); !ok || got != r {
		t.Errorf("decoded %+v, %t", got, ok)
	}
}

// A row is either reported as malformed, or encodes to the same bytes and can be deleted without a trace.
func FuzzIndex(f *testing.F) {
	r := rangeRow{first: 1, last: unboundedSequence}
	f.Add(r.key(), r.value())
	f.Add(r.key(), r.value()[1:])
	f.Add(r.key()[1:], r.value())
	f.Add(partitionKey(r.partition), []byte{0, 0, 0, 0, 0, 0, 0, 9})
	f.Add(rootsKey(r.partition), appendRefs(nil, []pageRef{{seqInterval{1, 2}, 3, 0}}))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		x := newIndex()
		if p := x.apply(string(key), append([]byte{}, value...)); (p == nil) != (x.decodeErr != nil) {
			t.Fatalf("partition %v, error %v", p, x.decodeErr)
		}
		if r := x.rows[string(key)]; r != nil && !(bytes.Equal(r.key(), key) && bytes.Equal(r.value(), value)) {
			t.Fatalf("%+v encodes differently", r)
		}
		x.apply(string(key), nil)
		if len(x.rows)+len(x.partitions)+len(x.openTxns)+len(x.openByStartTime) > 0 {
			t.Fatalf("left behind: %+v", x)
		}
	})
}

// rig is a leader's journal with one topic, whose shard stamps and commits writes on request.
type rig struct {
	*journalRanges
	t      *testing.T
	book   *ledger.Book
	queued []*port.Write
	posted []func()
	extent Extent // of every partition
	gates  []port.Gate
	now    time.Duration
	// control has the control records, by sequence.
	control map[wal.Sequence][]byte
}

var testPartition = kafkatxn.Partition{Topic: 1}

const testPartitions = maxWriteRows + 10

func newRig(t *testing.T, snapshot []byte, extent Extent) *rig {
	x, meta := &rig{t: t, book: ledger.NewBook(nil, nil), extent: extent}, metadata.NewState()
	x.control = make(map[wal.Sequence][]byte)
	if err := meta.Apply(1, 1, &metadata.TopicCreated{Topic: 1, Partitions: testPartitions, Name: "t"}); err != nil {
		t.Fatal(err)
	}
	topics := port.NewRegistryHolder(nil, func(uint16) uint64 { return 0 })
	topics.Load(meta)
	s := New(topics, nil, nil, nil)
	s.AddJournal(x, x)
	x.journalRanges = s.rangesByJournal[0]
	if snapshot != nil {
		if err := x.book.Load(snapshot); err != nil {
			t.Fatal(err)
		}
	}
	x.startApplyingRanges()
	x.becomeLeader()
	x.pageWriter.limits.maxLedgerRanges = math.MaxInt // see withPages
	return x
}

func (x *rig) Table(id ledger.TableID) *ledger.Table { return x.book.Table(id) }
func (x *rig) ApplyRanges(*Partition)                {}
func (x *rig) Extent(kafkatxn.Partition) Extent      { return x.extent }
func (x *rig) OpenGates(gates []port.Gate)           { x.gates = gates }

func (x *rig) UsesTestLimits() bool { return true }

func (x *rig) ReadControlRecord(_ kafkatxn.Partition, at wal.Sequence, then func([]byte, error)) {
	x.Do(func() { then(x.control[at], nil) })
}

func (x *rig) Do(f func()) bool {
	x.posted = append(x.posted, f)
	return true
}

func (x *rig) Propose(w *port.Write) *port.Refusal {
	x.queued = append(x.queued, w)
	return nil
}

// turn ends the queued writes, with a refusal unless that is nil, and reports whether anything happened.
func (x *rig) turn(refusal *port.Refusal) bool {
	for ; len(x.posted) > 0; x.posted = x.posted[1:] {
		x.posted[0]()
	}
	x.tick(x.now)
	writes := x.queued
	x.queued = nil
	for _, w := range writes {
		if refusal == nil {
			x.store(w)
		}
		w.Done(refusal)
	}
	return len(writes)+len(x.posted) > 0
}

func (x *rig) store(w *port.Write) {
	for _, m := range w.Messages {
		x.extent.Last++
		x.control[x.extent.Last] = m.Record.Value
		binary.BigEndian.PutUint64(w.Changes.Bytes()[m.SequenceOffset:], uint64(x.extent.Last))
	}
	for _, st := range w.GateChanges {
		seq := x.extent.Last
		if st.Opens {
			seq++
		} else if x.extent.Quarantined {
			seq = port.UnknownPartitionEnd
		}
		if st.SequenceOffset != 0 {
			binary.BigEndian.PutUint64(w.Changes.Bytes()[st.SequenceOffset:], uint64(seq))
		}
	}
	if err := x.book.Apply(w.Changes.Bytes(), 0, new(ledger.Effects)); err != nil {
		x.t.Fatal(err)
	}
}

func (x *rig) settle() {
	for x.turn(nil) {
	}
}

func (x *rig) begin(t kafkatxn.Txn, ids ...kafkatxn.Partition) (opened []kafkatxn.Range, err error) {
	err = errors.New("no response")
	x.openRanges(t, 1, ids, nil, func(r []kafkatxn.Range, e error) { opened, err = r, e })
	x.settle()
	return opened, err
}

func (x *rig) mustBegin(t kafkatxn.Txn, ids ...kafkatxn.Partition) []kafkatxn.Range {
	x.t.Helper()
	opened, err := x.begin(t, ids...)
	if err != nil || len(opened) != len(ids) {
		x.t.Fatalf("opened %d of %d ranges: %v", len(opened), len(ids), err)
	}
	return opened
}

func (x *rig) end(t kafkatxn.Txn, commit bool) {
	x.closeRanges(kafkatxn.Outcome{Txn: t, Commit: commit}, func() {})
	x.settle()
}

func (x *rig) trim(start wal.Sequence) {
	x.extent.Start = start
	x.onTrimmed(testPartition.Topic, testPartition.Partition)
	x.settle()
}

func (x *rig) rows() *Partition {
	if p := x.index.partitions[testPartition]; p != nil {
		return p
	}
	return new(Partition)
}

func (x *rig) restart() *rig { return newRig(x.t, x.book.AppendSnapshot(nil, 0, 0), x.extent) }

func TestJournal_AgreesWithAListOfRanges(t *testing.T) {
	for seed := range uint64(30) {
		rng, x := rand.New(rand.NewPCG(seed, 0)), newRig(t, nil, Extent{})
		open, aborted := map[int64]rangeRow{}, []rangeRow{}
		for step := range uint64(200) {
			id := rng.Int64N(4)
			switch r, isOpen := open[id]; {
			case rng.IntN(30) == 0:
				x = x.restart()
			case rng.IntN(20) == 0:
				x.trim(max(x.extent.Start, 1+wal.Sequence(rng.Uint64N(uint64(x.extent.Last)+1))))
			case !isOpen:
				open[id] = rangeRow{txn: kafkatxn.Txn{Producer: id, Number: step}, first: x.extent.Last + 1}
				x.mustBegin(open[id].txn, testPartition)
			default:
				commit := rng.IntN(2) == 0
				r.last = x.extent.Last
				if !commit && r.last >= r.first {
					adjoins := func(o rangeRow) bool { return o.txn.Producer == id && o.last+1 == r.first }
					if i := slices.IndexFunc(aborted, adjoins); i >= 0 {
						aborted[i].last = r.last
					} else {
						aborted = append(aborted, r)
					}
				}
				x.end(r.txn, commit)
				delete(open, id)
			}
			x.extent.Last += wal.Sequence(rng.IntN(3))
			aborted = slices.DeleteFunc(aborted, func(r rangeRow) bool {
				if r.last < x.extent.Start && x.rows().LowestReadable <= r.last {
					t.Fatalf("seed %d: the floor %d does not cover the trimmed %+v", seed, x.rows().LowestReadable, r)
				}
				return r.last < x.extent.Start
			})
			compare(t, rng, x, open, aborted)
		}
	}
}

func compare(t *testing.T, rng *rand.Rand, x *rig, open map[int64]rangeRow, aborted []rangeRow) {
	p, firstOpen := x.rows(), wal.Sequence(0)
	for _, r := range open {
		if firstOpen == 0 || r.first < firstOpen {
			firstOpen = r.first
		}
	}
	if n := int(x.index.rangeCount.Load()); p.FirstOpenSequence() != firstOpen || n != len(open)+len(aborted) {
		t.Fatalf("%d ranges, open from %d; want %d, from %d", n, p.FirstOpenSequence(), len(open)+len(aborted), firstOpen)
	}
	for range 20 {
		id, first := rng.Int64N(4), 1+wal.Sequence(rng.Uint64N(uint64(x.extent.Last)+1))
		last := first + wal.Sequence(rng.IntN(4))
		hides := slices.ContainsFunc(aborted, func(r rangeRow) bool {
			return r.txn.Producer == id && r.first <= first && first <= r.last
		})
		meets := slices.ContainsFunc(aborted, func(r rangeRow) bool { return r.first <= last && first <= r.last })
		if p.Aborted(uint64(id)|producer.KafkaBit, first) != hides || p.AnyAborted(first, last) != meets {
			t.Fatalf("producer %d, %d to %d: want %t and %t with %+v", id, first, last, hides, meets, aborted)
		}
	}
}

func TestJournal_ALargeTransactionTakesSeveralWrites(t *testing.T) {
	x, txn := newRig(t, nil, Extent{}), kafkatxn.Txn{Producer: 7}
	ids := make([]kafkatxn.Partition, testPartitions)
	for i := range ids {
		ids[i] = kafkatxn.Partition{Topic: 1, Partition: uint16(i)}
	}
	x.mustBegin(txn, ids[5])
	x.extent.Last = 9
	for _, r := range x.mustBegin(txn, ids...) {
		if repeated := r.Partition == ids[5]; (repeated && r.First != 1) || (!repeated && r.First != 10) {
			t.Fatalf("got %+v", r)
		}
	}
	x.extent.Last = 20
	x.end(txn, false)
	if len(x.index.openTxns) > 0 || len(x.index.rows) != len(ids) {
		t.Fatalf("%d transactions are open, with %d ranges", len(x.index.openTxns), len(x.index.rows))
	}
	x.topics.Load(metadata.NewState())
	x.settle()
	if x.Table(rangeTable).Len() > 0 {
		t.Errorf("the deleted topic has left %d rows", x.Table(rangeTable).Len())
	}
}

func TestJournal_AtTheLimitItAbortsButOpensNothing(t *testing.T) {
	x, a, b := newRig(t, nil, Extent{}), kafkatxn.Txn{Producer: 1}, kafkatxn.Txn{Producer: 2}
	x.maxRanges = 1
	x.openRanges(a, 1, []kafkatxn.Partition{testPartition}, nil, func([]kafkatxn.Range, error) {})
	if _, err := x.begin(b, testPartition); !errors.Is(err, protocol.CodeTxLimit) {
		t.Fatalf("beside a range in flight: %v", err)
	}
	x.extent.Last = 5
	x.end(a, false)
	if _, err := x.begin(b, testPartition); !errors.Is(err, protocol.CodeTxLimit) || !x.rows().AnyAborted(5, 5) {
		t.Fatalf("beside an aborted range: %v", err)
	}
	x.trim(6)
	x.mustBegin(b, testPartition)
}

func TestJournal_RefusedWritesAreRepeatedAfterAPause(t *testing.T) {
	x, txn, closed := newRig(t, nil, Extent{}), kafkatxn.Txn{Producer: 1}, false
	x.mustBegin(txn, testPartition)
	x.closeRanges(kafkatxn.Outcome{Txn: txn}, func() { closed = true })
	for _, what := range []string{"the abort", "the deletion of its empty range"} {
		if !x.turn(port.NewRefusal(protocol.CodeReadOnlyDegraded, "")) || x.turn(nil) {
			t.Fatalf("%s is not tried exactly once", what)
		}
		x.now = x.tick(x.now)
		if !x.turn(nil) {
			t.Fatalf("%s is not repeated", what)
		}
	}
	if !closed || len(x.index.rows) > 0 {
		t.Errorf("closed: %t, with %d ranges", closed, len(x.index.rows))
	}
}

func TestJournal_ARangeWithoutAnEndGetsOneBeforeAnotherOpens(t *testing.T) {
	x, old, next := newRig(t, nil, Extent{}), kafkatxn.Txn{Producer: 1}, kafkatxn.Txn{Producer: 1, Number: 1}
	x.mustBegin(old, testPartition)
	x.extent.Quarantined = true
	x.end(old, false)
	if x = x.restart(); x.turn(nil) {
		t.Fatal("a range of a quarantined partition was changed")
	}
	x.extent = Extent{Last: 5}
	if x = x.restart(); len(x.gates) != 1 {
		t.Errorf("gates %+v do not keep the producer's other batches out", x.gates)
	}
	x.turn(port.NewRefusal(protocol.CodeReadOnlyDegraded, ""))
	if _, err := x.begin(next, testPartition); !errors.Is(err, protocol.CodeBackpressure) {
		t.Fatalf("before the range has its end: %v", err)
	}
	x.now = x.tick(x.now)
	x.settle()
	x.mustBegin(next, testPartition)
	if p := x.rows(); !p.AnyAborted(5, 5) || p.AnyAborted(6, unboundedSequence) {
		t.Errorf("aborted: %v, want 1 to 5", p.abortedUnion())
	}
}

// BenchmarkCheckpoint is what a journal's ranges add to each ledger checkpoint when they are at their limit.
func BenchmarkCheckpoint(b *testing.B) {
	book := ledger.NewBook(nil, nil)
	var c ledger.Changes
	for n := range uint64(MaxRanges) {
		r := rangeRow{txn: kafkatxn.Txn{Number: n}, aborted: true, first: 1, last: 1}
		c.Put(rangeTable, r.key(), r.value())
	}
	if err := book.Apply(c.Bytes(), 0, new(ledger.Effects)); err != nil {
		b.Fatal(err)
	}
	var snapshot []byte
	for b.Loop() {
		snapshot = book.AppendSnapshot(snapshot[:0], 0, 0)
	}
	b.SetBytes(int64(len(snapshot)))
}

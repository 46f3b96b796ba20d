package txnrange

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/producer"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

var samplePage = page{[]pageRef{{seqInterval{2, 3}, 4, 1}}, []pagedRange{{5, seqInterval{6, 7}}}}

func TestPage_HasFrozenBytes(t *testing.T) {
	const want = "0101" + "01" + "0000000000000002" + "0000000000000003" + "0000000000000004" +
		"0000000000000005" + "0000000000000006" + "0000000000000007"
	if got := hex.EncodeToString(samplePage.encode()); got != want {
		t.Errorf("got %s", got)
	}
	if _, ok := decodePage(samplePage.encode(), pageRef{seqInterval{2, 7}, 8, 2}); !ok {
		t.Error("it does not match its reference")
	}
	if _, ok := decodePage(samplePage.encode(), pageRef{seqInterval{1, 7}, 8, 2}); ok {
		t.Error("it matches the reference to another page")
	}
}

func FuzzPage(f *testing.F) {
	f.Add(samplePage.encode())
	f.Add(samplePage.encode()[:pageHeaderLen+pageRefLen])
	f.Fuzz(func(t *testing.T, b []byte) {
		if pg, ok := decodePage(b, samplePage.ref(8)); ok && !bytes.Equal(pg.encode(), b) {
			t.Fatalf("%+v encodes differently", pg)
		}
	})
}

func TestPage_AMillionHaveFewRoots(t *testing.T) {
	var roots []pageRef
	for at := wal.Sequence(1); at <= 1e6; at++ {
		pg, others := newPage(roots, samplePage.ranges, defaultLimits.maxChildren)
		if roots = append(others, pg.ref(at)); len(roots) > 50 {
			t.Fatalf("%d pages have %d roots", at, len(roots))
		}
	}
}

// withPages lets aborted ranges move to pages, and adds a second topic.
func (x *rig) withPages() *rig {
	x.pageWriter.limits = tinyLimits
	meta := metadata.NewState()
	if err := errors.Join(
		meta.Apply(1, 1, &metadata.TopicCreated{Topic: 1, Partitions: 1, Name: "t"}),
		meta.Apply(2, 2, &metadata.TopicCreated{Topic: 2, Partitions: 1, Name: "other"}),
	); err != nil {
		x.t.Fatal(err)
	}
	x.topics.Load(meta)
	return x
}

func (x *rig) restartWithPages() *rig {
	next := x.restart().withPages()
	next.control = x.control
	next.settle()
	return next
}

// abortEach aborts one message of each of n producers.
func (x *rig) abortEach(n int64) {
	for id := range n {
		txn := kafkatxn.Txn{Producer: id, Number: uint64(x.extent.Last)}
		x.mustBegin(txn, testPartition)
		x.extent.Last++
		x.end(txn, false)
	}
}

// ask is what a reader does for a record.
func (x *rig) ask(id int64, seq wal.Sequence, then func(aborted bool, err error)) {
	p := x.rows()
	answer := func(err error) {
		if err == nil && !p.AbortsLoaded(seq) {
			x.t.Fatalf("sequence %d is not loaded", seq)
		}
		then(p.Aborted(uint64(id)|producer.KafkaBit, seq), err)
	}
	if p.AbortsLoaded(seq) {
		answer(nil)
	} else {
		p.LoadAborts(seq, answer)
	}
}

func (x *rig) want(id int64, seq wal.Sequence, want bool, wantErr error) {
	x.t.Helper()
	got, err := false, errors.New("no response")
	x.ask(id, seq, func(aborted bool, e error) { got, err = aborted, e })
	x.settle()
	if got != want || !errors.Is(err, wantErr) {
		x.t.Fatalf("producer %d at %d: aborted is %t, error %v; want %t, %v", id, seq, got, err, want, wantErr)
	}
}

// Reads, writes and trims are in flight together, and some transactions outlast many pages.
func TestPages_AgreeWithAListOfRanges(t *testing.T) {
	answers, highest := 0, uint8(0)
	for seed := range uint64(40) {
		rng, x := rand.New(rand.NewPCG(seed, 0)), newRig(t, nil, Extent{Start: 1, Last: 1}).withPages()
		type message struct {
			txn kafkatxn.Txn
			seq wal.Sequence
		}
		var ended []message
		open, busy, commits := map[int64][]message{}, map[int64]bool{}, map[kafkatxn.Txn]bool{}
		for step := range uint64(4000) {
			id := rng.Int64N(1 + rng.Int64N(1+rng.Int64N(8)))
			send := func(txn kafkatxn.Txn) {
				x.extent.Last++
				open[id], busy[id] = append(open[id], message{txn, x.extent.Last}), false
			}
			switch n := rng.IntN(1000); {
			case n < 2:
				x.settle()
				x = x.restartWithPages()
			case n < 4:
				x.extent.Start = max(x.extent.Start, min(x.extent.Last+1, wal.Sequence(rng.Uint64N(step+1))))
				x.onTrimmed(testPartition.Topic, testPartition.Partition)
			case n < 300 && len(x.posted) > 0:
				f := x.posted[0]
				x.posted = x.posted[1:]
				f()
			case n < 600:
				x.tick(x.now)
				if len(x.queued) > 0 {
					w := x.queued[0]
					x.queued = x.queued[1:]
					x.store(w)
					w.Done(nil)
				}
			case n < 680 && len(ended) > 0:
				m := ended[len(ended)-1-rng.IntN(1+rng.IntN(len(ended)))]
				x.ask(m.txn.Producer, m.seq, func(aborted bool, err error) {
					if m.seq < x.rows().LowestReadable {
						return
					}
					if answers++; err != nil || aborted == commits[m.txn] || (aborted && !x.rows().AnyAborted(m.seq, m.seq)) {
						t.Fatalf("seed %d: %+v is aborted: %t, error %v", seed, m, aborted, err)
					}
				})
			case busy[id]:
			case open[id] == nil:
				txn := kafkatxn.Txn{Producer: id, Number: step}
				busy[id] = true
				x.openRanges(txn, 1, []kafkatxn.Partition{testPartition}, nil, func([]kafkatxn.Range, error) { send(txn) })
			case n < 750:
				send(open[id][0].txn)
			default:
				o := kafkatxn.Outcome{Txn: open[id][0].txn, Commit: rng.IntN(3) == 0}
				busy[id], commits[o.Txn] = true, o.Commit
				x.closeRanges(o, func() { ended, open[id], busy[id] = append(ended, open[id]...), nil, false })
			}
		}
		x.settle()
		if x.index.abortedCount > tinyLimits.maxLedgerRanges || len(x.rows().windows) > tinyLimits.maxCachedWindows {
			t.Fatalf("seed %d: %d rows and %d windows are in memory", seed, x.index.abortedCount, len(x.rows().windows))
		}
		for _, r := range x.rows().rootPages {
			highest = max(highest, r.treeHeight)
		}
	}
	if answers < 1000 || highest < 3 {
		t.Errorf("only %d answers were checked, in trees up to height %d", answers, highest)
	}
}

func TestPages_AFullTableStopsOnlyItsTopicUntilItHasDrained(t *testing.T) {
	x, txn := newRig(t, nil, Extent{}), kafkatxn.Txn{Producer: 100}
	x.maxRanges = 32
	x.abortEach(32)
	x.withPages()
	if refusal := x.checkCapacity(2, 32); refusal != nil {
		t.Fatalf("in another topic: %v", refusal)
	}
	if _, err := x.begin(txn, testPartition); !errors.Is(err, protocol.CodeBackpressure) {
		t.Fatalf("while the table drains: %v", err)
	}
	x.mustBegin(txn, testPartition)
	for id := range int64(32) {
		x.want(id, wal.Sequence(id+1), true, nil)
		x.want(id+1, wal.Sequence(id+1), false, nil)
	}
}

func TestPages_OnAFullDiskTheRowsStayAndAbortsWork(t *testing.T) {
	x, txn := newRig(t, nil, Extent{}), kafkatxn.Txn{Producer: 100}
	x.abortEach(5)
	x.mustBegin(txn, testPartition)
	x.extent.Last++
	x.withPages()
	if !x.turn(port.NewRefusal(protocol.CodeStorageHighWatermark, "")) {
		t.Fatal("no page was tried")
	}
	x.closeRanges(kafkatxn.Outcome{Txn: txn}, func() {})
	if slices.ContainsFunc(x.queued, func(w *port.Write) bool { return !w.AllowOnFullDisk }) {
		t.Error("the abort needs free space")
	}
	x.settle()
	if x.index.abortedCount != 6 {
		t.Fatalf("%d rows, want 6", x.index.abortedCount)
	}
	x.now = x.tick(x.now)
	x.settle()
	if x.index.abortedCount != 0 {
		t.Fatalf("%d rows remain after the pause", x.index.abortedCount)
	}
	x.want(100, 6, true, nil)
}

func TestPages_ALostPageIsAnErrorOnlyForItsMessages(t *testing.T) {
	x := newRig(t, nil, Extent{}).withPages()
	x.abortEach(6) // the pages are at 4 and 8
	delete(x.control, 8)
	x.extent.Last = 5
	x = x.restartWithPages()
	x.want(4, 6, false, nil) // this sequence is assigned again
	x.abortEach(12)
	x.want(2, 3, true, nil)
	x.want(3, 5, false, wal.ErrCorrupt)
	x.want(0, 6, true, nil)
}

func TestPages_TheRootsGoWithTheLastPageOrTheTopic(t *testing.T) {
	x := newRig(t, nil, Extent{}).withPages()
	x.abortEach(3)
	x.trim(4)
	if !x.rows().AnyControl(4, 4) {
		t.Error("a stored page is forgotten")
	}
	x.trim(5)
	if x.rows().RestrictsReaders() || x.rows().LowestReadable != 5 {
		t.Errorf("after the trim: %+v", x.rows())
	}
	x.abortEach(3)
	x.topics.Load(metadata.NewState())
	x.settle()
	if x.Table(rangeTable).Len() > 0 {
		t.Errorf("the deleted topic has left %d rows", x.Table(rangeTable).Len())
	}
}

// The messages become readable when their topic is recovered, or their partition is added again.
func TestCollector_KeepsTheRangesOfMessagesThatTheMetadataLacks(t *testing.T) {
	x := newRig(t, nil, Extent{}).withPages()
	x.abortEach(4) // a page and a row
	x.extent.MissingFromMetadata = true
	x.topics.Load(metadata.NewState())
	x.settle()
	x.want(0, 1, true, nil)
	x.want(3, 5, true, nil)

	x, added := newRig(t, nil, Extent{}), kafkatxn.Partition{Topic: 1, Partition: 1}
	x.mustBegin(kafkatxn.Txn{}, added)
	x.extent.Last++
	x.end(kafkatxn.Txn{}, false)
	x.withPages().settle()
	if x.index.abortedCount != 1 { // the topic now has one partition
		t.Error("the range of the added partition is forgotten")
	}
	x.topics.Load(metadata.NewState())
	x.settle()
	if x.index.abortedCount != 0 {
		t.Error("the range has outlived its topic")
	}
}

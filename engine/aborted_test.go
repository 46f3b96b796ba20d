package engine

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// alternate commits and aborts n messages each in partition 0, within one long transaction that is aborted too. It
// returns the committed values.
func (b *txnBroker) alternate(n int, padding string) (committed []string) {
	long, p := b.producer("long", time.Hour), b.producer("p", time.Hour)
	for i := range n {
		long.send(0, "aborted late")
		committed = append(committed, fmt.Sprint("committed", i, padding))
		p.send(0, committed[i])
		p.must(p.end(true))
		p.send(0, "aborted")
		p.must(p.end(false))
	}
	long.must(long.end(false))
	return committed
}

func (b *txnBroker) awaitPages() {
	await.True(b.t, "the ranges are in pages", func() bool { return b.e.KafkaTxStats().Ranges <= 2 })
}

func (b *txnBroker) wantValues(want []string) {
	b.t.Helper()
	if got, _ := b.visible(0); got != strings.Join(want, " ") {
		b.t.Fatalf("got %.500q, want %d committed values", got, len(want))
	}
}

// countUncommitted returns how many records a reader of aborted messages gets from partition 0, also as file ranges.
func (b *txnBroker) countUncommitted() (n int) {
	topic, _ := b.e.coord.Registry().Topic(b.topic)
	for next := uint64(1); ; {
		in, done := b.e.NewIngress(), make(readChan, 1)
		in.Read(&Read{Topic: topic, From: next, MaxBytes: 1 << 20, Uncommitted: true, AllowFile: true, Sink: done})
		flush(in)
		r := <-done
		if r.Code != 0 {
			b.t.Fatal(r.Code)
		}
		if r.File != nil {
			n += int(r.File.Last + 1 - r.File.First)
		}
		for it := wal.Records(r.Records); it.Next(new(wal.Record)); {
			n++
		}
		r.Release()
		if next = r.Result.Next; next > r.Result.Last {
			return n
		}
	}
}

func TestAbortedRanges_EveryReaderUsesPagesInMemoryAndOnDisk(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) { o.TinyTimers = true })
	want := b.alternate(30, strings.Repeat("x", 4<<10))
	b.awaitPages()
	for _, place := range []string{"memory", "disk"} {
		b.wantValues(want)
		if n := b.countUncommitted(); n != 3*len(want) {
			t.Errorf("%s: an uncommitted read has %d records, want %d", place, n, 3*len(want))
		}
		peer, query := newPeer(t, b.e), protocol.Query{TopicID: uint32(b.topic), From: 1, Term: []byte("k")}
		peer.decodeAnswer(peer.post(query.AppendFrame(nil)), new(protocol.QueryResult))
		found := string(peer.c.pushed)
		if n, bad := strings.Count(found, "committed"), strings.Count(found, "aborted"); n != len(want) || bad > 0 {
			t.Errorf("%s: a search finds %d committed and %d aborted messages", place, n, bad)
		}
		r := newPeer(t, b.e).subscribe(place, b.topic)
		for _, value := range want {
			if m := r.next(); string(m.Value) != value {
				t.Fatalf("%s: a group gets %.20q at %d, want %.20q", place, m.Value, m.Sequence, value)
			}
		}
		b.restart(nil)
	}
}

func TestAbortedRanges_RowsOfLevel3MoveToPagesAndAreCompacted(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) {
		o.TinyTimers, o.RetentionEvery, o.MaxFeatureLevel = true, 20*time.Millisecond, 3
	})
	want := b.alternate(20, "")
	b.restart(func() { b.o.MaxFeatureLevel = 0 })
	b.wantVisible(0, strings.Join(want, " "), 60) // no page has taken a sequence
	if _, err := newPeer(t, b.e).declareWithRetry(protocol.Declare{Flags: protocol.DeclareFlagFinalize}); err != nil {
		t.Fatal(err)
	}
	b.awaitPages()
	b.wantValues(want)
	b.restart(nil)
	b.configure(`{"compact":true,"compact_max_lag_ms":1}`)
	await.True(t, "only the last committed value remains", func() bool {
		got, _ := b.visible(0)
		return got == want[len(want)-1]
	})
}

func TestAbortedRanges_PagesDoNotCountAsPublished(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) { o.TinyTimers = true })
	want := uint64(3 * len(b.alternate(5, "")))
	b.awaitPages()
	s, err := b.e.Stats(t.Context(), coord.Everything)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Coord.Topics[0].Produced; got != want {
		t.Errorf("%d messages count as published, want %d", got, want)
	}
}

func TestAbortedRanges_PagesStayHiddenWithoutTheLedger(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) { o.TinyTimers, o.Shards = true, 1 })
	want := 3 * len(b.alternate(30, strings.Repeat("x", 64<<10)))
	b.awaitPages()
	b.restart(func() { removeAll(t, filepath.Join(b.o.DataDir, "journal"), filepath.Join(b.o.DataDir, "ledger")) })
	for pass := range 2 { // what the first has verified may be sent from its file
		if got := b.countUncommitted(); got != want {
			t.Errorf("read %d has %d records, want %d", pass, got, want)
		}
	}
}

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// abortMany aborts 256*rounds*each transactions in 256 partitions of one shard, with new producers in every round. No
// two ranges can merge, and one transaction stays open throughout. It returns the live heap after each round.
func abortMany(t *testing.T, rounds, each int) (heap []int) {
	const partitions, commitEvery = 256, 8
	b := &txnBroker{t: t, o: testOptions(t.TempDir())}
	b.o.Shards = 1
	b.e = mustOpen(t, b.o)
	t.Cleanup(func() { mustClose(t, b.e) })
	on := func(topic uint16) *txnBroker { return &txnBroker{t: t, e: b.e, topic: topic} }
	topics := make([]uint16, partitions/2)
	for i := range topics {
		topics[i] = newPeer(t, b.e).declare(fmt.Sprint("t", i), 2).TopicID
	}
	await.True(t, "the feature level is set", func() bool { return b.e.View().Writable })
	long := on(topics[0]).producer("long", 24*time.Hour)
	long.send(0, "aborted")
	for round := range rounds {
		var workers sync.WaitGroup
		for i := range uint16(partitions) {
			workers.Go(func() {
				topic, id := on(topics[i/2]), fmt.Sprint(round, "-", i)
				p, q := topic.producer("p"+id, time.Hour), topic.producer("q"+id, time.Hour)
				for n := range each {
					// The second batch of a new epoch frees the deduplication state, which has a limit of its own.
					if n == each-4 || n == each-3 {
						p = topic.producer(p.caller.ID, time.Hour)
					}
					p.send(i%2, "aborted")
					p.must(p.end(false))
					if n%commitEvery == 0 {
						p.send(i%2, "ok")
						p.must(p.end(true))
					}
					p, q = q, p
				}
			})
		}
		workers.Wait()
		await.True(t, "the ledger has few ranges", func() bool { return b.e.KafkaTxStats().Ranges <= 1<<14+1 })
		heap = append(heap, liveHeap())
	}
	long.must(long.end(false))
	b.restart(nil)
	b.topic = newPeer(t, b.e).declare("other", 1).TopicID
	other := b.producer("other", time.Hour)
	other.send(0, "ok")
	other.must(other.end(true))
	b.wantVisible(0, "ok", 1)
	want, before := strings.TrimSpace(strings.Repeat("ok ", rounds*each/commitEvery)), liveHeap()
	for i := range uint16(partitions) {
		if got, _ := on(topics[i/2]).visible(i % 2); got != want {
			t.Fatalf("partition %d has %.200q", i, got)
		}
	}
	reading := liveHeap() - before
	t.Logf("live heap by round: %v; reading adds %d", heap, reading)
	if reading > 24<<20 {
		t.Error("reading keeps too much memory")
	}
	return heap
}

func TestAbortedRanges_ManyStopNoProducer(t *testing.T) { abortMany(t, 2, 40) }

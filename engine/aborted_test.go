package engine_test

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestAbortedRanges_EveryReaderUsesPagesInMemoryAndOnDisk(t *testing.T) {
	b := newTxnBroker(t, func(o *engine.Options) { o.TinyTimers = true })
	want := b.Alternate(30, strings.Repeat("x", 4<<10))
	b.AwaitPages()
	for _, place := range []string{"memory", "disk"} {
		b.WantValues(want)
		if n := b.CountUncommitted(); n != 3*len(want) {
			t.Errorf("%s: an uncommitted read has %d records, want %d", place, n, 3*len(want))
		}
		peer, query := enginetest.NewPeer(t, b.Engine), protocol.Query{TopicID: uint32(b.Topic), From: 1, Term: []byte("k")}
		peer.DecodeAnswer(peer.Post(query.AppendFrame(nil)), new(protocol.QueryResult))
		found := string(peer.Client.Pushed)
		if n, bad := strings.Count(found, "committed"), strings.Count(found, "aborted"); n != len(want) || bad > 0 {
			t.Errorf("%s: a search finds %d committed and %d aborted messages", place, n, bad)
		}
		r := enginetest.NewPeer(t, b.Engine).Subscribe(place, b.Topic)
		for _, value := range want {
			if m := r.Next(); string(m.Value) != value {
				t.Fatalf("%s: a group gets %.20q at %d, want %.20q", place, m.Value, m.Sequence, value)
			}
		}
		b.Restart(nil)
	}
}

// Data from below feature level 4 may have any number of aborted ranges in rows.
func TestAbortedRanges_ExcessRowsMoveToPagesAndAreCompacted(t *testing.T) {
	b := newTxnBroker(t, func(o *engine.Options) { o.RetentionEvery = 20 * time.Millisecond })
	want := b.Alternate(20, "")
	b.WantVisible(0, strings.Join(want, " "), 60) // no page has taken a sequence
	b.Restart(func() { b.Options.TinyTimers = true })
	b.AwaitPages()
	b.WantValues(want)
	b.Restart(nil)
	b.Configure(`{"compact":true,"compact_max_lag_ms":1}`)
	await.True(t, "only the last committed value remains", func() bool {
		got, _ := b.Visible(0)
		return got == want[len(want)-1]
	})
}

func TestAbortedRanges_PagesDoNotCountAsPublished(t *testing.T) {
	b := newTxnBroker(t, func(o *engine.Options) { o.TinyTimers = true })
	want := uint64(3 * len(b.Alternate(5, "")))
	b.AwaitPages()
	s, err := b.Engine.Stats(t.Context(), coord.Everything)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Coord.Topics[0].Produced; got != want {
		t.Errorf("%d messages count as published, want %d", got, want)
	}
}

func TestAbortedRanges_PagesStayHiddenWithoutTheLedger(t *testing.T) {
	b := newTxnBroker(t, func(o *engine.Options) { o.TinyTimers, o.Shards = true, 1 })
	want := 3 * len(b.Alternate(30, strings.Repeat("x", 64<<10)))
	b.AwaitPages()
	b.Restart(func() {
		enginetest.RemoveAll(t, filepath.Join(b.Options.DataDir, "journal"), filepath.Join(b.Options.DataDir, "ledger"))
	})
	for pass := range 2 { // what the first has verified may be sent from its file
		if got := b.CountUncommitted(); got != want {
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
	b := &enginetest.TxnBroker{T: t, Options: enginetest.SmallOptions(t.TempDir())}
	b.Options.Shards = 1
	b.Engine = enginetest.MustOpen(t, b.Options)
	t.Cleanup(func() { enginetest.MustClose(t, b.Engine) })
	on := func(topic uint16) *enginetest.TxnBroker {
		return &enginetest.TxnBroker{T: t, Engine: b.Engine, Topic: topic}
	}
	topics := make([]uint16, partitions/2)
	for i := range topics {
		topics[i] = enginetest.NewPeer(t, b.Engine).Declare(fmt.Sprint("t", i), 2).TopicID
	}
	await.True(t, "the feature level is set", func() bool { return b.Engine.View().Writable })
	long := on(topics[0]).Producer("long", 24*time.Hour)
	long.Send(0, "aborted")
	for round := range rounds {
		var workers sync.WaitGroup
		for i := range uint16(partitions) {
			workers.Go(func() {
				topic, id := on(topics[i/2]), fmt.Sprint(round, "-", i)
				p, q := topic.Producer("p"+id, time.Hour), topic.Producer("q"+id, time.Hour)
				for n := range each {
					// The second batch of a new epoch frees the deduplication state, which has a limit of its own.
					if n == each-4 || n == each-3 {
						p = topic.Producer(p.Caller.ID, time.Hour)
					}
					p.Send(i%2, "aborted")
					p.Must(p.End(false))
					if n%commitEvery == 0 {
						p.Send(i%2, "ok")
						p.Must(p.End(true))
					}
					p, q = q, p
				}
			})
		}
		workers.Wait()
		await.True(t, "the ledger has few ranges", func() bool { return b.Engine.KafkaTxStats().Ranges <= 1<<14+1 })
		heap = append(heap, liveHeap())
	}
	long.Must(long.End(false))
	b.Restart(nil)
	b.Topic = enginetest.NewPeer(t, b.Engine).Declare("other", 1).TopicID
	other := b.Producer("other", time.Hour)
	other.Send(0, "ok")
	other.Must(other.End(true))
	b.WantVisible(0, "ok", 1)
	want, before := strings.TrimSpace(strings.Repeat("ok ", rounds*each/commitEvery)), liveHeap()
	for i := range uint16(partitions) {
		if got, _ := on(topics[i/2]).Visible(i % 2); got != want {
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

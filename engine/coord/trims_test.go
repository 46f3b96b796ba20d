package coord

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/trim"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// trimHistory is what a leader has committed for topic 1, whose only partition is in journal 1.
type trimHistory struct {
	rounds [2][]trimRound
	state  trim.State
}

// trimRound has one record. state is the leader's after it.
type trimRound struct {
	stream wal.StreamID
	value  []byte
	state  trim.State
}

func (h *trimHistory) mutate(m metadata.Mutation) {
	round := trimRound{wal.StreamID{Kind: wal.Metadata}, metadata.AppendMutation(nil, m), h.state}
	h.rounds[0] = append(h.rounds[0], round)
}

func (h *trimHistory) put(journal int, row func(*ledger.Changes, trim.Key)) {
	var c ledger.Changes
	row(&c, trim.Key{Topic: 1})
	h.rounds[journal] = append(h.rounds[journal], trimRound{wal.StreamID{Kind: wal.Ledger}, c.Bytes(), h.state})
}

func (h *trimHistory) move(m trim.Request) {
	for _, s := range h.state.StatesAfterCommitSteps(m, true) {
		was := h.state
		switch h.state = s; {
		case s.Receipt != was.Receipt:
			h.put(1, s.Receipt.Put)
		case s.Plan != was.Plan:
			h.put(0, s.Plan.Put)
		case s.CommittedFirstSeq != was.CommittedFirstSeq:
			h.mutate(&metadata.TopicTrimmed{Topic: 1, Parts: []metadata.TrimmedPart{{First: uint64(s.CommittedFirstSeq)}}})
		}
	}
}

// follow gives a follower all rounds. Bit i of order names the journal of the i-th one.
func (h *trimHistory) follow(t *testing.T, pool *ring.Pool, order uint) (*Coordinator, *stubStore) {
	store := &stubStore{}
	place := func(topic, partition uint16) int { return int(topic+partition) % 2 }
	c := New(Options{NodeID: 1, Standby: true}, &stubLog{}, store, place, 2)
	c.SetBounds(1, 0, 1, 100)
	c.Begin()
	var applied [2]int
	var known [2]trim.State
	sequences := [2]map[wal.StreamID]wal.Sequence{{}, {}}
	for i := range len(h.rounds[0]) + len(h.rounds[1]) {
		journal := int(order >> i & 1)
		r := h.rounds[journal][applied[journal]]
		applied[journal]++
		sequences[journal][r.stream]++
		known[journal] = r.state
		records := []wal.Record{{Sequence: sequences[journal][r.stream], LeaderEpoch: 1, Value: r.value}}
		run := wal.TestRun{Stream: r.stream, Records: records}
		c.CommitRound(journal, wal.NewTestRound(pool, 1, wal.RoundNumber(applied[journal]), run))
		c.Turn()
		want := max(known[0].LogStart, min(known[0].CommittedFirstSeq, known[1].ReleasedBefore), 1)
		if first, _ := c.pauser.ensurePaused().PartitionBounds(1, 0); first != want {
			t.Fatalf("order %b, after %v rounds: the segments begin at %d, want %d", order, applied, first, want)
		}
		c.resumeLoops()
	}
	return c, store
}

func TestTrims_ANewLeaderHasTheSameStartInEveryOrderOfTheJournals(t *testing.T) {
	h := trimHistory{state: trim.State{CommittedFirstSeq: 1}}
	h.mutate(&metadata.FeatureLevel{Level: uint16(feature.Oldest)})
	h.mutate(&metadata.TopicCreated{Topic: 1, Partitions: 1, Name: "t"})
	h.mutate(&metadata.TopicChanged{Topic: 1, Settings: metadata.TopicSettings{Compaction: metadata.Compacting}})
	h.mutate(&metadata.TopicCreated{Topic: 2, Partitions: 2, Name: port.CompactedTopic})
	h.move(trim.Request{FirstToKeep: 40})
	h.move(trim.Request{LogStart: 10})
	h.move(trim.Request{FirstToKeep: 80})

	pool := ring.NewPool(16 << 20)
	for order := range uint(1) << (len(h.rounds[0]) + len(h.rounds[1])) {
		if bits.OnesCount(order) != len(h.rounds[1]) {
			continue
		}
		c, store := h.follow(t, pool, order)
		if !slices.Contains(store.trimmed, "1/0 from 80") {
			t.Fatalf("order %b: the follower's store got the trims %q", order, store.trimmed)
		}
		if err := c.becomeLeader(2); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(c.pauser.ensurePaused().FirstRetainedSeq(c.meta.Topic(1), 0), c.LogStart(&port.Topic{ID: 1}, 0), c.Losses())
		if want := "10 10 []"; got != want {
			t.Fatalf("order %b: the starts for readers and producers, and the losses, are %s, want %s", order, got, want)
		}
		c.End()
	}
}

package group

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func newShare(t *testing.T, partitions int, share Share, strategy Strategy) *harness {
	h := newHarness(t, partitions, 0)
	h.m = New(h.now, Options{Group: 3, Topic: 9, Strategy: strategy, Share: share}, State{Parts: make([]PartState, partitions)})
	return h
}

// joinConsumer uses the consumer id as the session.
func (h *harness) joinConsumer(id uint64) Effect {
	ref := h.ref()
	h.step(Event{Kind: Join, Ref: ref, Session: id, Consumer: id})
	h.commit()
	return h.answers[ref]
}

func TestShare_ReplicaGroupsBalanceTheWholeTopicWhateverTheJoinOrder(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		sizes, total := make([]int, 1+rng.IntN(6)), 0
		for i := range sizes {
			sizes[i] = 1 + rng.IntN(7)
			total += sizes[i]
		}
		owned := map[uint64]int{}
		for range 1 + rng.IntN(max(total, minDefaultMemberLimit)) {
			owned[rng.Uint64()|1] = 0
		}
		consumers, first := slices.Sorted(maps.Keys(owned)), 0
		for _, size := range sizes {
			h := newShare(t, size, Share{FirstPartition: first, TopicPartitions: total}, Strategy(seed%3))
			first += size
			rng.Shuffle(len(consumers), func(i, j int) { consumers[i], consumers[j] = consumers[j], consumers[i] })
			for i, id := range consumers {
				if answer := h.joinConsumer(id); answer.Code != 0 {
					t.Fatalf("seed %d: member %d of a topic with %d partitions: %s", seed, i+1, total, answer.Text)
				}
				h.settle(consumers[:i+1]...)
			}
			for _, p := range h.m.Parts() {
				owned[h.m.memberByID(p.Owner).consumerID]++
			}
		}
		for _, id := range consumers {
			if n, least := owned[id], total/len(consumers); n < least || n > least+1 {
				t.Fatalf("seed %d: shares of %v partitions and %d consumers: one has %d", seed, sizes, len(consumers), n)
			}
		}
	}
}

func TestShare_FailoverMovesNothing(t *testing.T) {
	for _, strategy := range []Strategy{Sticky, Averagely, Circle} {
		h := newShare(t, 5, Share{FirstPartition: 4, TopicPartitions: 9}, strategy)
		consumers := []uint64{30, 10, 20}
		var st State
		for _, id := range consumers {
			answer := h.joinConsumer(id)
			st.Members = append(st.Members, MemberState{ID: answer.Member, JoinEpoch: answer.MembershipEpoch})
		}
		h.settle(consumers...)
		for _, p := range h.m.Parts() {
			st.Parts = append(st.Parts, PartState{Owner: p.Owner, OwnershipEpoch: p.OwnershipEpoch, Target: p.Owner})
		}
		h.m = New(h.now, h.m.opts, st)
		h.step(Event{Kind: Tick})
		for i, id := range consumers {
			h.step(Event{Kind: Rejoin, Ref: h.ref(), Session: id, Member: st.Members[i].ID, Consumer: id})
		}
		if len(h.pending) > 0 {
			t.Errorf("strategy %d: proposed %+v", strategy, h.pending)
		}
	}
}

func TestShare_GrowthRaisesTheMemberLimit(t *testing.T) {
	h := newShare(t, 2, Share{TopicPartitions: 11}, Sticky)
	for id := range uint64(11) {
		h.joinConsumer(id + 1)
	}
	if code := h.joinConsumer(12).Code; code != protocol.CodeGroupMemberLimit {
		t.Fatalf("member 12 of 11 partitions: %v", code)
	}
	h.m.SetShare(Share{TopicPartitions: 12})
	if answer := h.joinConsumer(13); answer.Code != 0 {
		t.Fatalf("after the growth: %s", answer.Text)
	}
}

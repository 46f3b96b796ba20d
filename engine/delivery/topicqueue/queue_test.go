package topicqueue

import (
	"math/rand/v2"
	"testing"
)

func TestQueue_ALightTopicWaitsForAtMostOneOfACrowd(t *testing.T) {
	const crowd, quiet = 1000, 5000
	for _, topics := range []int{1, 10, crowd} {
		var q Queue[uint16]
		for i := range crowd {
			q.Push(uint16(i%topics), uint16(i%topics))
		}
		serve := func() uint16 {
			topic, _ := q.Pop()
			if topic == quiet {
				q.Charge(topic, LightBytes)
			} else {
				q.Charge(topic, LightBytes+1)
				q.Push(topic, topic)
			}
			return topic
		}
		for range 2 * crowd {
			serve()
		}
		for request := range 10 {
			q.Push(quiet, quiet)
			if first := serve(); first != quiet && serve() != quiet {
				t.Fatalf("beside %d topics, request %d was not among the next two", topics, request)
			}
		}
	}
}

func TestQueue_EveryItemLeavesInTheOrderOfItsTopicAndInBoundedTime(t *testing.T) {
	const topics = 8
	type item struct{ topic, number int }
	for seed := range uint64(20) {
		var q Queue[item]
		var pushed, popped, waitedTurns [topics]int
		rnd := rand.New(rand.NewPCG(seed, 0))
		for step := 0; step < 2000 || q.Len() > 0; step++ {
			if topic := rnd.IntN(1 + rnd.IntN(topics)); step < 2000 && rnd.IntN(2) == 0 {
				q.Push(uint16(topic), item{topic, pushed[topic]})
				pushed[topic]++
				continue
			}
			if q.Len() == 0 {
				continue
			}
			got, _ := q.Pop()
			q.Charge(uint16(got.topic), rnd.IntN(2*LightBytes))
			if got.number != popped[got.topic] || waitedTurns[got.topic] > 2*topics {
				t.Fatalf("seed %d: %+v left after %d turns, want number %d",
					seed, got, waitedTurns[got.topic], popped[got.topic])
			}
			for topic := range topics {
				if pushed[topic] > popped[topic] {
					waitedTurns[topic]++
				}
			}
			popped[got.topic]++
			waitedTurns[got.topic] = 0
		}
		if pushed != popped {
			t.Fatalf("seed %d: pushed %v, popped %v", seed, pushed, popped)
		}
	}
}

func TestQueue_AllocatesNothingPerItem(t *testing.T) {
	var q Queue[int]
	allocs := testing.AllocsPerRun(100, func() {
		q.Push(7, 0)
		q.Pop()
		q.Charge(7, 0)
	})
	if allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}

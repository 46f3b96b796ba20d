package fairqueue

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const roundBytes = 1 << 20

type item struct {
	topic         uint16
	number, bytes int
}

// model fills rounds from a queue as a shard does, and checks each topic's order.
type model struct {
	t        *testing.T
	q        *Queue[item]
	now      time.Duration
	paused   bool
	gathered int
	round    []item
	// These are by topic.
	pushed, left, leftBytes map[uint16]int
}

func newModel(t *testing.T) *model {
	return &model{
		t: t, q: New[item](roundBytes), pushed: map[uint16]int{}, left: map[uint16]int{}, leftBytes: map[uint16]int{},
	}
}

func (m *model) push(topic uint16, count, bytes int) {
	for range count {
		m.q.Push(m.now, topic, item{topic, m.pushed[topic], bytes}, bytes)
		m.pushed[topic]++
	}
}

func (m *model) waiting(topic uint16) int { return m.pushed[topic] - m.left[topic] }

func (m *model) take(it *item) bool {
	if it == nil {
		return false
	}
	if m.gathered > 0 && m.gathered+it.bytes > roundBytes {
		m.q.NoteMissedRound()
		return false
	}
	if it.number != m.left[it.topic] {
		m.t.Fatalf("%+v leaves after %d items of its topic", *it, m.left[it.topic])
	}
	m.left[it.topic]++
	m.leftBytes[it.topic] += it.bytes
	m.gathered += it.bytes
	m.round = append(m.round, *it)
	m.q.RemovePeeked()
	return true
}

func (m *model) fill() {
	if m.gathered == 0 && !m.take(m.q.PeekOverdue()) {
		m.gathered = 100 // a ledger record
	}
	for m.take(m.q.PeekNext(m.gathered, m.paused)) {
		continue
	}
}

// seal fills the round and returns its items.
func (m *model) seal() []item {
	m.fill()
	round := m.round
	m.round, m.gathered = nil, 0
	m.now += time.Millisecond
	m.q.BeginRound()
	return round
}

func TestQueue_LightItemIsInOneOfTheNextTwoRounds(t *testing.T) {
	sizes := []int{100, 5000, 33 << 10, 128 << 10, roundBytes - 50, 16 << 20}
	for seed := range uint64(200) {
		rng, m := rand.New(rand.NewPCG(seed, 0)), newModel(t)
		busyTopics := 1 + rng.IntN(300)
		for range 100 {
			for range rng.IntN(4) {
				m.push(uint16(1+rng.IntN(busyTopics)), 1+rng.IntN(20), sizes[rng.IntN(len(sizes))])
			}
			m.paused = rng.IntN(4) == 0
			if rng.IntN(2) == 0 {
				m.fill()
			}
			m.push(0, 1, 1+rng.IntN(LightBytesPerTopic(roundBytes)))
			for rounds := 0; m.waiting(0) > 0; rounds++ {
				if rounds == 2 {
					t.Fatalf("seed %d: a light item has missed two rounds", seed)
				}
				m.seal()
			}
		}
		m.paused = false
		for idle := 0; !m.q.Empty(); idle++ {
			if len(m.seal()) > 0 {
				idle = -1
			} else if idle > 0 {
				t.Fatalf("seed %d: two rounds in a row took nothing", seed)
			}
		}
	}
}

func TestQueue_BusyTopicsShareBytesEvenly(t *testing.T) {
	m, sizes := newModel(t), []int{4 << 10, 100 << 10, roundBytes, 16 << 20}
	for range 1000 {
		for topic, bytes := range sizes {
			m.push(uint16(topic), 2+2*roundBytes/bytes-m.waiting(uint16(topic)), bytes)
		}
		for light := range uint16(8) { // they take their whole share
			m.push(100+light, 1, LightBytesPerTopic(roundBytes))
		}
		m.seal()
	}
	for topic, bytes := range sizes {
		got, want := m.leftBytes[uint16(topic)], m.leftBytes[0]
		if got < 64<<20 || max(got-want, want-got) > bytes+roundBytes {
			t.Errorf("items of %d bytes got %d bytes, and the smallest got %d", bytes, got, want)
		}
	}
}

func TestQueue_TenThousandBusyTopicsDelayNoLightItem(t *testing.T) {
	m := newModel(t)
	for topic := range uint16(10_000) {
		m.push(1+topic, 6, 1000)
	}
	for m.seal(); !m.q.Empty(); {
		m.push(0, 1, 1000)
		if first := m.seal()[0]; first.topic != 0 {
			t.Fatalf("a round begins with %+v", first)
		}
	}
	if len(m.left) != 10_001 || m.q.nodeCache.count > maxCachedNodes {
		t.Errorf("%d topics were served, and %d nodes are kept", len(m.left), m.q.nodeCache.count)
	}
}

func TestQueue_ReservesSpaceOnlyBesideALightTopic(t *testing.T) {
	const bytes = 40 << 10
	m := newModel(t)
	wantFree := func(when string, reserved bool) {
		t.Helper()
		m.push(1, 30, bytes)
		m.fill()
		if free := roundBytes - m.gathered; (free >= 64<<10) != reserved || m.q.Contended() != reserved {
			t.Errorf("%s: %d bytes of the round are free; contended: %t", when, free, m.q.Contended())
		}
		m.seal()
		m.seal()
	}
	wantFree("alone", false)
	m.push(1, 1, 100)
	wantFree("after a small item of the busy topic", false)
	m.push(2, 1, 100)
	wantFree("beside a light topic", true)
	m.now += ContendedDuration
	wantFree("after the light topic has stopped", false)
}

func TestQueue_LightItemsBypassAPauseForOneRoundsBytes(t *testing.T) {
	m := newModel(t)
	m.push(1, 100, 100<<10)
	m.paused = true
	for range 100 {
		m.push(2, 1, 16<<10)
		m.seal()
	}
	if m.leftBytes[1] != 0 || m.leftBytes[2] != roundBytes {
		t.Errorf("during the pause, these bytes left: %v", m.leftBytes)
	}
	m.paused = false
	if round := m.seal(); round[0].topic != 2 || !slices.ContainsFunc(round, func(i item) bool { return i.topic == 1 }) {
		t.Errorf("the round after the pause is %v", round)
	}
}

func TestQueue_AllocatesNothingInSteadyState(t *testing.T) {
	q := New[int](roundBytes)
	allocs := testing.AllocsPerRun(100, func() {
		q.BeginRound()
		for i := range 100 {
			q.Push(0, uint16(i%5), i, i*1000)
		}
		for q.PeekNext(0, false) != nil {
			q.RemovePeeked()
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations per round", allocs)
	}
}

func TestWindow_GrowsWithTheRoundTripButNotWithQueueing(t *testing.T) {
	const diskRate = 2e9 // bytes per second
	w, now := NewCommitWindow(roundBytes), time.Duration(0)
	// run commits as fast as the window allows, and returns the final rate.
	run := func(roundTrip time.Duration) (rate float64) {
		for i := range 2 * roundTripSampleCount {
			rate = min(diskRate, float64(w.LimitBytes())/(roundTrip.Seconds()+roundBytes/diskRate))
			now += windowResizeInterval
			if w.RecordCommit(now, int(rate*windowResizeInterval.Seconds())) {
				w.Resize(now, roundTrip+time.Duration(i%10)*time.Millisecond)
			}
		}
		return rate
	}
	for _, roundTrip := range []time.Duration{50 * time.Microsecond, 20 * time.Millisecond, 2 * time.Millisecond} {
		most := 2*roundBytes + int64(roundTripBytesFactor*diskRate*roundTrip.Seconds())
		if rate := run(roundTrip); rate != diskRate || w.LimitBytes() > most {
			t.Errorf("with a round trip of %v, the window of %d bytes allows %.0f bytes/s", roundTrip, w.LimitBytes(), rate)
		}
	}
}

// On a full link with deep buffers, the pings that measure the round trip wait behind the window's own bytes.
func TestWindow_DoesNotGrowWithItsOwnQueue(t *testing.T) {
	const linkRate, pathDelay = 10e6, 2 * time.Millisecond
	w, roundTrip := NewCommitWindow(roundBytes), pathDelay
	for now := windowResizeInterval; now < 10*time.Minute; now += windowResizeInterval {
		w.RecordCommit(now, int(linkRate*windowResizeInterval.Seconds()))
		w.Resize(now, roundTrip)
		if w.LimitBytes() > 2*roundBytes {
			t.Fatalf("after %v, the window has %d bytes", now, w.LimitBytes())
		}
		roundTrip = time.Duration(float64(w.LimitBytes()) / linkRate * float64(time.Second))
	}
}

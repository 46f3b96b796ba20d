package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

func TestTolerance_IsBoundedAndEndsAfterTheFault(t *testing.T) {
	w := formed(t).w
	newMonitor(w).run()
	w.run(w.now+time.Second, nil)
	before := w.now
	if got := w.tolerance(0); got != 0 {
		t.Errorf("without a fault, the tolerance is %v", got)
	}
	w.hosts[0].setClock(-year, 0)
	w.hosts[0].kill()
	w.hosts[0].start()
	w.run(w.now+2*time.Second, nil)
	if got := w.tolerance(before); got != clockError {
		t.Errorf("after one node has restarted a year behind, the tolerance is %v", got)
	}

	for _, h := range w.hosts {
		h.kill()
		h.start()
	}
	if got := w.tolerance(before); got != clockError+w.now {
		t.Errorf("after all nodes have restarted at %v, the tolerance is %v", w.now, got)
	}

	w.correctClocks()
	w.run(w.now+2*recoveryTime, nil)
	if got := w.tolerance(w.now); got != 0 || w.failed != "" {
		t.Errorf("after the correction, the tolerance is %v; failure: %q", got, w.failed)
	}
}

func TestAgedUntil_StopsOnlyWhileNoTwoRightClocksAreInContact(t *testing.T) {
	w := formed(t).w
	newMonitor(w).run()
	expect := func(when string, stopped bool) {
		t.Helper()
		began := w.now
		w.run(w.now+2*time.Second, nil)
		got := w.clocks.agedUntil(w.now)
		if (stopped && (got-began).Abs() > exchangeTime) || (!stopped && got != w.now) {
			t.Errorf("%s from %v to %v, data must have aged until %v", when, began, w.now, got)
		}
	}
	w.hosts[0].kill()
	expect("with a node down", false)
	w.hosts[1].setClock(year, 0)
	expect("with a node down and a wrong clock", true)
	w.hosts[0].start()
	expect("with a wrong clock", false)
}

// clockRun has no clients, and so affords many more faults than a whole run. It compares each node's time with the true
// time directly. It also checks that no leader would age the earliest timestamp of any leader too fast. That rule
// allows only clockError, even after two nodes have restarted in doubt.
func clockRun(t *testing.T, seed uint64) {
	w := &world{seed: seed, logs: 1, rng: rand.New(rand.NewPCG(seed, 1)), seen: map[string]int{}}
	s := started(t, w)
	newMonitor(w).run()
	w.run(2*time.Second, nil)
	faults := []func(*scenario, *host) bool{
		(*scenario).clockFault, (*scenario).clockFault, (*scenario).killed, (*scenario).powerCut, (*scenario).pause,
		(*scenario).powerCutEverywhere, (*scenario).partition, (*scenario).oneWayPartition, (*scenario).slowNetwork,
		(*scenario).connectionReset,
	}
	s.often(time.Second, func() { faults[w.rng.IntN(len(faults))](s, w.hosts[w.rng.IntN(len(w.hosts))]) })
	var earliest time.Duration // the lowest error of a leader's time
	w.run(w.now+20*time.Second, func() bool {
		for _, h := range w.hosts {
			if h.node == nil || h.paused {
				continue
			}
			off := time.Duration(int64(h.node.WallClock().Ms()-unixMs(w.now))) * time.Millisecond
			most := w.tolerance(w.now)
			if off > most+h.blindError() || (off.Abs() > most && h.node.Status().Serving) {
				w.fail("the time of node %d is off by %v, more than %v", h.id, off, most)
			}
			if !h.node.Status().Serving {
				continue
			}
			earliest = min(earliest, off)
			aging := time.Duration(int64(h.node.WallClock().AgingMs(longLife)-unixMs(w.now))) * time.Millisecond
			if aging-earliest > clockError {
				w.fail("node %d would expire messages %v early by true time", h.id, aging-earliest)
			}
		}
		return false
	})
	if w.failed != "" {
		t.Error(w.report())
	}
}

func clockRuns(t *testing.T, count uint64) {
	for seed := range count {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { clockRun(t, seed) })
	}
}

func TestClockFaults_DoNotMoveTheBrokersTime(t *testing.T) { clockRuns(t, 50) }

// In this run, a restarted node first measures the time of a peer that was paused.
func TestClockFaults_ADelayedMeasurementDoesNotReplaceARightClock(t *testing.T) { clockRun(t, 427) }

func TestSoakClockFaults_DoNotMoveTheBrokersTime(t *testing.T) {
	testsize.Soak(t)
	clockRuns(t, 3000)
}

func TestNeeded_ExcusesRetentionOnlyByTrueAgeOrSize(t *testing.T) {
	m, id := place{topic: 2, seq: 1}, [2]uint64{agingProducer, 1}
	for name, c := range map[string]struct {
		age                                time.Duration
		wrongClock, burst, agesOnly, needs bool
	}{
		"young":                         {age: agingLife - time.Millisecond, needs: true},
		"old":                           {age: agingLife},
		"within the clock's error":      {age: agingLife / 2, wrongClock: true},
		"followed by enough others":     {burst: true},
		"the same without a size limit": {burst: true, agesOnly: true, needs: true},
	} {
		w := &world{now: c.age, agesOnly: c.agesOnly, clocks: clockHistory{disturbed: c.wrongClock}}
		s := &scenario{w: w, topic: 1, short: aging{topic: 2, r: newRecord(w), group: newGroup(w, "g", 2, false)}}
		s.producers = []*producer{{r: s.short.r, id: agingProducer}}
		s.short.r.published(id[0], id[1])
		s.short.group.messages[m], s.short.r.first[id] = &delivered{id: id}, 0
		for i := uint64(1); c.burst && i <= agingBurst; i++ {
			s.short.r.published(agingProducer, 1+i)
		}
		if got := s.needed(m); got != c.needs {
			t.Errorf("%s: needed is %t", name, got)
		}
	}
}

func TestCheckTimestamps_NamesEachKindOfError(t *testing.T) {
	const sent, acked = 10 * time.Second, 11 * time.Second
	for want, stamps := range map[string][2]time.Duration{
		"":                      {sent - clockError, acked + clockError},
		"in the future":         {sent, acked + clockError + time.Millisecond},
		"in the past":           {sent - clockError - time.Millisecond, acked},
		"1 ms before that of 1": {acked, acked - time.Millisecond},
	} {
		w := &world{now: time.Minute, clocks: clockHistory{disturbed: true}}
		r, c := newRecord(w), &contents{stamps: map[place]uint64{}}
		for i, stamp := range stamps {
			at, id := place{topic: 1, seq: uint64(i + 1)}, [2]uint64{1, uint64(i + 1)}
			r.first[id], r.who[at], c.stamps[at] = sent, id, unixMs(stamp)
			r.acks = append(r.acks, ackedAt(at, acked))
		}
		(&scenario{w: w, producers: []*producer{{r: r}}}).checkTimestamps(c)
		if !strings.Contains(w.failed, want) || (want == "" && w.failed != "") {
			t.Errorf("the check says %q, want %q", w.failed, want)
		}
	}
}

func ackedAt(p place, at time.Duration) acked { return acked{place: p, at: at} }

func TestOverdue_NamesATopicThatRetentionHasNotEmptied(t *testing.T) {
	stats := &coord.Stats{Topics: []coord.TopicStats{
		{Name: topicName, Parts: []coord.PartitionStats{{Depth: 5}}},
		{Name: agingTopic, Retention: metadata.Retention{Ms: 1000}, Parts: []coord.PartitionStats{{}, {Depth: 1}}},
	}}
	if got := overdue(stats); got != agingTopic {
		t.Errorf("overdue is %q", got)
	}
}

func TestDrawOffset_CoversSecondsToAYearInBothDirections(t *testing.T) {
	w := &world{rng: rand.New(rand.NewPCG(1, 1))}
	lowest, highest, smallest := time.Duration(0), time.Duration(0), year
	for range 1000 {
		d := w.drawOffset(time.Second)
		lowest, highest, smallest = min(lowest, d), max(highest, d), min(smallest, d.Abs())
	}
	if lowest > -year/2 || highest < year/2 || max(highest, -lowest) > year ||
		smallest < time.Second || smallest > 3*time.Second {
		t.Errorf("offsets range from %v to %v, and the smallest is %v", lowest, highest, smallest)
	}
}

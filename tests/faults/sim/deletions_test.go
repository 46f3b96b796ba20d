package sim

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/ring"
)

func TestPlots_ReachTheirSituations(t *testing.T) {
	for plot, want := range map[uint64]string{
		plotFullFollower: fullDuringCompaction, plotLostJournal: aloneWithoutJournal, plotDamage: damagedEverywhere,
	} {
		for seed := plot; ; seed += plotRuns {
			r := Run(Options{Seed: seed, Logs: -1})
			if r.Failure != "" {
				t.Fatal(r.Trace)
			}
			if r.Seen[want] > 0 {
				break
			}
			if seed > 20*plotRuns {
				t.Fatalf("never occurred: %s", want)
			}
		}
	}
}

func TestDeletionCheck_AcceptsOnlyADurableCopy(t *testing.T) {
	const segment, other = "/data/topics/1/0/00000000000000000001.mqs", "/data/copy.mqs"
	remove := ring.Op{Kind: ring.Remove, Path: segment}
	link := ring.Op{Kind: ring.Link, Path: segment, Path2: other}
	for name, c := range map[string]struct {
		ops           []ring.Op
		damaged, kept bool
	}{
		"removed":         {ops: []ring.Op{remove}},
		"damaged in part": {ops: []ring.Op{remove}, damaged: true},
		"truncated":       {ops: []ring.Op{{Kind: ring.Open, Path: segment}, {Kind: ring.Truncate, Size: 5000}}},
		"replaced":        {ops: []ring.Op{{Kind: ring.Rename, Path: "/data/replica.mmrs", Path2: segment}}},
		"unflushed link":  {ops: []ring.Op{link, remove}},
		"flushed link":    {ops: []ring.Op{link, {Kind: ring.SyncDir, Path: "/data"}, remove}, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := formedFrom(t, writeOnceRuns)
			w, h := s.w, s.w.hosts[0]
			(&producer{w: w, r: s.r, id: 1, topic: s.topic, limit: 20, pipeline: 4}).begin(0)
			w.run(w.now+time.Second, nil)
			h.stop()
			if c.damaged && !h.damageMessage(place{s.topic, 0, 1}) {
				t.Fatal("no segment has the first message")
			}
			h.disk.OnStep(h.deletions.before)
			fd := 0
			for _, op := range c.ops {
				op.FD, op.Done = fd, func(op *ring.Op) { fd = op.FD }
				h.disk.Submit(&op)
				if err := h.disk.WaitOne(); err != nil || op.Err != nil {
					t.Fatal(err, op.Err)
				}
			}
			h.deletions.audit()
			if (c.kept && w.failed != "") || (!c.kept && !strings.Contains(w.failed, "without a durable replacement")) {
				t.Errorf("the check says %q", w.failed)
			}
		})
	}
}

func TestMissing_ExcusesOnlyWhatIsReplacedOrPurged(t *testing.T) {
	s := &scenario{w: &world{}}
	s.compacted = compacted{s: s, topic: 2, sentAt: make([]time.Duration, 5000)}
	var versions []place
	for n := range uint64(len(s.compacted.sentAt)) {
		if key, _ := accountOf(n + 1); key == 0 {
			versions = append(versions, place{2, 0, n + 1})
		}
	}
	m := versions[1]
	expect := func(what string, missing bool, have ...place) {
		t.Helper()
		if got := s.missing(holdings{m: true}, func(p place) bool { return slices.Contains(have, p) }); got[m] != missing {
			t.Errorf("%s: missing is %t", what, got[m])
		}
	}
	expect("a newer value exists only elsewhere", true)
	expect("the node has an older value", true, versions[0])
	expect("the node has a newer value", false, versions[2])
	s.compacted.purgeAsked = m.seq
	expect("a purge ends before it", true)
	s.compacted.purgeAsked++
	expect("a purge includes it", false)
}

func TestWithinLimits_CountsOnlySuccessorsInThePartition(t *testing.T) {
	s := &scenario{w: &world{}}
	r := newRecord(s.w)
	s.producers = []*producer{{r: r, id: 1}, {r: r, id: 2}, {r: r, id: 3, partition: 1}}
	kept := func() bool { return s.withinLimits(r, place{1, 0, 1}, [2]uint64{1, 1}) }
	r.published(1, 1)
	for seq := range uint64(agingBurst) {
		r.published(3, seq+1)
		if !kept() {
			t.Fatalf("a young message with %d successors may be removed", seq)
		}
		r.published(2, seq+1)
	}
	if kept() {
		t.Error("another producer's messages do not count toward the size limit")
	}
	s.w.agesOnly = true
	if !kept() {
		t.Error("a young message may be removed although the topic has no size limit")
	}
}

func TestContinueAlone_NoticesAMessageThatIsNotServed(t *testing.T) {
	s := formedFrom(t, writeOnceRuns)
	w := s.w
	h := w.hosts[w.leader().id%3]
	h.kill()
	s.p99(200 * time.Millisecond)
	h.start()
	w.run(w.now+3*time.Second, nil)
	h.deletions.replaced[place{s.topic, 0, 1 << 20}] = true // a message that it cannot have
	s.continueAlone(h, noJournalLost)
	if !strings.Contains(w.failed, "does not serve 1 messages") {
		t.Errorf("the check says %q", w.failed)
	}
}

func TestContinueAlone_ExcusesAnAgingTopicOnlyWithoutItsGroup(t *testing.T) {
	for _, hasGroup := range []bool{true, false} {
		w := &world{seed: writeOnceRuns, logs: 2, rng: rand.New(rand.NewPCG(1, 1)), seen: map[string]int{}}
		s := started(t, w)
		if !s.declare() {
			t.Fatal(w.failed)
		}
		s.created = map[uint16]string{}
		s.beginAging()
		w.run(w.now+3*time.Second, nil)
		if !hasGroup {
			s.short.group.name = "on-no-disk"
		}
		h := w.hosts[w.leader().id%3]
		h.deletions.replaced[place{s.short.topic, 0, 1 << 20}] = true // a message that it cannot have
		s.continueAlone(h, noJournalLost)
		if (hasGroup && !strings.Contains(w.failed, "does not serve 1 messages")) || (!hasGroup && w.failed != "") {
			t.Errorf("group on the disk: %t; the check says %q", hasGroup, w.failed)
		}
	}
}

func TestContinueAlone_ExcusesAStrandedMessageOnlyIfItIsReportedAndKept(t *testing.T) {
	const topic = 3
	m := place{topic, 0, 6}
	for fault, plant := range map[string]func(*survivor){
		"":                                     func(*survivor) {},
		"the node has the parcels' topic":      func(v *survivor) { v.lacksParcelTopic[topic] = false },
		"the kept segment is gone":             func(v *survivor) { clear(v.stored) },
		"no loss is reported":                  func(v *survivor) { v.losses = nil },
		"the reported loss ends too early":     func(v *survivor) { v.losses[0].Before = m.seq },
		"the loss is in another partition":     func(v *survivor) { v.losses[0].Partition = 1 },
		"only another topic lacks its parcels": func(v *survivor) { v.lacksParcelTopic = map[uint16]bool{topic + 1: true} },
	} {
		s := &scenario{w: &world{}, created: map[uint16]string{topic: compactedTopic}}
		s.compacted.s, s.compacted.topic = s, topic
		v := &survivor{
			s: s, h: &host{}, had: holdings{m: true}, stored: holdings{m: true},
			lacksParcelTopic: map[uint16]bool{topic: true},
			losses:           []coord.Loss{{Topic: compactedTopic, Before: m.seq + 1}},
		}
		plant(v)
		if missing := v.missing()[m]; missing != (fault != "") {
			t.Errorf("with the fault %q, the message counts as missing: %t", fault, missing)
		}
	}
}

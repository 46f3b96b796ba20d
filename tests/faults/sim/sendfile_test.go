package sim

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

func TestSim_BacklogsAreSentFromFiles(t *testing.T) {
	seen := map[string]int{}
	for i := uint64(0); i < 40 && (i < 2 || seen[fileDelivery] == 0 || seen[followerFile] == 0); i++ {
		seed := i*fileRuns + fileSeed
		r := Run(Options{Seed: seed})
		if r.Failure != "" {
			t.Fatalf("seed %d: %s\n%s", seed, r.Failure, r.Trace)
		}
		for what, n := range r.Seen {
			seen[what] += n
		}
	}
	for _, what := range []string{fileDelivery, followerFile} {
		t.Logf("%s: %d times", what, seen[what])
		if seen[what] == 0 {
			t.Fail()
		}
	}
}

func TestSim_ADamagedFileRangeIsRefusedAndRepaired(t *testing.T) {
	const count, damaged = 3000, 1000
	s := formedFrom(t, writeOnceRuns) // without tiny run files, whose padding leaves no long range to send
	w := s.w
	w.files = true
	p := &producer{w: w, r: s.r, id: 1, topic: s.topic, limit: count, pipeline: 4, pace: time.Millisecond, v2: true}
	s.producers = append(s.producers, p)
	p.begin(0)
	w.run(w.now+20*time.Second, nil)

	leader := w.leader()
	s.victim, leader.victim = leader, true
	for seq, hit := uint64(damaged), false; !hit; seq++ { // some are compressed
		if seq > count {
			t.Fatal("no segment holds a message")
		}
		for _, path := range leader.disk.Paths() {
			value := valueOf(p.id, seq)
			if at := bytes.Index(leader.disk.ReadFile(path), value); at >= 0 && strings.HasSuffix(path, ".mqs") {
				leader.disk.Damage(path, int64(at+len(value)-1), 1)
				hit = true
			}
		}
	}
	g := newGroup(w, "replay", s.topic, false)
	s.groups, g.streams, g.asStored = append(s.groups, g), true, true
	g.join(s.r)
	w.run(w.now+5*time.Second, nil)
	s.settles(t)
	if w.seen[damagedByFile] == 0 || w.seen[damagedFiles] == 0 {
		t.Errorf("the range was refused %d times and repaired %d times", w.seen[damagedByFile], w.seen[damagedFiles])
	}
	s.concludes(t)
}

package sim

import (
	"math"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// Random runs go through standstills of a few seconds. Those here outlast the sessions of members and the gap after which a leader
// that hears nobody says so.
const (
	longPause = 60 * time.Second
	longFlush = 30 * time.Second
	// takeover is how long after a node has begun to stand still publishes are acknowledged again at the latest.
	takeover = 10 * time.Second
	// refusedWithin is within how long a leader that is alone refuses publishes.
	refusedWithin = 5 * time.Second
)

// prober is the producer whose publishes are refused.
const prober = 100

func TestStandstill_OfOneNodeIsOutlasted(t *testing.T) {
	hang := func(h *host) {
		free := h.disk.Inject(simdisk.Fault{Kind: ring.WriteSync, Path: "*.mmj", Count: 1, Hang: true,
			Hit: func() { h.w.note("a flush of node %d hangs", h.id) }})
		h.hangs, h.hungUntil = append(h.hangs, free), h.w.now+longFlush
	}
	for _, c := range []struct {
		name string
		// leads: it happens to the leader. silent: its clients hear nothing more.
		leads, silent bool
		begin         func(h *host)
		lasts         time.Duration
	}{
		{"the leader's process", true, true, (*host).standStill, longPause},
		{"a follower's process", false, false, (*host).standStill, longPause},
		{"a flush of the leader", true, false, hang, longFlush},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := formed(t)
			w := s.w
			leader := s.load(t)
			still := leader
			if !c.leads {
				still = w.hosts[leader.id%3]
			}
			c.begin(still)
			w.after(2*time.Second, s.redial)
			w.run(w.now+takeover, nil)
			if now := w.leader(); now == nil || (now != leader) != c.leads {
				t.Errorf("node %d led, node %d stands still: after %v none of the others leads, or another one without need", leader.id, still.id, takeover)
			}
			before := len(s.r.at)
			w.run(w.now+time.Second, nil)
			if len(s.r.at) == before {
				t.Errorf("nothing is acknowledged %v after node %d has begun to stand still", takeover, still.id)
			}
			w.run(w.now+c.lasts-takeover-time.Second, nil)
			for _, g := range s.groups {
				if c.silent && len(g.members[0].owns) != partitions {
					t.Errorf("the session of a member of group %s that nobody hears of has not run out: the other one has only %v", g.name, g.members[0].owns)
				}
			}
			still.unhang()
			still.goOn()
			s.settles(t)
			if st := still.node.Status(); st.Role != "follower" {
				t.Errorf("node %d is %+v", still.id, st)
			}
			s.concludes(t)
		})
	}
}

// A leader whose followers both stand still refuses what would have to be committed, lets members read what is, and goes on by itself.
func TestStandstill_OfBothFollowersEndsWritesOnly(t *testing.T) {
	s := formed(t)
	w := s.w
	leader := s.load(t)
	late := newGroup(w, "late", s.topic, false)
	s.groups = append(s.groups, late)
	reader := newConsumer(w, s.r, late)
	late.members = append(late.members, reader)
	reader.begin(leader.id)
	reader.pulling = true // it believes so, and doesn't until it is told
	w.run(w.now+time.Second, nil)

	for _, h := range w.hosts {
		if h != leader {
			h.standStill()
		}
	}
	since, committed := w.now, len(s.r.at)
	for k, within := uint64(1), refusedWithin; w.now < since+longPause-time.Second; k, within = k+1, time.Second {
		gap := w.now - since
		code := s.refused(leader, k, within)
		want := protocol.CodeReadOnlyDegraded
		if gap > replica.DefaultHardGap {
			want = protocol.CodeInSyncReplicasNotEnough
		}
		if code != want && (gap-replica.DefaultHardGap).Abs() > time.Second { // the followers were heard last a little before
			t.Errorf("a publish %v after the followers stood still gets %#x within %v, want %#x", gap, uint16(code), within, uint16(want))
		}
		if k == 1 {
			if len(reader.seen) > 0 {
				t.Errorf("the member that is to read now has read %d messages before", len(reader.seen))
			}
			reader.pulling = false
		}
	}
	if len(s.r.at) != committed || w.leader() != nil {
		t.Errorf("a leader that is alone acknowledges %d messages, or serves", len(s.r.at)-committed)
	}
	if len(reader.seen) < committed || committed == 0 {
		t.Errorf("a member has read %d messages meanwhile, %d were acknowledged before", len(reader.seen), committed)
	}

	w.run(since+longPause, nil)
	for _, h := range w.hosts {
		if h != leader {
			h.goOn()
		}
	}
	s.settles(t)
	s.concludes(t)
}

// refused publishes message k of the prober, and returns the code of the error that it gets within a time, 0 if it gets none.
func (s *scenario) refused(h *host, k uint64, within time.Duration) (code protocol.ErrorCode) {
	w := s.w
	c := w.dial(h)
	defer c.close()
	s.r.framings[[2]uint64{prober, k}] = framing{first: k, count: 1}
	s.r.published(prober, k)
	c.publish(protocol.Pub{TopicID: s.topic, ProducerID: prober, ProducerSeq: k, Value: valueOf(prober, k)}, func(_ protocol.PubResult, err error) {
		code, _ = protocol.CodeOf(err)
	})
	w.run(w.now+within, nil)
	return code
}

// load has producers publish without an end, and groups consume. It returns the leader once all of that goes on.
func (s *scenario) load(t *testing.T) *host {
	t.Helper()
	w := s.w
	for i := range uint64(4) {
		s.producers = append(s.producers, &producer{
			w: w, r: s.r, id: i + 1, topic: s.topic, partition: uint16(i % partitions), limit: math.MaxInt32, pipeline: 4, pace: time.Second,
		})
		s.producers[i].begin(0)
	}
	s.groups = []*group{newGroup(w, "billing", s.topic, false), newGroup(w, "audit", s.topic, true)}
	for _, g := range s.groups {
		g.join(s.r)
		g.join(s.r)
	}
	newMonitor(w).run()
	w.run(w.now+3*time.Second, nil)
	leader := w.leader()
	if w.failed != "" || leader == nil {
		t.Fatalf("no node leads under load: %s", w.report())
	}
	return leader
}

// redial reconnects one member of each group, as if it had noticed that nobody responds. The others don't notice.
func (s *scenario) redial() {
	for _, g := range s.groups {
		g.members[0].begin(0)
	}
}

// settles ends the load, and waits until every node has everything and the groups are done.
func (s *scenario) settles(t *testing.T) {
	t.Helper()
	s.endLoad()
	s.settle(60 * time.Second)
	if s.w.failed != "" {
		t.Fatal(s.w.report())
	}
}

// concludes compares what the nodes hold with each other and with what clients know.
func (s *scenario) concludes(t *testing.T) {
	t.Helper()
	s.finish()
	if s.w.failed != "" {
		t.Error(s.w.report())
	}
}

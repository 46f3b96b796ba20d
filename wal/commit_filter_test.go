package wal

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// gateRun is a gate with what it has given.
type gateRun struct {
	commitFilter
	given []LogPoint
}

func newGateRun(at LogPoint) *gateRun {
	g := &gateRun{}
	g.apply = func(r *Round) error {
		if p, ok := r.Log(); ok {
			g.given = append(g.given, p)
		}
		return nil
	}
	g.resumeAt(at)
	return g
}

// feed gives the gate a round of the position alone.
func (g *gateRun) feed(pool *ring.Pool, n RoundNumber, p LogPosition) error {
	r := journal.NewStampedTestRound(pool, 1, n, p)
	defer r.Release()
	return g.addRound(r)
}

func (g *gateRun) points() []LogPoint {
	var list []LogPoint
	for _, r := range g.pending {
		p, _ := r.Log()
		list = append(list, p)
	}
	return list
}

// TestGate_Rules goes through what a journal may hold.
func TestGate_Rules(t *testing.T) {
	pool := waltest.Pool(t)
	at := func(epoch Epoch, index LogIndex) LogPoint { return LogPoint{Epoch: epoch, Index: index} }
	catchup := func(p LogPoint, commit LogIndex) LogPosition {
		return LogPosition{Point: p, Commit: commit, Flags: CatchupRound}
	}
	for _, c := range []struct {
		name           string
		from           LogPoint
		feed           []LogPosition
		given, pending []LogPoint
		committed      LogPoint
		err            error
	}{
		{name: "nothing is committed before somebody says so", feed: []LogPosition{position(1, 1, 0, 0), position(1, 2, 1, 0)},
			pending: []LogPoint{at(1, 1), at(1, 2)}},
		{name: "a later round commits", feed: []LogPosition{position(1, 1, 0, 0), position(1, 2, 1, 0), position(1, 3, 1, 2)},
			given: []LogPoint{at(1, 1), at(1, 2)}, pending: []LogPoint{at(1, 3)}, committed: at(1, 2)},
		{name: "a checkpoint counts as committed", from: at(3, 9), feed: []LogPosition{position(3, 10, 3, 7)},
			pending: []LogPoint{at(3, 10)}, committed: at(3, 9)},
		{name: "the last leader's rounds stay", from: at(3, 9),
			feed:  []LogPosition{position(3, 10, 3, 9), position(3, 11, 3, 9), position(4, 10, 3, 9), position(4, 11, 4, 10)},
			given: []LogPoint{at(4, 10)}, pending: []LogPoint{at(4, 11)}, committed: at(4, 10)},
		{name: "a leader of a higher epoch may bring rounds of a lower one", from: at(3, 9),
			feed:    []LogPosition{position(5, 10, 3, 9), position(4, 10, 3, 9), position(6, 11, 4, 9)},
			pending: []LogPoint{at(4, 10), at(6, 11)}, committed: at(3, 9)},
		{name: "what was replaced is not committed by its index", from: at(3, 9),
			feed:  []LogPosition{position(3, 10, 3, 9), position(3, 11, 3, 9), position(4, 11, 3, 9), position(4, 12, 4, 11)},
			given: []LogPoint{at(3, 10), at(4, 11)}, pending: []LogPoint{at(4, 12)}, committed: at(4, 11)},
		{name: "a catch-up gives up what isn't committed", from: at(3, 9),
			feed:  []LogPosition{position(3, 10, 3, 9), position(3, 11, 3, 9), catchup(LogPoint{}, 10)},
			given: []LogPoint{at(3, 10), {}}, committed: at(3, 10)},
		{name: "the last round of a catch-up says where the log goes on", from: at(3, 9),
			feed:  []LogPosition{position(3, 10, 3, 9), catchup(LogPoint{}, 9), catchup(at(7, 50), 9), position(8, 51, 7, 50)},
			given: []LogPoint{{}, at(7, 50)}, pending: []LogPoint{at(8, 51)}, committed: at(7, 50)},
		{name: "a catch-up may go back, and the rounds between come again", from: at(3, 9),
			feed:  []LogPosition{catchup(at(3, 4), 9), position(3, 5, 3, 4), position(3, 6, 3, 5)},
			given: []LogPoint{at(3, 4), at(3, 5)}, pending: []LogPoint{at(3, 6)}, committed: at(3, 5)},
		{name: "another catch-up behind one that went back", from: at(3, 9),
			feed:  []LogPosition{catchup(at(3, 4), 9), catchup(LogPoint{}, 4), catchup(at(3, 9), 4)},
			given: []LogPoint{at(3, 4), {}, at(3, 9)}, committed: at(3, 9)},
		{name: "a gap", from: at(3, 9), feed: []LogPosition{position(3, 11, 3, 9)}, committed: at(3, 9), err: errLogGap},
		{name: "a gap behind what is pending", feed: []LogPosition{position(1, 1, 0, 0), position(1, 3, 1, 0)},
			pending: []LogPoint{at(1, 1)}, err: errLogGap},
		{name: "the place of a committed round", from: at(3, 9), feed: []LogPosition{position(4, 9, 3, 8)}, committed: at(3, 9),
			err: errOverwritesCommitted},
		{name: "behind another epoch than it says", from: at(3, 9), feed: []LogPosition{position(4, 10, 2, 8)}, committed: at(3, 9),
			err: errPredecessorEpoch},
		{name: "behind another pending one than it says", feed: []LogPosition{position(1, 1, 0, 0), position(1, 2, 1, 0),
			position(2, 2, 1, 0), position(3, 3, 1, 0)}, pending: []LogPoint{at(1, 1), at(2, 2)}, err: errPredecessorEpoch},
		{name: "a catch-up that calls committed what isn't there", from: at(3, 9), feed: []LogPosition{catchup(LogPoint{}, 10)},
			committed: at(3, 9), err: errLogGap},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := newGateRun(c.from)
			defer g.dropPendingFrom(0)
			var err error
			for i, p := range c.feed {
				if err = g.feed(pool, RoundNumber(i+1), p); err != nil && i+1 < len(c.feed) {
					t.Fatalf("round %d: %v", i, err)
				}
			}
			if !errors.Is(err, c.err) || (c.err != nil && !errors.Is(err, ErrCorrupt)) {
				t.Errorf("error is %v, want %v", err, c.err)
			}
			last := c.committed
			if n := len(c.pending); n > 0 {
				last = c.pending[n-1]
			}
			if !slices.Equal(g.given, c.given) || !slices.Equal(g.points(), c.pending) || g.applied != c.committed || g.last != last ||
				g.highestCommitIndex != c.committed.Index {
				t.Errorf("given %v, pending %v, committed %v (%d), last %v; want %v, %v, %v", g.given, g.points(), g.applied, g.highestCommitIndex,
					g.last, c.given, c.pending, c.committed)
			}
		})
	}
}

// TestGate_AgreesWithANaiveOne feeds random histories of leaders that replace one another, with catch-ups, to the gate
// and to a model.
func TestGate_AgreesWithANaiveOne(t *testing.T) {
	pool := waltest.Pool(t)
	for seed := range waltest.Seeds(t, 300) {
		rng := rand.New(rand.NewPCG(seed, 23))
		g := newGateRun(LogPoint{})
		var written []logRound
		epoch, commit := Epoch(1), LogIndex(0)
		for n := range RoundNumber(80) {
			l := replayLog(written)
			commit = max(commit, l.commit)
			p := LogPosition{Commit: commit}
			if x := rng.IntN(20); x == 0 {
				p.Flags = CatchupRound
				if rng.IntN(2) == 0 {
					p.Point = LogPoint{Epoch: epoch, Index: commit + LogIndex(1+rng.IntN(20))}
					commit = p.Point.Index
				}
			} else {
				index := l.last().Index + 1
				if x < 4 { // another leader, that has a part of what isn't committed
					epoch += Epoch(1 + rng.IntN(2))
					index = commit + 1 + LogIndex(rng.Uint64N(uint64(index-commit)))
				}
				p.Point = LogPoint{Epoch: epoch, Index: index}
				p.Prev = l.point(int(index - 1 - l.base.Index)).Epoch
				p.Commit = commit - LogIndex(rng.Uint64N(uint64(min(commit, 2)+1)))
			}
			if err := g.feed(pool, n+1, p); err != nil {
				t.Fatalf("seed %d, round %d: %+v: %v", seed, n, p, err)
			}
			written = append(written, logRound{pos: p})
			l = replayLog(written)
			var given, pending []LogPoint
			for _, r := range l.given {
				given = append(given, r.pos.Point)
			}
			for i, r := range l.log {
				if i < l.committed() {
					given = append(given, r.pos.Point)
				} else {
					pending = append(pending, r.pos.Point)
				}
			}
			if !slices.Equal(g.given, given) || !slices.Equal(g.points(), pending) || g.last != l.last() || g.applied != l.point(l.committed()) {
				t.Fatalf("seed %d, round %d: gate gave %v, holds %v, committed %v, last %v\nmodel gave %v, holds %v, committed %v, last %v", seed, n,
					g.given, g.points(), g.applied, g.last, given, pending, l.point(l.committed()), l.last())
			}
			if p.Flags == 0 && rng.IntN(3) == 0 { // the leader hears of followers
				commit = max(commit, p.Point.Index-LogIndex(rng.Uint64N(min(3, uint64(p.Point.Index)))))
			}
		}
		g.dropPendingFrom(0)
	}
}

// TestOpen_KeepsNodesOfAClusterAndOthersApart opens each journal as what it isn't.
func TestOpen_KeepsNodesOfAClusterAndOthersApart(t *testing.T) {
	pool := waltest.Pool(t)
	single := smallStore(pool)
	n := openNode(t, simdisk.New(simdisk.Options{}), single)
	n.publish(100, p0)
	d := n.d.Clone()
	n.close()
	clustered := single
	clustered.Replicated = true
	if _, err := tryNode(t, d, clustered); !errors.Is(err, journal.ErrNoPosition) || !errors.Is(err, ErrCorrupt) {
		t.Errorf("a node on its own opened as one of a cluster: %v", err)
	}
	f, err := openFollower(t, simdisk.New(simdisk.Options{}), clustered, pool)
	if err != nil {
		t.Fatal(err)
	}
	f.write(position(1, 1, 0, 0), 100, false, p0)
	d = f.d.Clone()
	f.commitTo(1)
	f.close()
	if _, err := tryNode(t, d, single); !errors.Is(err, journal.ErrPosition) || !strings.Contains(err.Error(), "cluster") {
		t.Errorf("a node of a cluster opened as one on its own: %v", err)
	}
}

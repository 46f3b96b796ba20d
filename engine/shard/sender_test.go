package shard

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// senderRig connects a roundSender to a follower's log, through a link that delivers only when the test says so.
type senderRig struct {
	port.Peers
	t        *testing.T
	now      time.Duration
	sender   *roundSender
	follower *replica.Log

	queue          []peerwire.Append
	queueLimit     int
	sentRoundCount int
	behindCount    int
}

var rigJoin = replica.PeerJoined{Epoch: 1, Peer: 2, Instance: 7, Voter: true}

// newSenderRig returns a leader that has sealed rigRoundCount rounds and sent none.
func newSenderRig(t *testing.T) *senderRig {
	g := &senderRig{t: t, now: time.Hour, queueLimit: math.MaxInt}
	s, nodes := bareShard(&g.now), []replica.NodeID{1, 2, 3}
	log, err := replica.NewLog(1, nodes, replica.Point{}, nil)
	g.check(err)
	g.follower, err = replica.NewLog(2, nodes, replica.Point{}, nil)
	g.check(errors.Join(err, log.Lead(1), g.follower.Follow(1)))
	r := &replication{shard: s, peers: g, log: log, logger: s.log, history: newHistory(s, math.MaxInt32)}
	t.Cleanup(r.history.release)
	g.sender = &roundSender{
		repl: r, peer: 2, flushLatency: new(flushLatencyEstimator), ackTimer: ackTimer{ackLatencies: new(stat.Histogram)},
	}
	g.sender.join(rigJoin, g.follower.End())
	for _, round := range sealedRounds(t, rigRoundCount) {
		stamp, err := log.Seal()
		g.check(err)
		r.history.add(stamp.Point.Index, historyRound{round: round})
	}
	return g
}

const rigRoundCount = 10

// sealedRounds returns the first n rounds of epoch 1.
func sealedRounds(t *testing.T, n int) (rounds []*wal.Round) {
	disk := simdisk.New(simdisk.Options{})
	pool, logger := ring.NewPool(64<<20), slog.New(slog.DiscardHandler)
	journal, _, _, err := wal.Open(wal.OpenOptions{
		Journal:    wal.JournalOptions{FileBytes: 128 << 10, MaxRoundBytes: 16 << 10, Pool: pool, Logger: logger},
		Store:      wal.StoreOptions{Dir: "/data", Pool: pool, Logger: logger, Wall: func() uint64 { return 1 }},
		Replicated: true,
	}, disk, nil)
	if err != nil {
		t.Fatal(err)
	}
	journal.OnFlushed(func(r *wal.Round, _ error) { rounds = append(rounds, r) })
	for i := range n {
		if err := journal.Stamp(wal.LogPoint{Epoch: 1, Index: wal.LogIndex(i + 1)}, wal.Epoch(min(i, 1)), 0, 0); err != nil {
			t.Fatal(err)
		}
		journal.Seal()
		disk.Poll()
	}
	return rounds
}

func (g *senderRig) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *senderRig) Append(_ replica.NodeID, a *peerwire.Append, _ []byte, owner peerwire.Releaser) bool {
	if len(g.queue) >= g.queueLimit {
		return false
	}
	g.queue = append(g.queue, *a)
	if owner != nil {
		g.sentRoundCount++
		owner.Release()
	}
	return true
}

func (g *senderRig) Bulk(replica.NodeID, peerwire.BulkFrame, []byte, peerwire.Releaser) bool {
	g.behindCount++
	return true
}

func (g *senderRig) turn() {
	g.sender.sendRounds()
	g.sender.probeIfSilent(g.now)
}

// wait lets n timeouts pass.
func (g *senderRig) wait(n int) {
	g.turn()
	for range n {
		g.now += probeInterval
		g.turn()
	}
}

// deliver passes up to n frames to the follower, and its responses to the sender.
func (g *senderRig) deliver(n int) {
	for ; n > 0 && len(g.queue) > 0; n-- {
		a := g.queue[0]
		g.queue = g.queue[1:]
		switch v := g.follower.Append(a.Epoch, a.Prev, a.Point, a.Commit); {
		case v.Reject:
			g.sender.onRejected(&peerwire.Reject{
				Verdict: v.Kind, Epoch: a.Epoch, End: g.follower.End(), Instance: rigJoin.Instance,
			})
		case v.Kind == replica.Accept:
			g.follower.Flushed(v.Ticket)
			g.sender.onAck(&peerwire.Flushed{Epoch: a.Epoch, Index: a.Point.Index, Instance: rigJoin.Instance}, g.now)
		}
		g.turn()
	}
}

func TestRoundSender_ResendsOnlyWhatWasLost(t *testing.T) {
	for _, c := range []struct {
		name       string
		fault      func(*senderRig)
		wantResent int
	}{
		{"a pause", func(g *senderRig) { g.wait(5) }, 0},
		{"a full queue", func(g *senderRig) { g.queueLimit = 2 }, 0},
		{"a second join", func(g *senderRig) {
			g.wait(1)
			g.sender.repl.log.Left(2)
			g.sender.join(rigJoin, g.follower.End())
		}, 0},
		{"a second join after a loss", func(g *senderRig) {
			g.turn()
			g.queue = nil
			g.sender.join(rigJoin, g.follower.End())
		}, rigRoundCount},
		{"the last rounds dropped", func(g *senderRig) {
			g.turn()
			g.queue = g.queue[:rigRoundCount-3]
		}, 3},
		{"a gap that many probes find", func(g *senderRig) {
			g.wait(5)
			g.queue = g.queue[1:]
		}, rigRoundCount},
		{"probes and resent rounds dropped", func(g *senderRig) {
			g.wait(5)
			g.queue = nil
			g.wait(1)
			g.deliver(1)
			g.queue = nil
		}, 2 * rigRoundCount},
		{"a lost connection", func(g *senderRig) {
			g.turn()
			g.deliver(4)
			g.queue = nil
			g.sender.resendUnacked()
		}, rigRoundCount - 4},
	} {
		for _, framesPerTimeout := range []int{1, 100} {
			t.Run(fmt.Sprintf("%s, %d frames a second", c.name, framesPerTimeout), func(t *testing.T) {
				g := newSenderRig(t)
				c.fault(g)
				for range 2 + 100/framesPerTimeout {
					g.wait(1)
					g.deliver(framesPerTimeout)
				}
				has, resent := g.follower.FlushedIndex(), g.sentRoundCount-rigRoundCount
				if has != rigRoundCount || resent != c.wantResent || g.behindCount > 0 {
					t.Errorf("the follower has %d rounds, after %d resent ones and %d offers of a catch-up; want %d resent",
						has, resent, g.behindCount, c.wantResent)
				}
			})
		}
	}
}

func TestRoundSender_OffersACatchupOnceTheHistoryHasMovedOn(t *testing.T) {
	for _, queueLimit := range []int{2, rigRoundCount} {
		g := newSenderRig(t)
		g.queueLimit = queueLimit
		h := &g.sender.repl.history
		h.pin(1)
		h.maxBytes = h.memoryBytes / 2
		h.evictExcess()
		g.wait(2)
		if g.behindCount > 0 {
			t.Error("a catch-up was offered although the rounds are pinned")
		}
		h.dropPin()
		g.wait(2)
		if h.memoryBytes > h.maxBytes || g.behindCount == 0 || g.sentRoundCount != queueLimit {
			t.Errorf("queue of %d: %d bytes of history, %d offers, %d rounds sent", queueLimit, h.memoryBytes,
				g.behindCount, g.sentRoundCount)
		}
	}
}

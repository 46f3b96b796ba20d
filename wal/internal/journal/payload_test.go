package journal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
)

// placingPair is a leader and a follower that both have run files, and pools that poison what is released.
type placingPair struct {
	t                *testing.T
	leader, follower *placingWriter
	lastIndex        format.LogIndex
	// link holds the rounds on their way to the follower. As in a socket's queue, they are only references.
	link []linkedRound
}

type linkedRound struct {
	round  *Round
	pieces [][]byte
}

func newPlacingPair(t *testing.T, seed uint64) *placingPair {
	p := &placingPair{t: t, leader: newPlacingLog(t, seed, true), follower: newPlacingLog(t, seed+1, true)}
	for range 100 {
		p.leader.mustAppend(64<<10, p0, p1)
		p.send()
		p.receive(0)
		if len(p.leader.j.splitter.placer.arenas) == 2 && len(p.follower.j.splitter.placer.arenas) == 2 {
			return p
		}
	}
	t.Fatal("the partitions did not get run files on both nodes")
	return nil
}

// send seals the leader's round and puts it on the link.
func (p *placingPair) send() *Round {
	at := position(2, p.lastIndex+1, 2, p.lastIndex)
	if p.lastIndex == 0 {
		at.Prev = 0
	}
	if err := p.leader.j.Stamp(at.Point, at.Prev, at.Commit, at.Flags); err != nil {
		p.t.Fatal(err)
	}
	p.lastIndex++
	r := p.leader.seal()
	r.Retain()
	p.link = append(p.link, linkedRound{r, r.AppendPieces(nil)})
	p.leader.step()
	return r
}

// receive has the follower store the oldest rounds until only keep are on the link.
func (p *placingPair) receive(keep int) {
	for ; len(p.link) > keep; p.link = p.link[1:] {
		sent := p.link[0]
		payload := slices.Concat(sent.pieces...)
		if len(payload) != sent.round.PayloadLen() {
			p.t.Fatalf("the pieces have %d of %d bytes", len(payload), sent.round.PayloadLen())
		}
		sent.round.Release()
		if err := p.follower.j.AppendPayload(payload); err != nil {
			p.t.Fatal(err)
		}
		if !bytes.Equal(p.follower.seal().Payload(), payload) {
			p.t.Fatal("the follower's round has another payload than it received")
		}
		clear(payload) // it was only borrowed
		p.follower.step()
	}
}

// verify checks both nodes against what the leader appended.
func (p *placingPair) verify() {
	p.t.Helper()
	p.receive(0)
	p.follower.sealed = p.leader.sealed
	p.leader.verify()
	p.follower.verify()
}

func TestPayload_BothNodesWriteWithoutASecondCopy(t *testing.T) {
	p := newPlacingPair(t, 0)
	leaderWrites, followerWrites := p.leader.placedWrites, p.follower.placedWrites
	p.leader.mustAppend(100, le)
	p.leader.mustAppend(50<<10, p0, p1, p0)
	r := p.send()
	pieces := p.link[0].pieces
	if !r.Scattered() || len(pieces) != 7 || &pieces[1][0] != &r.Data(&r.Entries[1])[0] {
		t.Errorf("the payload has %d pieces, want the memory of 3 entries and 4 pieces of the buffer", len(pieces))
	}
	p.receive(0)
	if p.leader.placedWrites != leaderWrites+2 || p.follower.placedWrites != followerWrites+2 {
		t.Errorf("of 2 runs, the leader wrote %d without a copy, and the follower %d",
			p.leader.placedWrites-leaderWrites, p.follower.placedWrites-followerWrites)
	}
	p.verify()
}

func TestPayload_ADamagedOrDiscardedRoundLeavesNothingPlaced(t *testing.T) {
	p := newPlacingPair(t, 0)
	p.leader.mustAppend(300, p0, le, p1, p0)
	p.leader.mustAppend(8<<10, p1)
	payload, follower := p.send().Payload(), p.follower.j

	for n := range payload {
		if err := follower.AppendPayload(payload[:n]); !errors.Is(err, ErrPayload) {
			t.Fatalf("a payload cut to %d bytes: %v", n, err)
		}
	}
	start := 0
	for _, e := range p.link[0].round.Entries {
		start += entryHeaderLen
		for i := start; i < start+int(e.Len); i++ {
			payload[i] ^= 1
			if err := follower.AppendPayload(payload); !errors.Is(err, ErrPayload) {
				t.Fatalf("a flipped bit in byte %d: %v", i, err)
			}
			payload[i] ^= 1
		}
		start += int(e.Len)
	}
	if err := follower.AppendPayload(payload); err != nil || follower.gatheringRound.placedBytes == 0 {
		t.Fatalf("the intact payload was not placed: %v", err)
	}
	follower.Discard()
	p.verify()
}

func TestPayload_AFollowerWithoutMemoryForArenasStoresTheRound(t *testing.T) {
	p := newPlacingPair(t, 0)
	for p.follower.j.splitter.placer.arenaOf(p0).usedBytes < arenaBytes*3/4 {
		p.leader.mustAppend(64<<10, p0)
		p.send()
		p.receive(0)
	}
	p.leader.mustAppend(64<<10, p1, le)
	p.leader.mustAppend(700<<10, p0)
	p.send()
	p.follower.j.newArena() // so that only the run needs more memory
	writes, undo := p.follower.placedWrites, p.follower.exhaustPool()
	p.receive(0)
	undo()
	if p.follower.placedWrites != writes {
		t.Error("the round was placed without memory")
	}
	p.verify()
}

// The link lags by more rounds than the leader keeps, so it holds the only references.
func TestPayload_RandomTrafficOverASlowLinkKeepsEveryRecord(t *testing.T) {
	for seed := range waltest.Seeds(t, 6) {
		p, rng := newPlacingPair(t, seed+1), rand.New(rand.NewPCG(seed, 0))
		for range 120 {
			for range 1 + rng.IntN(8) {
				p.leader.mustAppend(1+rng.IntN(100<<10), testStreams[rng.IntN(2)])
				if rng.IntN(4) == 0 {
					p.leader.mustAppend(1+rng.IntN(200), testStreams[rng.IntN(len(testStreams))])
				}
			}
			if rng.IntN(40) == 0 { // the nodes end their windows independently
				[]*placingWriter{p.leader, p.follower}[rng.IntN(2)].now += WindowAge
			}
			p.send()
			p.receive(20)
		}
		p.verify()
		if p.leader.placedWrites == 0 || p.follower.placedWrites == 0 {
			t.Errorf("seed %d: a node wrote nothing from placed memory", seed)
		}
	}
}

func TestPayload_RoundsAreChargedForTheMemoryThatTheyHold(t *testing.T) {
	w := newPlacingWriter(t, 0)
	w.becomeBusy()
	w.release(0)
	before, charged := w.opts.Pool.InUse(), int64(0)
	for range 8 { // two fit in an arena, and leave a third of it unused
		w.mustAppend(700<<10, p0)
		charged += int64(w.seal().MemoryBytes())
	}
	if held := w.opts.Pool.InUse() - before; charged < held-arenaBytes/2 || charged > held+arenaBytes {
		t.Errorf("the rounds hold %d bytes, and are charged %d", held, charged)
	}
	w.verify()
}

package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Space is how much room a node's disk has for messages. The zero value is that of a node that doesn't tell: it counts as having
// room, but nobody knows how much.
type Space struct {
	// Full says that the disk is above its high watermark: less is free than messages have to leave.
	Full bool
	// Room is how many bytes it takes until then.
	Room uint64
}

// SetSpace says how much room this node's disk has. The followers' answers to heartbeats tell the leader.
func (n *Node) SetSpace(now time.Duration, s Space) {
	n.begin(now)
	if s.Full && !n.space.Full {
		n.fullSince = n.now
	}
	if !s.Full && s.Room >= n.cfg.MinRoom {
		// The disk has recovered, so filling it again is a new incident. Leadership still cannot circulate among
		// nearly full disks: each turn uses up MinRoom.
		n.handedOver = false
	}
	n.space = s
	n.update()
}

// heardSpace takes from a follower how much room it has.
func (n *Node) heardSpace(p *peerState, s Space) {
	if s.Full != p.space.Full {
		what := EventDiskRoom
		if s.Full {
			what = EventDiskFull
		}
		n.event(what, p.id, 0)
	}
	p.space = s
}

// follows reports whether a follower is connected and flushes what it is sent, so that new rounds can count on it.
func (p *peerState) follows(now time.Duration, cfg *Config) bool {
	if !p.bound || now-p.heard > cfg.Lease {
		return false
	}
	for k := range p.logs {
		if l := &p.logs[k]; l.behind && now-l.markAt > cfg.QuorumTimeout {
			return false
		}
	}
	return true
}

// full reports whether a follower's disk is full, or will be once it has flushed what it was sent.
func (p *peerState) full() bool {
	return p.space.Full || p.space.Room > 0 && p.owed() > p.space.Room
}

// updateRoom finds out whether a majority has room for what is published. Where a disk is full, a follower that is away or behind
// is none of it: what is published meanwhile would have to fit that disk.
func (n *Node) updateRoom() {
	if !n.lead.serving {
		return // the others may have yet to say that they are there
	}
	l, with := &n.lead, 1 // the host refuses by itself what this node's own disk has no room for
	full := l.scratch[:0]
	for i := range n.peers {
		switch p := &n.peers[i]; {
		case p.full():
			full = append(full, p.id)
		case p.follows(n.now, &n.cfg):
			with++
		}
	}
	l.scratch = full
	room := len(full) == 0 || with >= majority(len(n.cfg.Nodes))
	if l.roomKnown && room == l.room && slices.Equal(full, l.full) {
		return
	}
	l.roomKnown, l.room, l.full = true, room, slices.Clone(full)
	n.emit(SetRoom{Room: room, Full: l.full})
}

// makeWay has a leader whose disk is full hand over to the node with the most room, where all others have enough. That follower
// alone is told to stand: the third node helps it only once its lease has run out, but this one does at once, and the two are a
// majority. Should it fail, anybody is elected a lease later. Whoever leads then has MinRoom to use up before it is full itself, and
// this node has none, so that leadership doesn't go round among disks that are nearly full.
func (n *Node) makeWay() {
	if !n.space.Full || !n.lead.serving || n.now-n.fullSince < fullFor || n.handedOver && n.now-n.handedAt < handOverEvery {
		return
	}
	var to *peerState
	for i := range n.peers {
		p := &n.peers[i]
		if p.standing != Voter || !p.follows(n.now, &n.cfg) || p.space.Full || p.space.Room < n.cfg.MinRoom {
			return
		}
		if p.unfit == 0 && (to == nil || p.space.Room > to.space.Room) {
			to = p
		}
	}
	if to != nil {
		n.handedOver, n.handedAt = true, n.now
		n.handOver(to, EventHandsOver, protocol.CodeStorageHighWatermark)
	}
}

// Relieve has a leader whose files are damaged hand over where it is Needed because a node lacks something: that one can't be completed
// from damaged files, and this leader would be needed for ever. So it does where a node stays away, once: what is damaged would not be served
// until then, unless the next leader turns out damaged as well: that one stays. The third node has to be there, and to have everything. This
// one is Needed on as a follower until the other one is complete. If the next leader is damaged as well, and the third one there, it comes
// back to this one, and goes to and fro ever more rarely.
//
// It reports whether that is so, or will be soon: whether it is worth waiting for another leader.
func (n *Node) Relieve(now time.Duration) (soon bool) {
	n.begin(now)
	var to *peerState
	lacking, pending := false, false // there is a node that lacks something; that may turn out
	for i := range n.peers {
		switch p := &n.peers[i]; {
		case n.whole(p) && !p.space.Full && p.unfit == 0:
			to = p
		case p.standing == Voter && p.follows(n.now, &n.cfg): // it may have to be heard first
			pending = true
		case p.bound && n.now-p.heard <= n.cfg.Lease:
			lacking = true
		case n.relieving && n.relievedAt > p.heard: // the other one gave way for its own files, since this one went away
		case n.now-max(p.missedSince(), n.lead.since) > awayFor:
			lacking = true
		default:
			pending = true
		}
	}
	soon = n.role == leader && to != nil && (lacking || pending) && n.reliefAt-n.now < awayFor
	if soon && n.lead.serving && n.now >= n.reliefAt && lacking {
		n.reliefIn = min(max(2*n.reliefIn, 5*n.cfg.Lease), 10*handOverEvery)
		n.reliefAt = n.now + n.reliefIn
		n.handOver(to, EventGivesWay, 0)
	}
	n.update()
	return soon
}

// Outpaced makes a leader whose disk is much slower than the others' hand over to the fastest of them, if both have
// caught up, because deliveries wait for the leader's own writes. The load of leading may be what makes a disk slow, so
// a node keeps the leadership for a minute after a resignation. A planned transfer does not count: it cannot recur by
// itself.
func (n *Node) Outpaced(now time.Duration, fastest NodeID) {
	n.begin(now)
	if p := n.peer(fastest); p != nil && n.role == leader && n.lead.serving && n.complete(nil) && !p.space.Full &&
		p.unfit == 0 && p.space.Room >= n.cfg.MinRoom && !(n.passedOn && n.now-n.passedAt < handOverEvery) {
		n.handOver(p, EventOutpaced, 0)
	}
	n.update()
}

// missedSince returns since when a follower that isn't there has been missed.
func (p *peerState) missedSince() time.Duration {
	if p.bound {
		return p.heard
	}
	return p.unboundAt
}

// handOver has a leader step down in favour of another node.
func (n *Node) handOver(to *peerState, what EventKind, why protocol.ErrorCode) {
	n.passedOn, n.passedAt = what != EventTransfer, n.now
	n.event(what, to.id, why)
	n.stepDown(what == EventTransfer)
	resign := Message{Kind: KindResign, Epoch: n.state.Promised, Nominated: what == EventTransfer}
	if what == EventGivesWay {
		resign.Reason = NoVote
	}
	n.send(to.id, resign)
	n.electAt = max(n.electAt, n.now+2*n.cfg.Lease)
}

const (
	// fullFor is how long a leader's disk is full before it hands over: a burst may be on its way from the journal to the segments.
	fullFor = 2 * time.Second
	// awayFor is how long a node hasn't been heard of when it counts as away: longer than a restart takes.
	awayFor = 15 * time.Second
	// handOverEvery is how often a leader hands over at most while its disk stays full or slow.
	handOverEvery = time.Minute
)

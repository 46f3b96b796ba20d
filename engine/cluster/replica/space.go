package replica

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Space is a disk's free space for messages. The zero value is from a node that does not report it, and counts as an
// unknown amount of free space.
type Space struct {
	// Full means that the disk is so nearly full that publishes are refused.
	Full bool
	// Room is how many more bytes fit before the disk counts as full.
	Room uint64
}

// fullAfter reports whether the disk is full, or will be after the given number of bytes.
func (s Space) fullAfter(bytes uint64) bool { return s.Full || (s.Room > 0 && bytes > s.Room) }

// SetSpace tells the node how much free space its disk has. A follower passes it on in its responses to heartbeats.
func (n *Node) SetSpace(now time.Duration, s Space) {
	n.advanceClock(now)
	if s.Full && !n.diskSpace.Full {
		n.diskFullSince = n.now
	}
	if !s.Full && s.Room >= n.cfg.MinRoom {
		// The disk has recovered, so the next time that it fills, this node may hand over without waiting for
		// minHandoverInterval. Leadership still cannot circulate quickly among nearly full disks, because each leader
		// must first fill MinRoom bytes.
		n.handedOverForFullDisk = false
	}
	n.diskSpace = s
	n.maybeHandOverAndEmitState()
}

// recordDiskSpace stores a follower's free space, and emits an event when its disk becomes or stops being full.
func (p *peerState) recordDiskSpace(n *Node, s Space, devices []DeviceSpace) {
	if s.Full != p.diskSpace.Full {
		what := EventDiskRoom
		if s.Full {
			what = EventDiskFull
		}
		n.emitEvent(what, p.id, 0)
	}
	p.diskSpace, p.devices = s, devices
}

// keepsUp reports whether a follower is connected and flushes what it is sent within QuorumTimeout.
func (p *peerState) keepsUp(now time.Duration, cfg *Config) bool {
	return p.responds(now, cfg) && !p.lagsLongerThan(now, cfg.QuorumTimeout)
}

// lagsLongerThan reports whether a round has been waiting for a follower's flush for longer than limit.
func (p *peerState) lagsLongerThan(now, limit time.Duration) bool {
	for k := range p.logProgress {
		if l := &p.logProgress[k]; l.lastRoundUnflushed && now-l.lagSampledAt > limit {
			return true
		}
	}
	return false
}

// diskFullAfterFlush reports whether a follower's disk is full, or will be once it has flushed what it was sent.
func (p *peerState) diskFullAfterFlush() bool {
	return p.diskSpace.fullAfter(p.unflushedBytes())
}

// updateQuorumSpace emits SetRoom when the followers' free space changes what can be published. If one follower is
// full, the other counts only while it keeps up, since otherwise new rounds would have to fit on the full disk.
func (n *Node) updateQuorumSpace() {
	if !n.leadership.serving {
		return // the followers may not have joined yet
	}
	l, withSpace := &n.leadership, 1 // the host checks this node's own disk
	full := l.scratchFullDiskNodes[:0]
	for i := range n.peers {
		switch p := &n.peers[i]; {
		case p.diskFullAfterFlush():
			full = append(full, p.id)
		case p.keepsUp(n.now, &n.cfg):
			withSpace++
		}
	}
	l.scratchFullDiskNodes = full
	room := len(full) == 0 || withSpace >= majorityOf(len(n.cfg.Nodes))
	var logs []LogRoom
	if !room {
		logs = roomByLog(n.peers, n.now, &n.cfg)
	}
	if l.quorumSpaceReported && room == l.quorumHasSpace && slices.Equal(full, l.reportedFullDiskNodes) &&
		slices.EqualFunc(logs, l.reportedLogRooms, LogRoom.equal) {
		return
	}
	l.quorumSpaceReported, l.quorumHasSpace, l.reportedFullDiskNodes = true, room, slices.Clone(full)
	l.reportedLogRooms = logs
	n.emit(SetRoom{Room: room, Full: l.reportedFullDiskNodes, Logs: logs})
}

// handOverIfFull makes a leader with a full disk hand over to the fit follower with the most free space, provided that
// both followers keep up and have MinRoom. The new leader must use up that much before it is full in turn, so
// leadership does not circulate among nearly full disks.
func (n *Node) handOverIfFull() {
	if !n.diskSpace.Full || !n.leadership.serving || n.now-n.diskFullSince < fullDiskHandoverDelay ||
		!n.mayHandOverForFullDisk() {
		return
	}
	var to *peerState
	for i := range n.peers {
		p := &n.peers[i]
		if p.standing != Voter || !p.keepsUp(n.now, &n.cfg) || p.diskSpace.Full || p.diskSpace.Room < n.cfg.MinRoom {
			return
		}
		if p.unfitReasons == 0 && (to == nil || p.diskSpace.Room > to.diskSpace.Room) {
			to = p
		}
	}
	if to != nil {
		n.handedOverForFullDisk, n.fullDiskHandoverAt = true, n.now
		n.handOver(to, EventHandsOver, protocol.CodeStorageHighWatermark)
		// Followers with an incomplete log campaign late, and only if no voter says that it would campaign instead. If
		// this node won, it would refuse publishes until minHandoverInterval has passed.
		n.nextPreVoteAt += incompleteLogWaitGraceMultiple * n.cfg.grace()
		n.yieldToCandidatesUntil = n.nextPreVoteAt
	}
}

// mayHandOverForFullDisk reports whether enough time has passed since this node last handed over for its full disk.
func (n *Node) mayHandOverForFullDisk() bool {
	return !n.handedOverForFullDisk || n.now-n.fullDiskHandoverAt >= minHandoverInterval
}

// Relieve makes a leader with damaged files hand over to an in-sync follower if the third node needs a catch-up. This
// breaks a deadlock: the third node cannot catch up from damaged files, and the leader does not repair its files while
// the cluster needs its vote (see Needed). After the handover, the repair still waits for that catch-up. If the next
// leader is damaged too, leadership moves back and forth at growing intervals.
//
// Relieve also hands over if the third node stays absent, because this leader could not serve the damaged data until
// that node returns. It does so only once per absence: a leader that took over from a damaged leader during the absence
// keeps the leadership, even if it is damaged too.
//
// It reports whether a handover has happened or may soon, and so whether another leader is worth waiting for.
func (n *Node) Relieve(now time.Duration) (soon bool) {
	n.advanceClock(now)
	var to *peerState
	// lacking means that a follower must catch up or has been absent for long. pending means that it is too early to
	// tell whether a follower is in that situation.
	lacking, pending := false, false
	for i := range n.peers {
		switch p := &n.peers[i]; {
		case p.isInSync(n.now, &n.cfg) && !p.diskSpace.Full && p.unfitReasons&^WrongClock == 0:
			// A wrong clock is better than damaged files.
			to = p
		case p.standing == Voter && p.keepsUp(n.now, &n.cfg): // its progress may not be known yet
			pending = true
		case p.responds(n.now, &n.cfg):
			lacking = true
		case n.replacedDamagedLeader && n.replacedDamagedLeaderAt > p.lastHeardAt:
			// A damaged leader has already handed over once during this follower's absence.
		case n.now-max(p.absentSince(), n.leadership.electedAt) > peerAbsenceTimeout:
			lacking = true
		default:
			pending = true
		}
	}
	soon = n.role == leader && to != nil && (lacking || pending) && n.nextDamageHandoverAt-n.now < peerAbsenceTimeout
	if soon && n.leadership.serving && n.now >= n.nextDamageHandoverAt && lacking {
		n.damageHandoverBackoff = min(max(2*n.damageHandoverBackoff, 5*n.cfg.grace()), 10*minHandoverInterval)
		n.nextDamageHandoverAt = n.now + n.damageHandoverBackoff
		n.handOver(to, EventDamagedFiles, 0)
	}
	n.maybeHandOverAndEmitState()
	return soon
}

// Outpaced tells a leader that its disk is much slower than its followers' disks. Such a disk limits the rate of
// publishes, so it hands over to the fastest follower, provided that both followers have caught up.
//
// It does not hand over within a minute of an unplanned resignation, because the load of leading may be what makes each
// leader's disk slow.
func (n *Node) Outpaced(now time.Duration, fastest NodeID) {
	n.advanceClock(now)
	if p := n.peer(fastest); p != nil && n.role == leader && n.leadership.serving && n.peersInSync(nil) &&
		!p.diskSpace.Full &&
		p.unfitReasons == 0 && p.diskSpace.Room >= n.cfg.MinRoom &&
		!(n.sawUnplannedResignation && n.now-n.resignationAt < minHandoverInterval) {
		n.handOver(p, EventOutpaced, 0)
	}
	n.maybeHandOverAndEmitState()
}

// absentSince returns when an absent follower was last heard from, or when its session ended.
func (p *peerState) absentSince() time.Duration {
	if p.joinedAsFollower {
		return p.lastHeardAt
	}
	return p.sessionEndedAt
}

// handOver steps down in favor of a follower. If that successor fails, the third node campaigns a grace period
// later.
func (n *Node) handOver(to *peerState, what EventKind, why protocol.ErrorCode) {
	n.sawUnplannedResignation, n.resignationAt = what != EventTransfer, n.now
	n.emitEvent(what, to.id, why)
	n.stepDown(what == EventTransfer)
	resign := Message{Nominated: what == EventTransfer}
	if what == EventDamagedFiles {
		resign.Reason = NoVote
	}
	n.releaseFollowers(to.id, resign)
}

const (
	// fullDiskHandoverDelay is how long a leader's disk must be full before it hands over, because a disk can be full
	// briefly while a burst of messages is copied from the journal to the segments.
	fullDiskHandoverDelay = 2 * time.Second
	// peerAbsenceTimeout is how long a node must be silent to count as away. It is longer than a restart takes.
	peerAbsenceTimeout = 15 * time.Second
	// minHandoverInterval is the least time between a leader's handovers while its disk stays full or slow.
	minHandoverInterval = time.Minute
)

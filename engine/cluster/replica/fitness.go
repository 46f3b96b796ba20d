package replica

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// An unfit node votes and stores rounds as usual, but lets fit nodes campaign first, and as a leader hands over to one.
// Fitness is a preference: the safety of elections does not depend on anything in this file.

// Unfitness is a set of reasons why a node should not lead. The zero value is a fit node. The bits are part of the peer
// protocol, and a node that reports an unknown one counts as unfit.
type Unfitness uint16

const (
	// StalledLoop means that a loop which clients need makes no progress.
	StalledLoop Unfitness = 1 << iota
	// WrongClock means that the node's wall clock is far from those of the other nodes.
	WrongClock
	// StalledDisk means that a leader's write is overdue while its followers' disks keep up; see Node.ObserveWrite.
	StalledDisk
	// LostPort means that the node cannot listen on a port that clients need.
	LostPort
)

// otherSuccessor is no reason, but marks the RESIGN for the follower that is not the chosen successor.
const otherSuccessor Unfitness = 1 << 15

// String lists the reasons for operators.
func (u Unfitness) String() string {
	var reasons []string
	if u&StalledLoop != 0 {
		reasons = append(reasons, "a loop is stalled")
	}
	if u&WrongClock != 0 {
		reasons = append(reasons, "its clock is wrong")
	}
	if u&StalledDisk != 0 {
		reasons = append(reasons, "its disk is stalled")
	}
	if u&LostPort != 0 {
		reasons = append(reasons, "it has lost a port")
	}
	if unknown := u &^ (StalledLoop | WrongClock | StalledDisk | LostPort); unknown != 0 {
		reasons = append(reasons, fmt.Sprintf("reason %#x of a newer version", uint16(unknown)))
	}
	return strings.Join(reasons, " and ")
}

// ErrNomineeUnfit is the error of NomineeReady for a nominee that is unfit to lead. NomineeReady wraps it with the
// reasons. Like the other errors of NomineeReady, its text is meant to follow the words "node N".
var ErrNomineeUnfit = errors.New("is unfit to lead")

const (
	// unfitDelayLeaseMultiple is how long an unfit node that could win an election waits for a fit node to campaign
	// instead, as a multiple of Config.grace.
	unfitDelayLeaseMultiple = 3
	// The pause between two handovers by unfit leaders doubles from minUnfitBackoff to maxUnfitBackoff. It grows
	// because the workload may be what makes each leader unfit, in which case handovers do not help. The pause is reset
	// after unfitBackoffResetAfter without a handover.
	minUnfitBackoff        = 15 * time.Second
	maxUnfitBackoff        = 10 * time.Minute
	unfitBackoffResetAfter = 30 * time.Minute
	// maxDrainTime is how long an unfit leader waits for its host to drain.
	maxDrainTime = 200 * time.Millisecond
)

// fitness is a node's own reasons not to lead, and the timers that go with them.
type fitness struct {
	unfitReasons Unfitness
	// deferCampaignUntil is the time until which this unfit node lets the other nodes campaign first. It is 0 if that
	// wait has not begun.
	deferCampaignUntil time.Duration
	// lastHandoverAt is the last time that an unfit leader handed over, whether that was this node or another. For
	// handoverBackoff after that time, this node does not hand over for being unfit. The backoff is 0 before the first
	// handover.
	lastHandoverAt, handoverBackoff time.Duration
	// failedNominee is the last nominee that did not take over.
	failedNominee NodeID
}

// noteHandover records a handover, and starts the pause before this node may hand over for being unfit.
func (f *fitness) noteHandover(now time.Duration) {
	if now-f.lastHandoverAt >= unfitBackoffResetAfter {
		f.handoverBackoff = 0
	}
	f.lastHandoverAt, f.handoverBackoff = now, min(max(2*f.handoverBackoff, minUnfitBackoff), maxUnfitBackoff)
}

func (f *fitness) handoverDue(now time.Duration) bool {
	return f.unfitReasons != 0 && now >= f.lastHandoverAt+f.handoverBackoff
}

// startOrContinueCampaignDelay reports whether this node must let fit nodes campaign first, although it has won a
// pre-vote. The first call on an unfit node starts that wait. The wait does not start earlier, at the end of the old
// leader's lease, because the fit nodes may have lacked a majority until now.
func (f *fitness) startOrContinueCampaignDelay(now, lease time.Duration) bool {
	if f.unfitReasons == 0 {
		return false
	}
	if f.deferCampaignUntil == 0 {
		f.deferCampaignUntil = now + unfitDelayLeaseMultiple*lease
	}
	return now < f.deferCampaignUntil
}

// SetUnfitness replaces the reasons why this node should not lead. Its responses to heartbeats carry them.
func (n *Node) SetUnfitness(now time.Duration, reasons Unfitness) {
	n.advanceClock(now)
	if reasons == 0 && n.fitness.deferCampaignUntil != 0 {
		n.nextPreVoteAt = min(n.nextPreVoteAt, max(n.now, n.grantedLeaseEnd)+n.cfg.electionDelay(0))
		n.fitness.deferCampaignUntil = 0
	}
	n.fitness.unfitReasons = reasons
	n.maybeHandOverAndEmitState()
}

// handOverIfUnfit makes an unfit leader nominate a successor, and drain and resign once that node has confirmed that
// it can campaign. An operator's nomination takes precedence.
func (f *fitness) handOverIfUnfit(n *Node) {
	nominee := &n.leadership.nominee
	candidates := successorChooser{peers: n.peers, cfg: &n.cfg, now: n.now, followerProgressKnown: n.leadership.openingRoundsApplied,
		leaderUnfitness: f.unfitReasons}
	if nominee.nomineeID == 0 && f.handoverDue(n.now) {
		if to := candidates.choose(f.failedNominee); to != 0 {
			*nominee = chosenSuccessor{nomineeID: to, nominatedAt: n.now, byUnfitLeader: true}
			n.sendHeartbeats()
		}
		return
	}
	if !nominee.byUnfitLeader {
		return
	}
	switch p := n.peer(nominee.nomineeID); {
	case n.Draining():
		// Clients are already moving to the nominee, so the handover continues even if its cause has ended.
		if n.now >= nominee.drainDeadline && !mutant.Is("drain-never-ends") {
			f.resignBecauseUnfit(n)
		}
	case f.unfitReasons == 0 || !candidates.canTakeOver(p):
		*nominee = chosenSuccessor{}
	case p.renewal.since(nominee.nominatedAt) && !nominee.declined:
		f.beginDrain(n)
	case n.now-nominee.nominatedAt > n.cfg.grace():
		f.failedNominee, *nominee = p.id, chosenSuccessor{}
	}
}

// beginDrain commits an unfit leader to its nominee. With a stalled loop it cannot drain, so it resigns at once.
func (f *fitness) beginDrain(n *Node) {
	nominee := &n.leadership.nominee
	nominee.drainDeadline, nominee.leaderUnfitness = n.now+maxDrainTime, f.unfitReasons
	n.emitEvent(EventUnfit, nominee.nomineeID, 0)
	f.noteHandover(n.now)
	if !n.leadership.serving || f.unfitReasons&StalledLoop != 0 || mutant.Is("handover-skips-drain") {
		f.resignBecauseUnfit(n)
		return
	}
	n.emit(Drain{Successor: nominee.nomineeID})
}

// Draining reports whether this node has emitted Drain and still leads.
func (n *Node) Draining() bool { return n.role == leader && n.leadership.nominee.drainDeadline != 0 }

// Drained tells a draining leader that its host has nothing more to commit. It resigns if the successor has flushed
// every round. The host repeats the call while Draining is true.
func (n *Node) Drained(now time.Duration) {
	if flushed, _ := n.NomineeReady(now); flushed && n.Draining() {
		n.fitness.resignBecauseUnfit(n)
	}
	n.maybeHandOverAndEmitState()
}

// resignBecauseUnfit steps down in favor of the nominee.
func (f *fitness) resignBecauseUnfit(n *Node) {
	nominee := n.leadership.nominee
	n.sawUnplannedResignation, n.resignationAt = true, n.now
	n.stepDown(false)
	n.releaseFollowers(nominee.nomineeID, Message{Nominated: true, Unfit: nominee.leaderUnfitness})
}

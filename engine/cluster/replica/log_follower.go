package replica

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// VerdictKind says what to do with a round that came from another node.
type VerdictKind uint8

const (
	// Accept: write the round after the last one.
	Accept VerdictKind = iota + 1
	// Replace: forget the rounds from Verdict.From on, none of which is committed, and write this one.
	Replace
	// Duplicate: the round is there already; write nothing.
	Duplicate
	// Matched: the sender asked only whether the log has a certain round, and it does; write nothing.
	Matched
	// Gap: the preceding round is missing or different. If Verdict.Reject is set, respond REJECT with the log's end.
	Gap
	// Stale: the sender's epoch is over (error code 0x6005).
	Stale
	// NotFollowing: this node doesn't follow that epoch (yet); drop the round.
	NotFollowing
	// Divergent: the sender's round conflicts with one that is committed here (error code 0x6009). Nothing may be
	// written, and the log must be quarantined.
	Divergent
	// Invalid: no leader sends such a round.
	Invalid
)

var verdictNames = [...]string{"", "accept", "replace", "duplicate", "matched", "gap", "stale", "not following", "divergent", "invalid"}

// String returns the kind's name.
func (k VerdictKind) String() string {
	if int(k) < len(verdictNames) {
		return verdictNames[k]
	}
	return fmt.Sprintf("verdict %d", uint8(k))
}

// Verdict tells the host what to do with a round from another node.
type Verdict struct {
	Kind VerdictKind
	// From is the index of the first round to discard. It is set if Kind is Replace.
	From Index
	// Ticket identifies the write. The host passes it to Log.Flushed once the round is durable. It is set if Kind is
	// Accept or Replace.
	Ticket uint64
	// Reject is set if the sender must be told of a Gap or Divergent verdict. In a series of such verdicts, only the
	// first has it set, except that a probe's Gap always does.
	Reject bool
}

// Append decides what to do with a round from the leader of the given epoch. The parameter point identifies the round,
// prev identifies its predecessor, and commit is the leader's commit index. If point is zero, the call is a probe,
// which only checks whether the log has prev. The arguments come from the network, and Append validates them. The host
// writes the round if the verdict says so, and then checks Commit and Ack.
func (l *Log) Append(epoch Epoch, prev, point Point, commit Index) Verdict {
	switch {
	case epoch < l.fencedEpoch && !(mutant.Is("stale-epoch-taken") && epoch == l.epoch):
		// This node has promised a later epoch and has reported where its log ends, so it must accept nothing more from
		// an older leader.
		return Verdict{Kind: Stale}
	case epoch != l.epoch || l.leading || l.needsCatchup || l.suspended:
		// Rounds are accepted only once the node has persisted their leader's epoch, and not while the log may be
		// discarded for a catch-up.
		return Verdict{Kind: NotFollowing}
	}
	if l.diverged {
		return Verdict{Kind: Divergent}
	}
	probe := point == Point{}
	// Log matching relies on gapless indexes and on epochs that never decrease or exceed the leader's.
	if !probe && (point.Index != prev.Index+1 || point.Epoch < prev.Epoch || point.Epoch > epoch || point.Epoch == 0) {
		return Verdict{Kind: Invalid}
	}
	v := l.matchRound(prev, point, probe)
	switch v.Kind {
	case Gap:
		// The rounds in flight after a gap all fail too, so report only the first. A probe always gets a response.
		v.Reject, l.gapReported = !l.gapReported || probe, true
		return v
	case Divergent:
		v.Reject, l.diverged = true, true
		return v
	default:
	}
	l.gapReported = false
	// A match at one round implies a match at all earlier ones.
	l.leaderMatchIndex = max(l.leaderMatchIndex, prev.Index, point.Index)
	l.leaderCommitIndex = max(l.leaderCommitIndex, commit)
	l.advanceCommit()
	return v
}

// Adopt is Append for a round that an elected node has fetched from the peer with the most recent log.
func (l *Log) Adopt(prev, point Point) Verdict {
	// The log must be idle, and the round must predate the epoch that this node is about to lead.
	if (l.epoch != 0 && !mutant.Is("stale-epoch-taken")) || point.Index != prev.Index+1 || point.Epoch < prev.Epoch ||
		point.Epoch >= l.fencedEpoch || point.Epoch == 0 {
		return Verdict{Kind: Invalid}
	}
	v := l.matchRound(prev, point, false)
	v.Reject = v.Kind == Gap
	return v
}

// LearnCommit takes the commit index that is stored in a round, without accepting the round itself. prev identifies
// that round's predecessor. If this log has prev, it agrees up to there with the leader that wrote the round, so the
// index is valid whoever sent it. LearnCommit does nothing and returns false if the log lacks prev, leads or is
// suspended.
func (l *Log) LearnCommit(prev Point, commit Index) bool {
	matches := l.Has(prev) || (prev.Epoch == 0 && prev.Index <= max(l.commitIndex, l.currentLeaderMatchIndex()))
	if !matches || prev.Index > l.epochRanges.lastIndex || l.leading || l.suspended {
		return false
	}
	// The logs are known to agree only up to prev, and a follower commits only what it has flushed.
	l.setCommit(min(commit, prev.Index, l.flushedIndex))
	return true
}

// matchRound implements log matching. It accepts a round only if this log has its predecessor, in which case all
// earlier rounds agree too.
func (l *Log) matchRound(prev, point Point, probe bool) Verdict {
	if prev.Index > l.epochRanges.lastIndex {
		return Verdict{Kind: Gap}
	}
	// prev.Epoch is 0 if the sender has forgotten it. That matches only where this log is known to agree: up to the
	// commit index, or up to what this leader has already matched.
	if e, known := l.epochRanges.epochAt(prev.Index); known && e != prev.Epoch &&
		(prev.Epoch != 0 || prev.Index > max(l.commitIndex, l.currentLeaderMatchIndex())) {
		// A conflict at an uncommitted round is normal, and the leader retries from an earlier one. A conflict at a
		// committed round means that one of the two logs is wrong.
		if prev.Index <= l.commitIndex {
			return Verdict{Kind: Divergent}
		}
		return Verdict{Kind: Gap}
	}
	if probe {
		return Verdict{Kind: Matched}
	}
	if point.Index > l.epochRanges.lastIndex {
		return Verdict{Kind: Accept, Ticket: l.recordWrite(point.Epoch)}
	}
	e, known := l.epochRanges.epochAt(point.Index)
	switch {
	case known && e == point.Epoch, !known, mutant.Is("no-truncation"):
		// The log already has this round. (If its epoch is unknown, it is an old committed round.) Keep the later
		// rounds, which may have been acknowledged already.
		return Verdict{Kind: Duplicate}
	case point.Index <= max(l.commitIndex, l.currentLeaderMatchIndex()):
		// The local round is committed, or was matched with this same leader, whose log only grows.
		return Verdict{Kind: Divergent}
	}
	// The sender's log holds every round committed in earlier epochs, so the conflicting round and those after it are
	// not committed.
	l.truncateFrom(point.Index)
	return Verdict{Kind: Replace, From: point.Index, Ticket: l.recordWrite(point.Epoch)}
}

// currentLeaderMatchIndex returns how far the log is known to equal its current leader's, or 0 if it follows none.
func (l *Log) currentLeaderMatchIndex() Index {
	if l.epoch == 0 || l.leading {
		return 0
	}
	return l.leaderMatchIndex
}

// LeaderCommit takes the leader's commit index from a heartbeat.
func (l *Log) LeaderCommit(epoch Epoch, commit Index) {
	if epoch == l.epoch && !l.leading && epoch != 0 {
		l.leaderCommitIndex = max(l.leaderCommitIndex, commit)
		l.advanceCommit()
	}
}

// LeaderCommitted returns the highest commit index that the current leader has reported.
func (l *Log) LeaderCommitted() Index { return l.leaderCommitIndex }

// Doubt tells the log that this follower may have missed commits, as after a silence or while its disk is full. It
// clears Progress.Complete until the log is next found to have reached the leader's commit index.
func (l *Log) Doubt() { l.reachedLeaderCommit = false }

// Behind reports whether this log needs a catch-up. The parameter base is the round just before the oldest one that the
// leader of epoch has in memory. If the log lacks base, the host must call Node.Behind to start the catch-up.
//
// The log then accepts and acknowledges nothing, even under a later leader. That ends when it is reopened or resumed,
// or when another call finds that it has base. The catch-up may safely discard committed rounds, because they all
// precede base, which a majority holds without this node.
//
// A suspended log counts as lacking base. If the log has base, Ack may have advanced, and the host must tell the
// leader.
func (l *Log) Behind(epoch Epoch, base Point) bool {
	// Only the current leader's base is relevant.
	if epoch != l.epoch || epoch == 0 || l.leading {
		return l.needsCatchup
	}
	// Check the log itself, because the leader's notice that it lags may be outdated. Discarding a log that has reached
	// base since then would drop rounds that the leader has counted.
	l.needsCatchup = !l.Has(base) || l.suspended
	l.reachedLeaderCommit = l.reachedLeaderCommit && !l.needsCatchup
	if mutant.Is("old-notice-believed") {
		return true
	}
	if !l.needsCatchup {
		// base is one of the leader's rounds, so having it is a match like any other.
		l.leaderMatchIndex = max(l.leaderMatchIndex, base.Index)
		l.advanceCommit()
	}
	return l.needsCatchup
}

// Suspend makes a follower's log accept and acknowledge nothing until Resume, whatever the leader has. It is for a log
// that discarded rounds before a restart and has not got them back.
func (l *Log) Suspend() { l.suspended, l.reachedLeaderCommit = true, false }

// Resume undoes Suspend and Behind. After Behind, the host may call it only if it has discarded nothing from the log
// and will discard nothing for that leader.
func (l *Log) Resume() { l.needsCatchup, l.suspended = false, false }

// Ack returns what a follower acknowledges with FLUSHED: up to index, the log equals the leader's and is durable. If
// epoch is 0, nothing may be sent.
func (l *Log) Ack() (epoch Epoch, index Index) {
	// Acknowledge nothing unless the log is following normally. It must not help the leader of an older epoch to
	// commit. Nor may a commit rely on rounds that are about to be discarded, or on rounds that conflict with the
	// leader's.
	if l.epoch == 0 || l.leading || l.needsCatchup || l.suspended || l.diverged {
		return 0, 0
	}
	if l.epoch != l.fencedEpoch {
		invariant.Fail("replica.ack_in_promised_epoch", "epoch", l.epoch, "fenced", l.fencedEpoch)
	}
	if l.flushedIndex > l.epochRanges.lastIndex {
		invariant.Fail("replica.flushed_within_log", "flushed", l.flushedIndex, "last", l.epochRanges.lastIndex)
	}
	if mutant.Is("ack-before-flush") {
		return l.epoch, l.leaderMatchIndex
	}
	// Acknowledge only rounds that match the leader's and are durable, because the leader may commit them on this
	// acknowledgement.
	return l.epoch, min(l.leaderMatchIndex, l.flushedIndex)
}

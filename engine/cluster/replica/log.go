package replica

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Log is the replication state of one log: which rounds this node has, which of them are flushed here and on the peers,
// and how far the log is committed. It belongs to its shard's goroutine. It knows only indexes and epochs, and the host
// keeps the rounds.
//
// A Log is idle after Fence with a new epoch. After Follow, Append accepts the leader's rounds and Ack says what to
// acknowledge. After Lead, Seal numbers this node's rounds and Next says what to send to each follower.
//
// An index is written again when a new leader replaces its round. Each write therefore gets a ticket, a number that
// rises in the order in which the host writes to its disk. Flushed takes a ticket instead of an index.
type Log struct {
	self       NodeID
	quorumSize int

	epochRanges    epochRanges
	flushedIndex   Index // everything up to here is durable on this node
	commitIndex    Index
	committedFloor Point // a committed round that the log must reach; see SetFloor

	fencedEpoch Epoch // requests of lower epochs are refused
	epoch       Epoch // the epoch that is followed or led; 0 if idle
	leading     bool

	lastWriteTicket uint64        // the ticket of the newest write
	ticketRanges    []ticketRange // maps the unflushed tickets to indexes, ascending

	// Following.
	leaderMatchIndex    Index // the log is known to equal the leader's up to here
	leaderCommitIndex   Index
	needsCatchup        bool // it needs a catch-up, and accepts and acknowledges nothing; see Behind
	suspended           bool // the log accepts and acknowledges nothing until Resume; see Suspend
	diverged            bool // a round that must not change conflicts with the leader's
	reachedLeaderCommit bool // see Progress.Complete
	gapReported         bool // a gap was reported, and no round has matched since

	// Leading.
	epochFirstIndex       Index // the first round of epoch
	peers                 []logPeer
	scratchFlushedIndexes []Index // reused by advanceLeaderCommit
}

// ticketRange maps consecutive write tickets to consecutive indexes, starting with firstTicket and firstIndex. It ends
// where the next range begins.
type ticketRange struct {
	firstTicket uint64
	firstIndex  Index
}

// logPeer is what a leader knows of a follower's log.
type logPeer struct {
	node                NodeID
	instance            Instance
	acceptingRounds     bool // its end is known, and rounds are sent to it
	voter               bool // its flushes count toward commits
	flushedIndex        Index
	matchIndex          Index // how far the logs were found to agree, whether or not it has flushed that
	matchEpoch          Epoch // the epoch of the round at matchIndex; 0 if unknown
	nextIndexToSend     Index // the next round to send
	awaitedCatchupIndex Index // it gets no rounds until it acknowledges this index; 0 if none; see Skip
	resendingUpTo       Index // rounds up to here are being resent after a REJECT
	needsMatchProbe     bool  // the follower has not yet been told how far the logs agree
	respondedSinceMatch bool  // it has responded since matchIndex was set
	diverged            bool  // it has committed a round that this log does not have
}

// NewLog returns a node's log after recovery. nodes lists all nodes, including self. The parameter committed is the
// newest round known to be committed. The parameter pending lists the later rounds, ascending without gaps. All these
// rounds must be durable. NewLog keeps neither slice.
func NewLog(self NodeID, nodes []NodeID, committed Point, pending []Point) (*Log, error) {
	l := &Log{self: self, quorumSize: majorityOf(len(nodes)), scratchFlushedIndexes: make([]Index, 0, len(nodes))}
	for _, n := range nodes {
		if n != self {
			l.peers = append(l.peers, logPeer{node: n})
		}
	}
	l.epochRanges.lastIndex = committed.Index
	if committed.Index > 0 {
		l.epochRanges.list = append(l.epochRanges.list, epochRange{firstIndex: committed.Index, epoch: committed.Epoch})
	}
	for _, p := range pending {
		if p.Index != l.epochRanges.lastIndex+1 || p.Epoch < l.epochRanges.lastEpoch() {
			return nil, fmt.Errorf("%w: round %s cannot follow %s", ErrLogState, p, l.Last())
		}
		l.epochRanges.appendRound(p.Epoch)
	}
	l.commitIndex, l.flushedIndex, l.fencedEpoch = committed.Index, l.epochRanges.lastIndex, l.epochRanges.lastEpoch()
	l.ticketRanges = append(l.ticketRanges, ticketRange{firstTicket: 1, firstIndex: l.epochRanges.lastIndex + 1})
	return l, nil
}

// Last returns the newest round, flushed or not.
func (l *Log) Last() Point {
	return Point{Epoch: l.epochRanges.lastEpoch(), Index: l.epochRanges.lastIndex}
}

// Commit returns the highest index that is committed as far as this node knows. On a leader, that index may be ahead of
// FlushedIndex. Only rounds that are also flushed on this node may go to the store.
func (l *Log) Commit() Index { return l.commitIndex }

// FlushedIndex returns the index up to which everything is durable on this node.
func (l *Log) FlushedIndex() Index { return l.flushedIndex }

// Epoch returns the epoch that is followed or led, 0 if the log is idle.
func (l *Log) Epoch() Epoch { return l.epoch }

// Leading reports whether this node leads the log.
func (l *Log) Leading() bool { return l.leading }

// End returns where the log ends on this node's disk.
func (l *Log) End() End {
	e, _ := l.epochRanges.epochAt(l.flushedIndex)
	c, _ := l.epochRanges.epochAt(l.commitIndex)
	end := End{Last: Point{Epoch: e, Index: l.flushedIndex}, Commit: l.commitIndex, Floor: Point{Epoch: c, Index: l.commitIndex}}
	if end.Floor.Less(l.committedFloor) {
		end.Floor = l.committedFloor
	}
	return end
}

// SetFloor raises the log's floor to p. The floor is a round that may be committed, so this node helps elect no leader
// that lacks it, even if this node lacks it too. Every committed round that a catch-up discards must be at or below p.
// The host persists p before it discards anything, and sets it again after a restart.
func (l *Log) SetFloor(p Point) {
	if l.committedFloor.Less(p) {
		l.committedFloor = p
	}
}

// EpochAt returns the epoch of the round at i, or false if i is beyond the end or its epoch has been forgotten.
func (l *Log) EpochAt(i Index) (Epoch, bool) { return l.epochRanges.epochAt(i) }

// Has reports whether the log holds the round p. An old committed round whose epoch the log has forgotten counts as
// held.
func (l *Log) Has(p Point) bool {
	e, known := l.epochRanges.epochAt(p.Index)
	return (known && e == p.Epoch) || (!known && p.Index <= l.commitIndex)
}

// Fence makes the log refuse everything from epochs below the given one, with immediate effect. A leader of a lower
// epoch stops leading, and a follower of one stops accepting and acknowledging rounds. Fencing at the current epoch
// changes nothing.
//
// It returns the log's end. That excludes rounds which are still being written, which is safe because they can no
// longer be acknowledged under a lower epoch.
func (l *Log) Fence(epoch Epoch) End {
	if epoch > l.fencedEpoch {
		l.fencedEpoch = epoch
	}
	// Stop leading or following the older epoch. The log then acknowledges nothing and counts no flushes, so it cannot
	// help that epoch to commit.
	if l.epoch < l.fencedEpoch && !mutant.Is("stale-epoch-taken") {
		l.epoch, l.leading = 0, false
	}
	return l.End()
}

// Follow makes the log accept rounds from the leader of epoch. The node must have persisted that epoch. Following the
// same epoch again changes nothing.
func (l *Log) Follow(epoch Epoch) error {
	// Refuse an epoch that is older than the promised one, because following it would break that promise.
	if epoch < l.fencedEpoch || epoch == 0 || (epoch == l.epoch && l.leading) {
		return fmt.Errorf("%w: follow epoch %d (fenced at %d, leading %t)", ErrLogState, epoch, l.fencedEpoch,
			l.leading)
	}
	if epoch == l.epoch {
		return nil
	}
	l.fencedEpoch, l.epoch, l.leading = epoch, epoch, false
	// Every later leader has the committed rounds. The rest must be matched against this leader's before they count.
	l.leaderMatchIndex, l.leaderCommitIndex, l.gapReported = l.commitIndex, 0, false
	return nil
}

// recordWrite appends a round of epoch e, which the host is about to write, and returns its ticket.
func (l *Log) recordWrite(e Epoch) uint64 {
	if e > l.fencedEpoch {
		invariant.Fail("replica.round_epoch_promised", "epoch", e, "fenced", l.fencedEpoch)
	}
	l.epochRanges.appendRound(e)
	l.lastWriteTicket++
	return l.lastWriteTicket
}

// truncateFrom forgets the rounds at and after from. The next round written gets that index.
func (l *Log) truncateFrom(from Index) {
	if from <= l.commitIndex {
		invariant.Fail("replica.committed_never_truncated", "from", from, "commit", l.commitIndex)
	}
	if l.leading {
		invariant.Fail("replica.leader_never_truncates", "from", from, "epoch", l.epoch)
	}
	l.epochRanges.truncateFrom(from)
	// What is on disk at these indexes is no longer part of the log, so it must not be acknowledged.
	l.flushedIndex = min(l.flushedIndex, from-1)
	// Drop the last ticket range if no write has used it yet.
	if n := len(l.ticketRanges); l.ticketRanges[n-1].firstTicket == l.lastWriteTicket+1 {
		l.ticketRanges = l.ticketRanges[:n-1]
	}
	l.ticketRanges = append(l.ticketRanges, ticketRange{firstTicket: l.lastWriteTicket + 1, firstIndex: from})
}

// Flushed tells the log that the write with this ticket, and all earlier writes, are durable on this node.
func (l *Log) Flushed(ticket uint64) {
	if ticket > l.lastWriteTicket {
		return // this Log never issued that ticket
	}
	at := -1
	for k := range l.ticketRanges {
		if l.ticketRanges[k].firstTicket <= ticket {
			at = k
		}
	}
	// The ticket's range was dropped when a later ticket was reported, so this report adds nothing.
	if at < 0 {
		return
	}
	l.ticketRanges = append(l.ticketRanges[:0], l.ticketRanges[at:]...)
	index := l.ticketRanges[0].firstIndex + Index(ticket-l.ticketRanges[0].firstTicket)
	for _, later := range l.ticketRanges[1:] {
		if mutant.Is("replaced-flush-counts") {
			break
		}
		// The rounds from later.firstIndex on were replaced after this write, and their replacements are not durable
		// yet.
		index = min(index, later.firstIndex-1)
	}
	l.flushedIndex = max(l.flushedIndex, min(index, l.epochRanges.lastIndex))
	l.advanceCommit()
}

// advanceCommit raises the commit index as far as the log's role allows.
func (l *Log) advanceCommit() {
	switch {
	case l.epoch == 0: // an idle log has no leader to commit under
	case l.leading:
		l.advanceLeaderCommit()
	default:
		// The leader's commit index refers to the leader's rounds. Beyond leaderMatchIndex, this log may hold different
		// rounds at the same indexes. Beyond flushedIndex, it could lose rounds in a crash.
		l.setCommit(min(l.leaderCommitIndex, l.leaderMatchIndex, l.flushedIndex))
		l.reachedLeaderCommit = l.reachedLeaderCommit ||
			(l.leaderCommitIndex > 0 && l.commitIndex >= l.leaderCommitIndex && !l.needsCatchup && !l.suspended)
	}
}

// advanceLeaderCommit commits up to the highest round of this epoch that a majority of all nodes has flushed.
func (l *Log) advanceLeaderCommit() {
	// The leader counts only for what it has flushed itself, like any other node.
	votes := append(l.scratchFlushedIndexes[:0], l.flushedIndex)
	for i := range l.peers {
		// Count only voters. Elections do not rely on the log of a suspect or a learner, so a commit must not rely on
		// it either.
		if p := &l.peers[i]; p.voter || mutant.Is("learner-votes") {
			votes = append(votes, p.flushedIndex)
		}
	}
	need := l.quorumSize
	if mutant.Is("commit-on-one-vote") {
		need = 1
	}
	// The majority is of all nodes, and does not shrink when some are non-voting.
	if len(votes) < need {
		return
	}
	slices.SortFunc(votes, func(a, b Index) int { return int(int64(b) - int64(a)) })
	// Commit only up to a round of this leader's own epoch. A round of an earlier epoch is not safe just because a
	// majority has it, since an election could still choose a log that lacks it and ends in a higher epoch. That
	// becomes impossible once a majority has a later round of this epoch (figure 8 of the Raft paper).
	if n := votes[need-1]; n >= l.epochFirstIndex || mutant.Is("commit-old-epoch-by-count") {
		if e, known := l.epochRanges.epochAt(n); n > l.commitIndex && known && e != l.epoch {
			invariant.Fail("replica.commit_in_own_epoch", "round", Point{Epoch: e, Index: n}, "epoch", l.epoch)
		}
		l.setCommit(n)
	}
}

func (l *Log) setCommit(i Index) {
	if i > l.epochRanges.lastIndex {
		invariant.Fail("replica.commit_within_log", "commit", i, "last", l.epochRanges.lastIndex)
	}
	// A new leader or a late message may report a lower index, but a commit is never undone.
	if i > l.commitIndex {
		l.commitIndex = i
		l.epochRanges.dropOldCommittedRanges(i)
	}
}

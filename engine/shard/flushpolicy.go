package shard

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// flushReason says why a round is or is not written inline, by a thread that has other work and blocks in the flush.
type flushReason uint8

const (
	flushInline          flushReason = iota
	flushLeader                      // a leader never blocks in a write
	flushRecovering                  // a catch-up, a fetch or the start of an epoch is under way
	flushLarge                       // the round is too large
	flushStreaming                   // deliveries at a high rate would wait for the write
	flushStalledDisk                 // see slowDiskDetector
	flushSlowWrites                  // see slowInlineWriteThreshold
	flushContention                  // see writeContention
	flushFollowerBacklog             // see followerBacklogDetector
	flushUnawaited                   // the round has only ACKs that nobody waits for
	flushShardAwake                  // nothing forbids an inline write, but the shard's own thread has the work
	flushReasonCount
)

// flushReasonNames are the values of a metric's label.
var flushReasonNames = [flushReasonCount]string{
	flushInline: "inline", flushLeader: "leader", flushRecovering: "recovering", flushLarge: "large",
	flushStreaming: "streaming", flushStalledDisk: "stalled_disk", flushSlowWrites: "slow_writes",
	flushContention: "contention", flushFollowerBacklog: "follower_backlog", flushUnawaited: "unawaited",
	flushShardAwake: "shard_awake",
}

func (r flushReason) String() string { return flushReasonNames[r] }

// allowsInlineTurn reports whether the caller's thread may go on with the shard's turn. A leader's turn leaves only the
// write itself to the shard's thread.
func (r flushReason) allowsInlineTurn() bool { return r == flushInline || r == flushLeader }

const (
	// If inline writes average more than slowInlineWriteThreshold, inline execution pauses for slowWriteInlinePause.
	// One write counts for at most maxInlineWriteSample.
	slowInlineWriteThreshold = time.Millisecond
	maxInlineWriteSample     = 4 * time.Millisecond
	slowWriteInlinePause     = 200 * time.Millisecond
)

// flushPolicy decides whether a thread may block in a shard's flush. It does no I/O and changes nothing in the shard.
// Its decisions follow from its view, and from the writes that it is told of. Shard.turnMu guards it.
type flushPolicy struct {
	shard int
	view  flushView
	// All shards share these two.
	slowDisk   *slowDiskDetector
	contention *writeContention

	// writesBehind is set from the moment that the shard leads followers. No thread then waits for the journal's
	// writes. It is never cleared, because an engine that has led is reopened before it follows.
	writesBehind    bool
	followerBacklog followerBacklogDetector
	// averageWriteTime is the recent duration of inline writes. No turn runs inline before pausedUntil.
	averageWriteTime, pausedUntil time.Duration
	// roundCounts counts the sealed rounds by their reason. Other goroutines read it.
	roundCounts [flushReasonCount]atomic.Uint64
}

// flushView is all that a flushPolicy sees of its shard.
type flushView struct {
	now      func() time.Duration
	delivery interface{ Streaming() bool }
	journal  *wal.Journal
	repl     *replication  // nil on a standalone broker
	round    *pendingRound // the gathering round
	// hasCommitInterval is set if flushes are spaced out. The thread that writes inline does that; see Set.RunInline.
	hasCommitInterval bool
}

// flushConditions is the state of a shard at one decision.
type flushConditions struct {
	now           time.Duration
	gatheredBytes int
	// hasWrite is false if there is neither a gathering round nor a peer's round to write.
	hasWrite, leads, recovering, streaming bool
	// unawaited is set if the round's write can run in the background without delaying anybody.
	unawaited bool
}

// recovering reports whether the shard is in a cluster and its role is not in a steady state.
func (p *flushPolicy) recovering() bool {
	return p.view.repl != nil && !p.view.repl.role.inSteadyState()
}

// reasonFor decides about a round of the given size, and about any rounds that a peer has sent.
func (p *flushPolicy) reasonFor(now time.Duration, bytes int) flushReason {
	f := p.view.repl.follower()
	return p.decide(flushConditions{
		now: now, gatheredBytes: bytes, hasWrite: bytes > 0 || (f != nil && f.incomingRounds.Len() > 0),
		leads: p.writesBehind, recovering: p.recovering(), streaming: p.view.delivery.Streaming(),
		unawaited: bytes > 0 && p.roundIsUnawaited(),
	})
}

func (p *flushPolicy) roundIsUnawaited() bool {
	records, _ := p.view.journal.Gathered()
	return records == p.view.round.unawaitedRecordCount && !p.view.hasCommitInterval
}

// countRound counts the gathering round, which is about to be sealed. The parameter inline is true in an inline turn.
func (p *flushPolicy) countRound(inline bool) {
	reason := flushInline
	switch {
	case p.writesBehind:
		reason = flushLeader
	case !inline:
		_, bytes := p.view.journal.Gathered()
		reason = p.reasonFor(p.view.now(), bytes)
		if reason == flushInline {
			reason = flushShardAwake
		}
	}
	p.roundCounts[reason].Add(1)
}

// decide returns the first reason against an inline write, or flushInline.
func (p *flushPolicy) decide(c flushConditions) flushReason {
	switch {
	case c.recovering:
		return flushRecovering
	case c.gatheredBytes > wal.DefaultInlineRoundBytes:
		return flushLarge
	case c.streaming:
		return flushStreaming
	case c.leads:
		return flushLeader
	case p.slowDisk.isSlow.Load():
		return flushStalledDisk
	case c.now < p.pausedUntil:
		return flushSlowWrites
	case c.hasWrite && p.contended():
		return flushContention
	case c.hasWrite && p.followerBacklog.inlineSuspended():
		return flushFollowerBacklog
	case c.unawaited:
		return flushUnawaited
	}
	return flushInline
}

// contended reports whether the shards' writes delay each other. Any goroutine may call it.
func (p *flushPolicy) contended() bool { return p.contention.exceedsWakeupCost.Load() }

// contendedSince is like contended, but false if no write has ended since the given time, because only writes update
// the estimate.
func (p *flushPolicy) contendedSince(at time.Duration) bool {
	return p.contended() && time.Duration(p.contention.lastWriteEndedNs.Load()) > at
}

// recordWrite records a finished write by any thread. The parameter several is true if it held more than one round.
func (p *flushPolicy) recordWrite(began, ended time.Duration, inline, several bool) {
	p.slowDisk.recordWrite(began, ended)
	if !inline {
		p.contention.recordWrite(p.shard, began, ended, false)
		p.followerBacklog.addShardThreadWrite(several)
	}
}

// recordInlineTurn records an inline turn that has written. Its write ended at wroteAt.
func (p *flushPolicy) recordInlineTurn(began, wroteAt, ended time.Duration, follows bool) {
	p.averageWriteTime += (min(wroteAt-began, maxInlineWriteSample) - p.averageWriteTime) / 8
	if p.averageWriteTime > slowInlineWriteThreshold {
		p.averageWriteTime, p.pausedUntil = 0, wroteAt+slowWriteInlinePause
	}
	waited := p.contention.recordWrite(p.shard, began, ended, true)
	p.followerBacklog.addInlineWrite(waited && follows)
}

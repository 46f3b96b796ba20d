package shard

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// commitLatency estimates the 98th percentile of the time from seal to commit. Any goroutine may read it. A slower
// round raises the estimate by a quarter and any other lowers it by 0.5%, so it settles where one round in fifty is
// slower, and follows a change within a few hundred rounds.
type commitLatency struct{ ns atomic.Int64 }

func (l *commitLatency) add(d time.Duration) {
	q := l.ns.Load()
	switch {
	case q == 0:
		q = int64(d)
	case int64(d) > q:
		q = min(q+q/4+1, int64(d))
	default:
		q -= q / 200
	}
	l.ns.Store(q)
}

func (l *commitLatency) get() time.Duration { return time.Duration(l.ns.Load()) }

// followerState is what a leading shard remembers of a follower.
type followerState struct {
	// unacked: it has not acknowledged all that it was sent. at is when that began, or when acked last advanced.
	unacked bool
	at      time.Duration
	acked   replica.Index
	// behind: it needs rounds that are no longer in memory. told is when it was last told so.
	behind bool
	told   time.Duration
	// measured is the newest round that was sampled for its pace. None is while it is catching up.
	measured       replica.Index
	catchupTracker catchupTracker
}

// depose ends leadership. It refuses the publishes that wait for a commit, keeps the sealed rounds, and rolls the
// producer windows back to what is committed. The engine is then reopened, unless its disk has failed.
func (r *replication) depose(f *port.Refusal) {
	r.leading, r.opening, r.probing, r.opened, r.probed = false, false, false, nil, nil
	r.deposed = f
	r.s.journal.SetSlow(false)
	r.s.refuseUncommitted(f)
	r.s.journal.Discard()
	r.s.hold.release()
	r.s.forgetUncommitted()
}

// lead starts an epoch. The uncommitted rounds of earlier epochs precede its opening round.
func (r *replication) lead(epoch replica.Epoch, opened func(replica.End)) error {
	if err := r.log.Lead(epoch); err != nil {
		return err
	}
	r.dropIncoming()
	r.s.journal.Discard()
	r.droppedIn = 0
	if last, commit := r.log.Last(), r.log.Commit(); last.Index > commit {
		r.logger.Debug("log has rounds from earlier epochs that may be uncommitted", logevent.UncommittedTail.Attr(),
			"log", r.s.id, "last", last, "committed", commit)
	}
	r.epoch, r.leader, r.leading, r.opening = epoch, 0, true, true
	r.opened = func() { opened(r.log.End()) }
	r.s.epoch = wal.Epoch(epoch)
	for i := range r.s.inFlight.Len() {
		if mutant.Is("sequence-reused") {
			break
		}
		r.s.apply(r.s.inFlight.At(i).repl.r)
	}
	for i := range r.followers {
		r.followers[i] = followerState{at: r.s.cfg.Now()}
	}
	return nil
}

// seal submits the gathering round and ships it at once, so that the disks of all nodes work at the same time. The
// round waits for this node's previous write. If the disk is slow, it is enough that the followers have committed it.
func (r *replication) seal() {
	s := r.s
	s.journal.SetSlow(s.cfg.slow.on.Load())
	records, _ := s.journal.Gathered()
	if s.journal.Busy() || s.journal.Err() != nil || records == 0 && !r.opening && !r.probing {
		return
	}
	prev, ahead := r.log.Last(), s.journal.DeviceFull()
	if ahead && r.log.Commit() < prev.Index || records > 0 && s.holdRound(records) {
		return
	}
	point := replica.Point{Epoch: r.epoch, Index: prev.Index + 1}
	var flags wal.RoundFlags
	if r.opening {
		flags = wal.OpeningRound
	}
	if err := s.journal.Stamp(logPoint(point), wal.Epoch(prev.Epoch), wal.LogIndex(r.log.Commit()), flags); err != nil {
		s.appendFailed(err)
		return
	}
	stamp, err := r.log.Seal()
	if err != nil || stamp.Point != point {
		s.fail(fmt.Errorf("round was sealed at %s, expected %s: %w", stamp.Point, point,
			errors.Join(err, replica.ErrLogState)))
		return
	}
	if r.probing && r.probed != nil {
		r.probed(point.Index)
	}
	r.opening, r.probing, r.probed = false, false, nil
	s.hold.sealed()
	r.sealed(stamp.Point, stamp.Ticket, s.gathering.responses)
	s.gathering = roundResponses{}
	if n := len(s.freeLists); n > 0 {
		s.gathering.responses = s.freeLists[n-1]
		s.freeLists = s.freeLists[:n-1]
	}
	r.ship()
	if ahead && !r.ranAhead {
		r.ranAhead = true
		r.logger.Debug("the leader's disk is slow; rounds no longer wait for it", logevent.AheadOfDisk.Attr())
	}
	if ahead && mutant.Is("waiting-round-votes") {
		r.log.Flushed(stamp.Ticket)
	}
}

// throttled reports whether publishes must wait so that a follower can catch up.
func (r *replication) throttled() bool {
	return r.limit > 0 && r.allowed.Fill(r.s.cfg.Now(), r.limit) <= 0
}

// sealed seals the stamped gathering round and tracks it as in flight.
func (r *replication) sealed(p replica.Point, ticket uint64, responses []response) {
	s := r.s
	round := s.journal.SealRound()
	if round == nil {
		s.fail(errors.New("the journal rejected a round despite having capacity"))
		return
	}
	round.Retain()
	r.flight.Push(ticket)
	r.sealedBytes += int64(round.Bytes())
	s.inFlight.Push(roundResponses{round: round.Number, responses: responses, repl: replicaRound{
		r: round, point: p, ticket: ticket, upTo: r.sealedBytes, sealed: s.cfg.Now(),
	}})
	s.inFlight.Back().times = s.timer.sealed(s.gathering.times)
}

// ship sends each follower the rounds that it lacks, as far as the transport accepts them.
func (r *replication) ship() {
	for i, peer := range r.others {
		for {
			send, ok := r.log.Next(peer)
			if !ok {
				r.followers[i].behind = false
				break
			}
			a := peerwire.Append{Log: uint16(r.s.id), Epoch: send.Epoch, Prev: send.Prev, Commit: send.Commit}
			if send.Index == 0 {
				if !r.peers.Append(peer, &a, nil, nil) {
					break
				}
				r.log.Sent(peer, send)
				continue
			}
			round := r.round(send.Index)
			if round == nil {
				r.tellBehind(i)
				break
			}
			r.followers[i].behind = false
			p, _ := round.Log()
			a.Point = replica.Point{Epoch: replica.Epoch(p.Epoch), Index: replica.Index(p.Index)}
			if a.Point.Epoch < r.epoch && a.Point.Index > a.Commit {
				r.logger.Debug("resending a round from an earlier epoch", logevent.OldRoundResent.Attr())
			}
			round.Retain()
			if !r.peers.Append(peer, &a, round.Payload(), round) {
				round.Release()
				break
			}
			r.log.Sent(peer, send)
		}
	}
}

// tellBehind periodically tells a follower that it needs rounds that are no longer in memory.
func (r *replication) tellBehind(i int) {
	h, now := &r.followers[i], r.s.cfg.Now()
	if h.behind && now-h.told < resendAfter {
		return
	}
	h.behind, h.told = true, now
	r.peers.Bulk(r.others[i], &peerwire.Behind{
		Transfer: peerwire.Transfer{Log: uint16(r.s.id)}, Epoch: r.epoch, Base: r.base(), Committed: r.committed(),
	}, nil, nil)
}

// resend repeats what a follower has not acknowledged for resendAfter, because the transport may have lost it.
func (r *replication) resend(now time.Duration) (next time.Duration) {
	next = wal.Never
	for i, peer := range r.others {
		h := &r.followers[i]
		if h.behind {
			next = min(next, h.told+resendAfter)
		}
		has, _ := r.log.PeerWindow(peer)
		if !r.log.Unanswered(peer) {
			h.unacked = false
			continue
		}
		if !h.unacked || has != h.acked {
			h.unacked, h.acked, h.at = true, has, now
		}
		if now-h.at >= resendAfter {
			h.at = now
			r.log.Resend(peer)
			r.ship()
		}
		next = min(next, h.at+resendAfter)
	}
	return next
}

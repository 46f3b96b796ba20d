package delivery

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Failed is RefuseWaiting for journals that have failed permanently. Committed messages are still delivered, so that
// consumers can keep working. No further ledger record is proposed, so a message that fails is not retried.
func (s *Service) Failed(code protocol.ErrorCode, text string) {
	s.RefuseWaiting(code, text)
	for _, d := range s.loops {
		l := d.ledger
		l.awaitsRetry, l.retryAt, l.postponedUntil = true, math.MaxInt64, 0 // the next record is never due
		for l.proposed.Len() > 0 {
			l.proposed.Pop()
		}
	}
}

// RefuseWaiting responds with an error to every request that waits for a commit. Records that are already proposed may
// still commit, but cause no second response.
func (s *Service) RefuseWaiting(code protocol.ErrorCode, text string) {
	for _, d := range s.loops {
		d.fetcher.Refuse(code, text)
		d.refuseLedgerWaiters(d.ledger, code, text)
	}
	s.refuseMultiStepRequests(code, text)
}

// RefuseACKs is RefuseWaiting for one journal's ACKs and NACKs. At most once a second it also refuses the requests that
// wait for several records.
func (s *Service) RefuseACKs(journal int, code protocol.ErrorCode, text string) {
	d := s.loops[journal]
	d.refuseLedgerWaiters(d.ledger, code, text)
	if d.leaseNow >= s.nextAckRefusalScanAt { // rate-limited because it may walk through all groups
		s.nextAckRefusalScanAt = d.leaseNow + time.Second
		s.refuseMultiStepRequests(code, text)
	}
}

func (d *Loop) refuseLedgerWaiters(l *ledgerLog, code protocol.ErrorCode, text string) {
	for l.responses.Len() > 0 {
		a := l.responses.Pop()
		d.respondNow(&a, code, text)
	}
	l.unproposedResponses = 0
	d.tables.notifyStalled(code, text)
	d.txns.RefuseQueued(code, text)
	d.jobs.refuseQueued(code, text)
	for i := range l.proposed.Len() {
		l.proposed.At(i).responseCount = 0
	}
}

// refuseMultiStepRequests fails the requests that wait for more than one record: resets, and NACKs whose messages
// become dead letters.
func (s *Service) refuseMultiStepRequests(code protocol.ErrorCode, text string) {
	for _, rs := range s.scanningResets {
		rs.delayScan.abandoned = true
	}
	resets := slices.Concat(s.committingResets, s.scanningResets)
	s.committingResets, s.scanningResets = nil, nil
	for _, rs := range resets {
		rs.done(nil, fmt.Errorf("%s: %w", text, code))
	}
	if !slices.ContainsFunc(s.loops, func(d *Loop) bool { return d.deadLetters.unfinishedLetterCount > 0 }) {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		for rd := range s.groups[id].readers() {
			for _, seq := range slices.Sorted(maps.Keys(rd.deadLetters)) {
				rd.loop.deadLetters.respond(rd.deadLetters[seq], code, text)
			}
		}
	}
}

package delivery

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// OnJournalsFailed tells the service that the journals have failed permanently. Like RefuseCommitWaiters, it responds
// with an error to every request that waits for a commit. Committed messages are still delivered, so that consumers can
// keep working. No further ledger record is proposed, so a message that fails is not retried.
func (s *Service) OnJournalsFailed(code protocol.ErrorCode, text string) {
	s.RefuseCommitWaiters(code, text)
	for _, d := range s.loops {
		l := d.ledger
		// A retry time that never comes keeps any further record from being proposed.
		l.awaitsRetry, l.retryAt = true, math.MaxInt64
		for l.proposedRecords.Len() > 0 {
			l.proposedRecords.Pop()
		}
		l.promptRecordCount = 0
		l.wait.forgetCommitted(0)
	}
}

// RefuseCommitWaiters responds with an error to every request that waits for a commit. Records that are already
// proposed may still commit, but cause no second response.
func (s *Service) RefuseCommitWaiters(code protocol.ErrorCode, text string) {
	for _, d := range s.loops {
		d.fetcher.FailAll(code, text)
		d.refuseLedgerWaiters(d.ledger, code, text)
	}
	s.refuseMultiStepRequests(code, text)
}

// RefuseJournalCommitWaiters responds with an error to the ACKs, NACKs and table writes that wait for a commit in one
// journal. At most once a second it also calls refuseMultiStepRequests, which affects all journals.
func (s *Service) RefuseJournalCommitWaiters(journal int, code protocol.ErrorCode, text string) {
	d := s.loops[journal]
	d.refuseLedgerWaiters(d.ledger, code, text)
	// This is rate-limited because refuseMultiStepRequests may walk through all groups.
	if d.leaseNow >= s.nextMultiStepRefusalAt {
		s.nextMultiStepRefusalAt = d.leaseNow + time.Second
		s.refuseMultiStepRequests(code, text)
	}
}

func (d *Loop) refuseLedgerWaiters(l *ledgerLog, code protocol.ErrorCode, text string) {
	for l.pendingResponses.Len() > 0 {
		a := l.pendingResponses.Pop()
		d.respondNow(&a, code, text)
	}
	l.unproposedResponseCount, l.newResponseCount = 0, 0
	d.tableWriter.notifyStalled(code, text)
	d.nativeTxnManager.RefuseQueued(code, text)
	d.jobs.RefuseQueued(code, text)
	for i := range l.proposedRecords.Len() {
		l.proposedRecords.At(i).responseCount = 0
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
	if !slices.ContainsFunc(s.loops, func(d *Loop) bool { return d.deadLetterWriter.Load().Unfinished > 0 }) {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		for rd := range s.groups[id].readers() {
			rd.loop.deadLetterWriter.RefuseNacks(&rd.deadLetters, code, text)
		}
	}
}

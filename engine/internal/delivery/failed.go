package delivery

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// Failed is RefuseWaiting for journals that have failed permanently.
// Messages are still delivered as far as they are committed, so that consumers are not
// worse off than they must be; nothing about them is put on record any more, so none of them comes a second time.
func (s *Service) Failed(code protocol.ErrorCode, text string) {
	s.RefuseWaiting(code, text)
	for _, d := range s.loops {
		l := d.ledger
		l.held, l.again, l.lazyUntil = true, math.MaxInt64, 0 // the next record is never due
		for l.proposed.Len() > 0 {
			l.proposed.Pop()
		}
	}
}

// RefuseWaiting responds with an error to every request that waits for a commit.
// The records on their way stay, without anybody who waits for them.
func (s *Service) RefuseWaiting(code protocol.ErrorCode, text string) {
	for _, d := range s.loops {
		d.fetcher.Refuse(code, text)
		d.refuseLedger(d.ledger, code, text)
	}
	s.refuseLong(code, text)
}

// RefuseACKs is RefuseWaiting for one journal's ACKs and NACKs, and now and then for all that waits for several journals.
func (s *Service) RefuseACKs(journal int, code protocol.ErrorCode, text string) {
	d := s.loops[journal]
	d.refuseLedger(d.ledger, code, text)
	if d.now >= s.refuseAt { // it takes a walk through all groups
		s.refuseAt = d.now + time.Second
		s.refuseLong(code, text)
	}
}

func (d *Loop) refuseLedger(l *ledgerLog, code protocol.ErrorCode, text string) {
	for l.answers.Len() > 0 {
		a := l.answers.Pop()
		d.answerNow(&a, code, text)
	}
	l.gathered = 0
	d.tables.stall(code, text)
	d.txns.RefuseQueued(code, text)
	for i := range l.proposed.Len() {
		l.proposed.At(i).answers = 0
	}
}

// refuseLong answers those that wait for more than one record: resets, and NACKs whose messages become dead letters.
func (s *Service) refuseLong(code protocol.ErrorCode, text string) {
	for _, rs := range s.surveying {
		rs.survey.abandoned = true
	}
	resets := slices.Concat(s.resets, s.surveying)
	s.resets, s.surveying = nil, nil
	for _, rs := range resets {
		rs.done(nil, fmt.Errorf("%s: %w", text, code))
	}
	if !slices.ContainsFunc(s.loops, func(d *Loop) bool { return d.letters.open > 0 }) {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		for rd := range s.groups[id].readers() {
			for _, seq := range slices.Sorted(maps.Keys(rd.letters)) {
				rd.loop.letters.respond(rd.letters[seq], code, text)
			}
		}
	}
}

package delivery

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// commitBarrier calls its callback exactly once: when the loop has every round that was acknowledged before the call,
// or with an error. A leader with a slow disk can acknowledge a publish before its loop has the round. The barrier is a
// table write without effect, which commits after those rounds.
func commitBarrier(tables *tableWriter, then func(error)) {
	finish := func(err error) {
		if f := then; f != nil {
			then = nil
			f(err)
		}
	}
	w := &port.Write{Essential: true, Stalled: func(code protocol.ErrorCode, text string) {
		finish(port.Refused(code, text))
	}}
	w.Changes.Delete(parcelTable, make([]byte, parcelKeyLen))
	port.WriteThen(tables.Propose, w, finish)
}

// AwaitAcknowledged reports whether a loop lacks acknowledged messages. If so, it calls done once they have arrived,
// during this pause or later on a loop. The error wraps a code. Feature level 1 has no barrier, so nothing waits there.
func (s *Service) AwaitAcknowledged(done func(error)) (waits bool) {
	var lagging []*Loop
	for journal, d := range s.loops {
		if log, ok := d.tables.proposer.(port.EarlyLog); ok && log.AcknowledgedUnflushed(journal) {
			lagging = append(lagging, d)
		}
	}
	s.Pause() // takes the rounds that were flushed since this pause began
	finish := doneAfterNCalls(len(lagging), done)
	for _, d := range lagging {
		commitBarrier(&d.tables, func(err error) {
			if errors.Is(err, protocol.CodeFeatureNotEnabled) {
				err = nil
			}
			finish(err)
		})
	}
	return len(lagging) > 0
}

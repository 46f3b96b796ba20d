package delivery

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/internal/timerstore"
	"github.com/mortarmq/mortarmq/protocol"
)

// awaitCommitBarrier waits until the loop has every round that was acknowledged to a publisher before this call. It
// calls the callback exactly once, with nil or with an error. The barrier is needed because a leader with a slow disk
// can acknowledge a publish before its loop has the round. It works by proposing a table write that changes nothing,
// which commits after all earlier rounds.
func awaitCommitBarrier(tables *tableWriter, then func(error)) {
	finish := func(err error) {
		if f := then; f != nil {
			then = nil
			f(err)
		}
	}
	w := &port.Write{AllowOnFullDisk: true, OnStalled: func(code protocol.ErrorCode, text string) {
		finish(port.NewRefusal(code, text))
	}}
	w.Changes.Delete(timerstore.ParcelTable, make([]byte, timerstore.ParcelKeyLen))
	port.ProposeThen(tables.Propose, w, finish)
}

// AwaitAcknowledgedPublishes reports whether some loop has not yet received messages that were acknowledged to their
// publishers. If so, it calls done once they have arrived, during this pause or later on a loop. An error passed to
// done wraps a protocol.ErrorCode. At feature level 1, done is called without waiting, because awaitCommitBarrier is
// not supported.
func (s *Service) AwaitAcknowledgedPublishes(done func(error)) (waits bool) {
	var lagging []*Loop
	for journal, d := range s.loops {
		if log, ok := d.tableWriter.journals.(port.EarlyAckLog); ok && log.AcknowledgedUnflushed(journal) {
			lagging = append(lagging, d)
		}
	}
	s.Pause() // pausing again applies the rounds that were flushed since this pause began
	finish := doneAfterNCalls(len(lagging), done)
	for _, d := range lagging {
		awaitCommitBarrier(&d.tableWriter, func(err error) {
			if errors.Is(err, protocol.CodeFeatureNotEnabled) {
				err = nil
			}
			finish(err)
		})
	}
	return len(lagging) > 0
}

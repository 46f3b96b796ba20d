package wal

import (
	"slices"
	"time"
)

// maxWritebackWaits is for how many times WriteOutEvery an Expiry waits. A pass normally begins after one, and takes
// less than another. It can take any time on a full disk, which is when operators lower their limits.
const maxWritebackWaits = 3

// expiryWaits holds the expiries that wait for writeback, oldest first; see Expiry.AwaitWriteback. They do not hurry
// it, because that would delay commits.
type expiryWaits struct {
	list []expiryWait
}

type expiryWait struct {
	task *expiryTask
	// round is the last one that was added when the wait began.
	round RoundNumber
	until time.Duration
}

// start runs a task once the records that its partitions have now are in their files.
func (w *expiryWaits) start(e *expiryTask) {
	if !slices.ContainsFunc(e.partitions, func(st *stream) bool { return st.pendingBytes > 0 }) {
		e.step()
		return
	}
	s := e.s
	w.list = append(w.list, expiryWait{e, s.lastAdded.Round, s.now + maxWritebackWaits*s.o.WriteOutEvery})
}

func (w *expiryWaits) step(s *Store) {
	for len(w.list) > 0 {
		first := w.list[0]
		written := s.lastWritten.Round >= first.round
		if !written && s.now < first.until && s.err == nil && !s.closing.started {
			return
		}
		w.list = slices.Delete(w.list, 0, 1)
		first.task.req.Incomplete = !written
		first.task.step()
	}
}

func (w *expiryWaits) nextStepAt() time.Duration {
	if len(w.list) == 0 {
		return Never
	}
	return w.list[0].until
}

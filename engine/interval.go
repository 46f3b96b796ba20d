package engine

import (
	"errors"

	"golang.org/x/sys/unix"
)

// maxCommitInterval keeps an event loop away from its sockets no longer than an inline write may.
const maxCommitInterval = slowWrite

// lendPaced is lend followed, if a round was committed, by a pause for the rest of Options.CommitInterval. Requests gather in the sockets
// meanwhile and share the next flush. Holding the round open instead would wake a thread for each of them.
func (e *Engine) lendPaced(control bool) {
	if e.opts.CommitInterval == 0 || e.opts.Stepped || e.coord.Streaming() {
		e.lend(control)
		return
	}
	began, before := e.now(), e.rounds()
	e.lend(control)
	if e.rounds() == before {
		return
	}
	// time.Sleep would round up to a millisecond.
	left := unix.NsecToTimespec(int64(max(e.opts.CommitInterval-(e.now()-began), 0)))
	for errors.Is(unix.Nanosleep(&left, &left), unix.EINTR) {
		continue
	}
}

// rounds returns the number of rounds that all shards have committed.
func (e *Engine) rounds() (n uint64) {
	for _, s := range e.shards {
		n += s.stats.Rounds.Load()
	}
	return n
}

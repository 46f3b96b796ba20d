package history

import (
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// afterTransfer is how long a straddling job outlasts the transfer. That is time enough for other workers to take its
// key, if the new leader lets them.
const afterTransfer = 800 * time.Millisecond

// straddle is a job of an ordered work queue that runs through a planned transfer, with later ones of its key waiting.
type straddle struct {
	key     string
	started chan struct{}
	running context.Context
}

// straddleTransfer starts such a job in each ordered work queue. Call the result when the transfer has ended.
func (r *run) straddleTransfer(ctx context.Context) (transferred func(moved bool)) {
	queues := filter(r.plan.groups, func(g *groupPlan) bool { return g.byKey && !g.late && !g.midway })
	plain := filter(r.plainProducers(), func(p *producer) bool { return !p.oversizes && p.quota == 0 })
	if len(queues) == 0 || len(plain) == 0 {
		return func(bool) {}
	}
	running, end := context.WithCancel(r.sessions.ctx)
	s := &straddle{fmt.Sprint("straddle", plain[0].extra), make(chan struct{}, len(queues)), running}
	for _, g := range queues {
		w := r.workers[g]
		w.mu.Lock()
		w.straddle = s
		w.mu.Unlock()
	}
	plain[0].sendUnplanned(3, s.key, 0)
	ctx, cancel := context.WithTimeout(ctx, max(changeGrace, when(r.plan.requires(straddled), r.patience)))
	defer cancel()
	for len(s.started) < len(queues) && ctxtime.Sleep(ctx, burstPause) == nil {
	}
	started := len(s.started)
	return func(moved bool) {
		r.count(straddled, when(moved, started))
		time.AfterFunc(afterTransfer, end)
	}
}

// awaitTransfer delays j if it is the straddling job.
func (w *workers) awaitTransfer(j *check.Job) {
	w.mu.Lock()
	s := when(w.straddle != nil && w.straddle.key == j.Key, w.straddle)
	if s != nil {
		w.straddle = nil
	}
	w.mu.Unlock()
	if s != nil {
		s.started <- struct{}{}
		_ = ctxtime.Sleep(s.running, longestJob-time.Second)
	}
}

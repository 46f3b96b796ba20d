package ring

import "sync"

// workers runs operations on a bounded number of goroutines, which it starts on demand.
type workers struct {
	run           func(*Op)
	maxGoroutines int

	mu             sync.Mutex
	workAvailable  sync.Cond
	queue          opList
	queuedOps      int
	idleGoroutines int
	liveGoroutines int
	closing        bool
	wg             sync.WaitGroup
}

func newWorkers(limit int, run func(*Op)) *workers {
	w := &workers{run: run, maxGoroutines: limit}
	w.workAvailable.L = &w.mu
	return w
}

// submit queues op; it never blocks on I/O.
func (w *workers) submit(op *Op) {
	w.mu.Lock()
	w.queue.push(op)
	w.queuedOps++
	if w.queuedOps > w.idleGoroutines && w.liveGoroutines < w.maxGoroutines {
		w.liveGoroutines++
		w.wg.Go(w.work)
	} else {
		w.workAvailable.Signal()
	}
	w.mu.Unlock()
}

func (w *workers) work() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for {
		for w.queue.empty() && !w.closing {
			w.idleGoroutines++
			w.workAvailable.Wait()
			w.idleGoroutines--
		}
		op := w.queue.pop()
		if op == nil {
			return
		}
		w.queuedOps--
		w.mu.Unlock()
		w.run(op)
		w.mu.Lock()
	}
}

// close waits until everything queued has run and the goroutines have ended.
func (w *workers) close() {
	w.mu.Lock()
	w.closing = true
	w.workAvailable.Broadcast()
	w.mu.Unlock()
	w.wg.Wait()
}

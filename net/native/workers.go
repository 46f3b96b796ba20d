package native

import (
	"context"
	"runtime/pprof"
	"sync"

	"github.com/mortarmq/mortarmq/internal/container"
)

// task is work that is too slow for an event loop.
type task interface{ run() }

// maxLightTaskBytes is the size up to which a task passes larger ones.
const maxLightTaskBytes = 64 << 10

// workerPool runs tasks on a fixed number of goroutines. Light and heavy tasks take turns, each kind in order of
// arrival. Each connection limits how many tasks it queues, so submit never blocks or refuses.
type workerPool struct {
	mu           sync.Mutex
	changed      sync.Cond
	light, heavy container.Deque[task]
	lastWasLight bool
	stopped      bool
	running      sync.WaitGroup
}

// start starts n goroutines. role labels them in profiles.
func (w *workerPool) start(n int, role string) {
	w.changed.L = &w.mu
	for range n {
		w.running.Go(func() {
			setProfileRole(role)
			for t := w.next(); t != nil; t = w.next() {
				t.run()
			}
		})
	}
}

// submit queues a task that handles the given number of bytes.
func (w *workerPool) submit(t task, bytes int) {
	w.mu.Lock()
	if bytes <= maxLightTaskBytes {
		w.light.Push(t)
	} else {
		w.heavy.Push(t)
	}
	w.mu.Unlock()
	w.changed.Signal()
}

// next waits for a task. It returns nil when the workers are stopped and none is left.
func (w *workerPool) next() task {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.light.Len()+w.heavy.Len() == 0 {
		if w.stopped {
			return nil
		}
		w.changed.Wait()
	}
	w.lastWasLight = w.heavy.Len() == 0 || (w.light.Len() > 0 && !w.lastWasLight)
	if w.lastWasLight {
		return w.light.Pop()
	}
	return w.heavy.Pop()
}

// stop returns when all submitted tasks have run.
func (w *workerPool) stop() {
	w.mu.Lock()
	w.stopped = true
	w.mu.Unlock()
	w.changed.Broadcast()
	w.running.Wait()
}

// setProfileRole labels the calling goroutine in profiles.
func setProfileRole(role string) {
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("role", role)))
}

package ring

// batchWorker runs operations in order on one goroutine, which it starts on demand. It takes and returns them in
// batches, because they are usually so short that waking a thread for each would double their cost.
type batchWorker struct {
	// run executes a batch and passes it back to the ring's owner.
	run func(batch opList)

	// unsent holds what was submitted since the last flush. Only the ring's owner uses it.
	unsent opList
	inbox  opQueue
	// wake is nil until the goroutine has started. Closing it ends the goroutine, which then closes done.
	wake, done chan struct{}
}

func (w *batchWorker) submit(op *Op) { w.unsent.push(op) }

// flush hands the submitted operations to the goroutine.
func (w *batchWorker) flush() {
	if w.unsent.empty() {
		return
	}
	w.inbox.addAll(w.unsent)
	w.unsent = opList{}
	if w.wake == nil {
		w.wake, w.done = make(chan struct{}, 1), make(chan struct{})
		go w.work()
	}
	select {
	case w.wake <- struct{}{}:
	default: // a wake-up is pending
	}
}

func (w *batchWorker) work() {
	defer close(w.done)
	for range w.wake {
		if batch := w.inbox.take(); !batch.empty() {
			w.run(batch)
		}
	}
}

// close ends the goroutine. No operation may be in flight.
func (w *batchWorker) close() {
	if w.wake != nil {
		close(w.wake)
		<-w.done
	}
}

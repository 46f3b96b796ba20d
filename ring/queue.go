package ring

import (
	"sync"
	"sync/atomic"
)

// opList is an intrusive FIFO of operations. It allocates nothing, and its length is bounded by the number of Ops that
// the owner has allocated.
type opList struct {
	head, tail *Op
}

func (l *opList) empty() bool { return l.head == nil }

func (l *opList) push(op *Op) {
	op.next = nil
	if l.tail == nil {
		l.head = op
	} else {
		l.tail.next = op
	}
	l.tail = op
}

// pop removes and returns the oldest operation, or returns nil if the list is empty.
func (l *opList) pop() *Op {
	op := l.head
	if op == nil {
		return nil
	}
	l.head = op.next
	if l.head == nil {
		l.tail = nil
	}
	op.next = nil
	return op
}

// completionQueue passes operations that finished on worker goroutines to the owner, which runs their Done.
type completionQueue struct {
	// nonEmpty lets the owner check for completions without taking the lock.
	nonEmpty atomic.Bool
	mu       sync.Mutex
	list     opList
}

func (f *completionQueue) add(op *Op) {
	f.mu.Lock()
	f.list.push(op)
	f.nonEmpty.Store(true)
	f.mu.Unlock()
}

// take removes and returns all operations in the queue.
func (f *completionQueue) take() opList {
	if !f.nonEmpty.Load() {
		return opList{}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	l := f.list
	f.list = opList{}
	f.nonEmpty.Store(false)
	return l
}
